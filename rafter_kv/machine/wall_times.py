"""Times of day in commands and results, where a group's own time differs from the time of day.

Deadlines are moments of the group's time. While that is ahead of the clock of its leader, or
behind it, the leader moves the times that clients name, before it proposes the commands, and those
that results tell. So all replicas apply the same commands, whatever their version.
"""

from collections.abc import Sequence

from rafter_core.sessions.batch import Batch
from rafter_kv.data_commands.arguments import INTEGER_MAX, VALUE_CONDITIONS, parse_integer
from rafter_kv.data_commands.dumped_deadlines import AHEAD, has_field_deadlines, moved_payload
from rafter_kv.data_commands.field_arguments import parse_fields
from rafter_kv.machine.steps import OTHER, RESULT, TIMING
from rafter_kv.results import CommandError, Result
from rafter_kv.state.databases import MARKS, without_mark

_FIRST_OPTION = {b"SET": 3, b"GETEX": 2, b"XCLAIM": 6}
_UNIT_MILLISECONDS = {
    b"EXAT": 1000,
    b"PXAT": 1,
    b"EXPIREAT": 1000,
    b"PEXPIREAT": 1,
    b"TIME": 1,
}
_RESULT_UNITS = {
    b"EXPIRETIME": 1000,
    b"PEXPIRETIME": 1,
    b"HEXPIRETIME": 1000,
    b"HPEXPIRETIME": 1,
    b"DUMP": 1,
    b"RAFTER.DUMP": 1,
    TIMING: 1,
}
_OF_FIELDS = (b"HEXPIREAT", b"HPEXPIREAT", b"HGETEX", b"HSETEX")
_RESTORE = (b"RESTORE", b"RESTORE-ASKING")
_WITH_VALUE = (b"EX", b"PX", b"EXAT", b"PXAT", *VALUE_CONDITIONS)


def with_group_times(batch: Batch, ahead_ms: int) -> Batch:
    """Return a batch whose writes name moments of the group's time, which is ahead by so much.

    What home keeps for other groups stays as it is: they have times of their own.
    """
    ends = (at for at, command in enumerate(batch.commands) if command[0] == OTHER)
    end = next(ends, len(batch.commands))
    commands = [in_group_time(command, ahead_ms) for command in batch.commands[:end]]
    commands += batch.commands[end:]
    if all(moved is command for moved, command in zip(commands, batch.commands, strict=True)):
        return batch
    return batch.with_commands(commands)


def with_times_of_day(
    commands: Sequence[Sequence[bytes]], results: Sequence[Result], ahead_ms: int
) -> list[Result]:
    """Return results in which the deadlines of keys and of hash fields are times of day."""
    moved = list(results)
    for position, command in enumerate(commands):
        unit_ms = unit_of_result(command)
        if unit_ms:
            moved[position] = _earlier_result(moved[position], _rounded_up(ahead_ms, unit_ms))
    return moved


def _earlier_result(result: Result, amount: int) -> Result:
    if isinstance(result, bytes):
        return moved_payload(result, -amount)
    if isinstance(result, list) and result and type(result[0]) is int:
        return [_earlier_result(each, amount) for each in result]
    return result - amount if type(result) is int and result >= 0 else result


def unit_of_result(command: Sequence[bytes]) -> int:
    """Return the unit of the time of day that a command tells, in milliseconds; 0 if it does not.

    A RESULT stands for a command that the group has kept, and says so itself.
    """
    _, plain = without_mark(command)
    if plain[0] == RESULT:
        return int(plain[1]) if len(plain) > 1 else 0
    return _RESULT_UNITS.get(plain[0], 0)


def in_group_time(command: Sequence[bytes], ahead_ms: int) -> Sequence[bytes]:
    """Return a command with its wall-clock times converted; the same object if it has none."""
    database, plain = without_mark(command)
    if database:
        moved_plain = in_group_time(plain, ahead_ms)
        return command if moved_plain is plain else [MARKS[database], *moved_plain]
    name = command[0]
    if name in (b"EXPIREAT", b"PEXPIREAT"):
        return [*command[:2], _moved_time(name, command[2], ahead_ms), *command[3:]]
    if name == TIMING:
        return [name, _moved_time(b"PXAT", command[1], ahead_ms), *command[2:]]
    if name in _OF_FIELDS:
        return _with_moved_field_time(command, ahead_ms)
    if name in _RESTORE and has_field_deadlines(command[3]):
        command = [*command[:4], AHEAD, b"%d" % ahead_ms, *command[4:]]
    if name in _RESTORE and b"ABSTTL" in map(bytes.upper, command[4:]):
        return [*command[:2], _moved_time(b"PXAT", command[2], ahead_ms), *command[3:]]
    position = _FIRST_OPTION.get(name, len(command))
    names = (b"TIME",) if name == b"XCLAIM" else (b"EXAT", b"PXAT")
    moved: list[bytes] | None = None
    while position < len(command) - 1:
        option = command[position].upper()
        if option in names:
            moved = moved or [*command]
            moved[position + 1] = _moved_time(option, command[position + 1], ahead_ms)
        position += 2 if option in _WITH_VALUE else 1
    return moved or command


def _with_moved_field_time(command: Sequence[bytes], ahead_ms: int) -> Sequence[bytes]:
    try:
        options = parse_fields(command, 0)
    except CommandError:
        return command  # for the state machine to refuse
    if not options.expiry.endswith(b"AT"):
        return command
    at = options.time_at
    return [*command[:at], _moved_time(options.expiry, command[at], ahead_ms), *command[at + 1 :]]


def _moved_time(unit: bytes, text: bytes, ahead_ms: int) -> bytes:
    time = parse_integer(text)
    if time is None or not 0 < time <= INTEGER_MAX // _UNIT_MILLISECONDS[unit]:
        return text  # for the state machine to refuse, or long past
    moved = time + _in_unit(ahead_ms, unit)
    return b"%d" % min(max(1, moved), INTEGER_MAX // _UNIT_MILLISECONDS[unit])


def _in_unit(ahead_ms: int, unit: bytes) -> int:
    """Return a difference in the unit of a command or an option, rounded up: late, not early."""
    return _rounded_up(ahead_ms, _UNIT_MILLISECONDS[unit])


def _rounded_up(ahead_ms: int, unit_ms: int) -> int:
    return -(-ahead_ms // unit_ms)

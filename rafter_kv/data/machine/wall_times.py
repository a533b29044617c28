"""Wall-clock times in commands and results, where a group's own time differs from the clock.

Deadlines use the group's time. If that differs from the leader's clock, the leader converts the
times in commands before proposing them, and converts results back. So replicas of all versions
apply the same commands.
"""

from collections.abc import Sequence

from rafter_core.sessions.batch import Batch
from rafter_kv.data.commands.absolute_times import moved_payload, shifted
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.steps import OTHER, RESULT, TIMING
from rafter_kv.data.state.databases import DATABASE_PREFIXES, split_database
from rafter_kv.results import Result


def with_group_times(batch: Batch, ahead_ms: int) -> Batch:
    """Return a batch with its absolute times shifted to the group's time.

    Commands stored for participants are unchanged: each group has its own time.
    """
    ends = [at for at, command in enumerate(batch.commands) if command[0] == OTHER]
    end = ends[0] if ends else len(batch.commands)
    commands = [in_group_time(command, ahead_ms) for command in batch.commands[:end]]
    commands += batch.commands[end:]
    if all(moved is command for moved, command in zip(commands, batch.commands, strict=True)):
        return batch
    return batch.with_commands(commands)


def with_wall_times(
    commands: Sequence[Sequence[bytes]], results: Sequence[Result], ahead_ms: int
) -> list[Result]:
    """Return results in which the deadlines of keys and of hash fields are wall-clock times."""
    moved = list(results)
    for position, command in enumerate(commands):
        unit_ms = unit_of_result(command)
        if unit_ms:
            moved[position] = _earlier_result(moved[position], -(-ahead_ms // unit_ms))
    return moved


def _earlier_result(result: Result, amount: int) -> Result:
    if isinstance(result, bytes):
        return moved_payload(result, -amount)
    if isinstance(result, list) and result and type(result[0]) is int:
        return [_earlier_result(each, amount) for each in result]
    return result - amount if type(result) is int and result >= 0 else result


def unit_of_result(command: Sequence[bytes]) -> int:
    """Return the unit in milliseconds of the wall-clock time in a command's reply; 0 if none.

    A RESULT represents a command that the group has stored, and carries its own unit.
    """
    _, plain = split_database(command)
    if plain[0] == RESULT:
        return int(plain[1]) if len(plain) > 1 else 0
    spec = DATA_COMMANDS.get(plain[0])
    return int(plain[0] == TIMING) if spec is None else spec.reply_unit_ms


def in_group_time(command: Sequence[bytes], ahead_ms: int) -> Sequence[bytes]:
    """Return a command with its wall-clock times converted; the same object if it has none."""
    database, plain = split_database(command)
    if database:
        moved_plain = in_group_time(plain, ahead_ms)
        return command if moved_plain is plain else [DATABASE_PREFIXES[database], *moved_plain]
    if command[0] == TIMING:
        return shifted(command, 1, b"PXAT", ahead_ms)
    spec = DATA_COMMANDS.get(command[0])
    if spec is None or spec.shift_times is None:
        return command
    return spec.shift_times(command, ahead_ms)

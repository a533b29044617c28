"""Times of day in commands, moved to a group's own time and back."""

import pytest

from rafter_core.sessions.batch import Batch, unpack_commands
from rafter_kv.data.commands.arguments import INTEGER_MAX
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.steps import DECIDE, OTHER, TOGETHER
from rafter_kv.data.machine.wall_times import with_group_times, with_wall_times

AHEAD = 3_600_500


def moved(line: bytes, ahead_ms: int = AHEAD) -> bytes:
    command = line.split(b" ")
    batch = with_group_times(Batch(1, 2, 3, 1, [command]), ahead_ms)
    assert [list(packed) for packed in unpack_commands(batch.blob)] == [list(batch.commands[0])]
    return b" ".join(batch.commands[0])


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        (b"PEXPIREAT k 1700000000000 NX", b"PEXPIREAT k 1700003600500 NX"),
        (b"EXPIREAT k 1700000000", b"EXPIREAT k 1700003601"),
        (b"SET k v PXAT 1700000000000", b"SET k v PXAT 1700003600500"),
        (b"SET k v nx exat 1700000000 GET", b"SET k v nx exat 1700003601 GET"),
        (b"GETEX k EXAT 1700000000", b"GETEX k EXAT 1700003601"),
        (
            b"XCLAIM s g c 0 1-1 time 1700000000000 FORCE",
            b"XCLAIM s g c 0 1-1 time 1700003600500 FORCE",
        ),
        (b"RESTORE k 1700000000000 x replace absttl", b"RESTORE k 1700003600500 x replace absttl"),
    ],
)
def test_wall_clock_times_are_shifted_but_never_to_an_earlier_second(
    line: bytes, expected: bytes
) -> None:
    assert moved(line) == expected


@pytest.mark.parametrize(
    "line",
    [
        b"SET k v",
        b"SET k PXAT",
        b"SET PXAT 5 EX 10",
        b"SET k v EX 10 NX",
        b"SET k v PX PXAT 5",
        b"SET k v TIME 5",
        b"XCLAIM time time time 0 1-1 IDLE 1700000000000",
        b"GETEX k PERSIST",
        b"RESTORE k 1700000000000 absttl",
        b"RESTORE k 0 x ABSTTL",
        b"EXPIRE k 10",
        b"EXPIREAT k x",
        b"EXPIREAT k -1",
        b"PEXPIREAT k 0",
        b"SET k v EXAT 0",
        b"SET k v EXAT",
        b"EXPIREAT k %d" % INTEGER_MAX,
        b"INCR PEXPIREAT",
    ],
)
def test_durations_and_errors_stay_as_they_are(line: bytes) -> None:
    assert moved(line) == line


def test_a_valid_time_stays_valid_however_far_it_is_moved() -> None:
    assert moved(b"PEXPIREAT k 5", -AHEAD) == b"PEXPIREAT k 1"
    assert moved(b"SET k v PXAT %d" % INTEGER_MAX) == b"SET k v PXAT %d" % INTEGER_MAX


def test_a_batch_keeps_its_name_and_the_places_of_its_writes() -> None:
    commands = [(b"GET", b"k"), (b"PEXPIREAT", b"k", b"5")]
    batch = with_group_times(Batch(1, 2, 3, 1, commands, [1]), 10)
    assert (batch.group, batch.session, batch.sequence, batch.acknowledged_below) == (1, 2, 3, 1)
    assert batch.write_positions == [1]
    assert unpack_commands(batch.blob) == [(b"PEXPIREAT", b"k", b"15")]


def test_the_home_group_does_not_shift_the_times_of_other_groups() -> None:
    own, others = [b"PEXPIREAT", b"k", b"5"], [b"RESTORE", b"l", b"5", b"x", b"ABSTTL"]
    commands = [[TOGETHER], [DECIDE, b"7", b"2"], own, [OTHER, b"2"], others]
    moved_commands = with_group_times(Batch(1, 2, 3, 1, commands), 10).commands
    assert moved_commands[2:] == [[b"PEXPIREAT", b"k", b"15"], [OTHER, b"2"], others]


def test_clients_get_wall_clock_times() -> None:
    commands = [
        [b"PEXPIRETIME", b"k"],
        [b"EXPIRETIME", b"k"],
        [b"PTTL", b"k"],
        [b"EXPIRETIME", b"l"],
    ]
    results = [1_700_003_600_500, 1_700_003_601, 5, -1]
    assert with_wall_times(commands, results, AHEAD) == [1_700_000_000_000, 1_700_000_000, 5, -1]


def test_every_command_with_a_wall_clock_time_is_covered() -> None:
    named = {name for name in DATA_COMMANDS if name.endswith((b"EXPIREAT", b"EXPIRETIME"))}
    of_keys = {b"EXPIREAT", b"PEXPIREAT", b"EXPIRETIME", b"PEXPIRETIME"}
    assert named == of_keys | {b"H" + name for name in of_keys}

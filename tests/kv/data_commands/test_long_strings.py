"""Strings of megabytes are copied in slices, with the results that short ones have."""

import random

import pytest

from rafter_core.long_bytes import PIECE_BYTES
from rafter_kv.data_commands.long_strings import AT_ONCE_BYTES_MAX
from rafter_kv.results import LongCommand, Result
from tests.kv.data_commands.test_long_commands import Replica

LONG = b"\0" + random.Random(1).randbytes(2 * AT_ONCE_BYTES_MAX)
SIZE = len(LONG)


@pytest.mark.parametrize(
    ("before", "command", "result", "after"),
    [
        (LONG, (b"APPEND", b"k", b"x"), SIZE + 1, LONG + b"x"),
        (LONG, (b"APPEND", b"k", LONG), 2 * SIZE, 2 * LONG),
        (b"ab", (b"APPEND", b"k", LONG), SIZE + 2, b"ab" + LONG),
        (b"ab", (b"SETRANGE", b"k", b"5", LONG), SIZE + 5, b"ab\0\0\0" + LONG),
        (LONG, (b"SETRANGE", b"k", b"5", LONG), SIZE + 5, LONG[:5] + LONG),
        (LONG, (b"SETBIT", b"k", b"7", b"1"), 0, b"\1" + LONG[1:]),
        (LONG, (b"BITFIELD", b"k", b"INCRBY", b"u8", b"0", b"3"), [3], b"\3" + LONG[1:]),
    ],
    ids=range(7),
)
def test_a_change_takes_a_slice_for_each_piece_and_keeps_deadline_and_image(
    before: bytes, command: tuple[bytes, ...], result: Result, after: bytes
) -> None:
    replica = Replica()
    replica.run((b"SET", b"k", before, b"PX", b"5000"))
    machine = replica.machine
    expected = b"".join(machine.save_snapshot(machine.prepare_snapshot()))
    prepared = machine.prepare_snapshot()
    assert replica.run(command) == [result]
    assert len(replica.slices) >= SIZE // PIECE_BYTES
    assert b"".join(machine.save_snapshot(prepared)) == expected
    text, ttl = machine.lookup(([(b"GET", b"k"), (b"PTTL", b"k")], 0))
    assert isinstance(text, LongCommand)
    assert (text.whole(), ttl) == (after, 5000)


def test_a_long_string_is_restored_in_slices() -> None:
    replica = Replica()
    _, payload = replica.run((b"SET", b"k", LONG), (b"DUMP", b"k"))
    assert isinstance(payload, bytes)
    assert replica.run((b"RESTORE", b"to", b"0", payload)) == ["+OK"]
    assert len(replica.slices) >= 2 * (SIZE // PIECE_BYTES)
    assert replica.run((b"GET", b"to")) == [LONG]


@pytest.mark.parametrize("is_divided", [False, True])
def test_a_long_part_is_read_in_slices(is_divided: bool) -> None:
    replica = Replica()
    replica.run((b"APPEND" if is_divided else b"SET", b"k", LONG))
    assert replica.run((b"GETRANGE", b"k", b"3", b"-2")) == [LONG[3:-1]]
    assert len(replica.slices) >= SIZE // PIECE_BYTES

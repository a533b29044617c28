"""Strings of megabytes give the same results whole and in blocks."""

import random
import tracemalloc

import pytest

from rafter_core.long_bytes import STRING_CHUNK_BYTES
from rafter_kv.costs import BYTES_PER_STEP
from rafter_kv.results import LongCommand, Result
from tests.kv.data.commands.large_values import Replica, split

LONG = b"\0" + random.Random(1).randbytes(2 << 20)
SIZE = len(LONG)


@pytest.mark.slow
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
def test_a_change_keeps_the_deadline_and_does_not_reach_a_snapshot(
    before: bytes, command: tuple[bytes, ...], result: Result, after: bytes
) -> None:
    replica = Replica()
    replica.run((b"SET", b"k", before, b"PX", b"5000"))
    machine = replica.machine
    expected, restored = machine.hash(), Replica().machine
    prepared = machine.prepare_snapshot()
    assert replica.run(command) == [result]
    restored.recover_from_snapshot(machine.save_snapshot(prepared))
    assert restored.hash() == expected
    text, ttl = machine.lookup(([(b"GET", b"k"), (b"PTTL", b"k")], 0))
    assert isinstance(text, LongCommand)
    assert (text.whole(), ttl) == (after, 5000)


def test_a_long_string_is_restored() -> None:
    replica = Replica()
    _, payload = replica.run((b"SET", b"k", LONG), (b"DUMP", b"k"))
    assert isinstance(payload, bytes)
    assert replica.run((b"RESTORE", b"to", b"0", payload)) == ["+OK"]
    assert replica.run((b"GET", b"to")) == [LONG]


@pytest.mark.parametrize("is_divided", [False, True])
def test_a_long_part_is_read_in_slices(is_divided: bool) -> None:
    replica = Replica()
    replica.run((b"APPEND" if is_divided else b"SET", b"k", LONG))
    assert replica.run((b"GETRANGE", b"k", b"3", b"-2")) == [LONG[3:-1]]
    assert len(replica.slices) >= SIZE // STRING_CHUNK_BYTES


WHATEVER_THE_VALUE = """
EXISTS k|TYPE k|TTL k|EXPIRE k 9|PERSIST k|DEL k|RENAME k to|RENAMENX other k|MOVE k 1|COPY k to
SETNX k v|MSETNX k v|SET k v NX|SET k v XX KEEPTTL|RESTORE k 0 v|LLEN k|HSET k f v|SORT k
"""
ON_THE_WHOLE_VALUE = """
GETDEL k|GETEX k EX 9|GETSET k v|SET k v GET|SET k v IFEQ v|DELEX k IFNE v|DELIFEQ k v|DIGEST k
MGET other k none k|INCR k|INCRBYFLOAT k 1|PFADD k v|PFCOUNT k|LCS other k|DUMP k
"""


def one_piece_and_blocks() -> tuple[Replica, Replica]:
    whole, divided = Replica(), Replica()
    whole.run((b"SET", b"k", LONG), (b"SET", b"other", b"v"))
    divided.run((b"APPEND", b"k", LONG), (b"SET", b"other", b"v"))
    return whole, divided


def image(replica: Replica) -> bytes:
    return b"".join(replica.machine.save_snapshot(replica.machine.prepare_snapshot()))


@pytest.mark.slow
@pytest.mark.parametrize("line", split(WHATEVER_THE_VALUE))
def test_a_command_that_does_not_need_the_bytes_of_a_string_copies_none(line: str) -> None:
    whole, divided = one_piece_and_blocks()
    command = tuple(line.encode().split())
    tracemalloc.start()
    try:
        result = divided.run(command)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < SIZE // 4
    assert result == whole.run(command)
    assert image(divided) == image(whole)


@pytest.mark.slow
@pytest.mark.parametrize("line", split(ON_THE_WHOLE_VALUE))
def test_a_chunked_string_behaves_like_a_contiguous_one(line: str) -> None:
    whole, divided = one_piece_and_blocks()
    command = tuple(line.encode().split())
    assert divided.run(command) == whole.run(command)
    assert image(divided) == image(whole)


@pytest.mark.slow
@pytest.mark.parametrize("line", ["COPY k to", "RENAME k to"])
def test_a_change_of_a_string_in_blocks_reaches_neither_its_copy_nor_an_image(line: str) -> None:
    _, replica = one_piece_and_blocks()
    expected, prepared = image(replica), replica.machine.prepare_snapshot()
    replica.run(tuple(line.encode().split()), (b"SETRANGE", b"to", b"0", b"x"))
    assert b"".join(replica.machine.save_snapshot(prepared)) == expected
    source = LONG if line.startswith("COPY") else None
    assert replica.run((b"MGET", b"k", b"to")) == [[source, b"x" + LONG[1:]]]


def test_mget_yields_after_each_string_that_it_joins_and_joins_none_twice() -> None:
    replica, keys = Replica(), [b"a", b"b", b"c"]
    replica.run(*((b"APPEND", key, LONG) for key in keys))
    (values,) = replica.run((b"MGET", *keys * 5))
    assert isinstance(values, list)
    assert len({*map(id, values)}) == 3
    assert replica.slices.count(SIZE // BYTES_PER_STEP) == 2  # the first ran inline


def test_a_script_is_charged_for_the_long_strings_that_it_copies() -> None:
    replica, _ = one_piece_and_blocks()
    source = b"for i = 1, 9 do redis.call('APPEND', 'k', 'x') redis.pcall('INCR', 'k') end"
    assert replica.run((b"EVAL", source, b"0"), (b"STRLEN", b"k")) == [None, SIZE + 9]
    assert len(replica.slices) >= 18

"""Small commands that would cost every replica the product of two sizes, in memory or time."""

import tracemalloc
from typing import Any

import pytest

from rafter_core.sessions.session import NOT_KEPT, BatchStatus
from rafter_core.slices import finish
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.rdb.values import StreamData, StreamEntry
from rafter_kv.data.types.streams import keep_stream
from rafter_kv.results import OK, CommandError
from tests.kv.data.machine.budgets import MEBIBYTE, apply, entry, results_of


@pytest.mark.parametrize("prefix", [b"", b"0x"])
def test_a_million_digits_before_a_letter_are_refused(prefix: bytes) -> None:
    assert "not a valid float" in results_of(b"ZADD k " + prefix + b"1" * 10**6 + b"z a")[-1]


@pytest.mark.slow
@pytest.mark.parametrize(
    "lines",
    [
        (b"SETRANGE w1 2000000 x", b"RPUSH k" + b" 1" * 50, b"SORT k BY w* GET w* ALPHA"),
        (
            b"XADD k 1 a " + MEBIBYTE,
            b"XGROUP|CREATE CREATE k g 0",
            b"XCLAIM k g c 0" + b" 1" * 100 + b" FORCE",
        ),
        (b"SADD k a", b"SSCAN k 0 MATCH " + b"[^a]" * 10_000),
    ],
    ids=["SORT", "XCLAIM", "SSCAN"],
)
def test_repetitions_take_little_memory(lines: tuple[bytes, ...]) -> None:
    tracemalloc.start()
    try:
        assert not isinstance(results_of(*lines)[-1], str)
        assert tracemalloc.get_traced_memory()[1] < 20 << 20
    finally:
        tracemalloc.stop()


@pytest.mark.slow
@pytest.mark.parametrize(("elements", "gets"), [(100, 50), (5000, 1), (30_000, 30_000)])
def test_sort_refuses_to_store_more_than_the_limit(elements: int, gets: int) -> None:
    sort = b"SORT k" + b" GET w*" * gets + b" STORE j"
    results = results_of(b"SET w1 " + MEBIBYTE, b"RPUSH k" + b" 1" * elements, sort, b"EXISTS j")
    assert "exceed 4 GiB" in results[-2]
    assert results[-1] == 0


@pytest.mark.slow
def test_sort_yields_between_the_lookups_of_few_elements() -> None:
    update = entry(b"RPUSH k" + b" 1" * 300, b"SORT k" + b" GET #" * 300 + b" STORE j")
    assert len([*KeyValueMachine().update_incrementally(update)]) > 100


def test_a_stream_whose_shared_field_names_exceed_the_limit_is_not_restored() -> None:
    entries = [StreamEntry((1, number), [MEBIBYTE, b""]) for number in range(4100)]
    with pytest.raises(CommandError, match="exceed 4 GiB"):
        finish(keep_stream(iter([StreamData(entries)])))


def test_a_huge_reply_is_returned_once_and_stays_out_of_snapshots() -> None:
    machine, restored = KeyValueMachine(), KeyValueMachine()
    update = entry(b"SADD k " + MEBIBYTE, b"SRANDMEMBER k -2000")
    assert len(apply(machine, update).results[-1].whole()) == 2000
    assert apply(machine, update).results == [OK, 1, NOT_KEPT]
    restored.recover_from_snapshot(machine.save_snapshot(machine.prepare_snapshot()))
    for replica in (machine, restored):
        assert apply(replica, entry(sequence=2)).status is BatchStatus.REFUSED
        assert apply(replica, entry(sequence=2, acknowledged_below=2)).status is BatchStatus.RUN
    assert restored.hash() == machine.hash()


LONG = b"a" * 60_000 + b"b"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("write", "read", "expected"),
    [
        (b"MSET" + b"".join(b" %d v" % n for n in range(2199)), b"KEYS *1199", [b"1199"]),
        (b"SET %b v" % LONG, b"KEYS *a?b*", [LONG]),
        (b"SET %b v" % LONG, b"SCAN 0 MATCH *a?b*", [b"0", [LONG]]),
        (b"SADD k %b" % LONG, b"SSCAN k 0 MATCH *a?b*", [b"0", [LONG]]),
        (b"HSET k %b v" % LONG, b"HSCAN k 0 MATCH *a?b*", [b"0", [LONG, b"v"]]),
        (b"ZADD k 1 %b" % LONG, b"ZSCAN k 0 MATCH *a?b*", [b"0", [LONG, b"1"]]),
        (b"SADD k a", b"SSCAN k 0 MATCH [" + b"a-z" * 5000, [b"0", [b"a"]]),
        (b"SADD k a", b"SSCAN k 0 MATCH " + LONG, [b"0", []]),
    ],
    ids=["many keys", "KEYS", "SCAN", "SSCAN", "HSCAN", "ZSCAN", "long set", "long pattern"],
)
def test_a_slow_read_in_a_transaction_yields(write: bytes, read: bytes, expected: Any) -> None:
    assert len([*KeyValueMachine().update_incrementally(entry(write, read))]) > 40
    assert len([*KeyValueMachine().update_incrementally(entry(write))]) < 30
    assert results_of(write, read)[-1] == expected


@pytest.mark.slow
@pytest.mark.parametrize(
    "options",
    [b"BY w*", b"BY w* ALPHA", b"GET w*", b"GET *" + b"x" * 140_000],
    ids=["numbers", "texts", "values", "pattern"],
)
def test_sort_yields_between_long_strings(options: bytes) -> None:
    lines = b"SET w1 " + b"0" * 140_000, b"RPUSH k" + b" 1" * 40, b"SORT k STORE j " + options
    assert len([*KeyValueMachine().update_incrementally(entry(*lines))]) > 30
    assert results_of(*lines)[-1] == 40

"""A stream in parts is written as the whole would be, and is read again."""

from __future__ import annotations

from rafter_core.slices import finish
from rafter_kv.data.rdb.payload import dump, dump_stream_incrementally, load
from rafter_kv.data.rdb.stream_writer import NodeWriter
from rafter_kv.data.rdb.values import Consumer, ConsumerGroup, PendingEntry, StreamData, StreamEntry

ENTRIES = [StreamEntry((at, 0), [b"field", b"%d" % at * (at % 90)]) for at in range(1, 1000)]
PENDING = [PendingEntry((at, 0), b"ab"[at % 2 : at % 2 + 1], 7 * at, at) for at in range(1, 500)]
CONSUMERS = [Consumer(b"a", 9, 9), Consumer(b"b", 8, 8)]
GROUPS = [ConsumerGroup(b"g", (500, 0), 500, CONSUMERS, PENDING)]


def test_parts_are_written_as_the_whole_would_be() -> None:
    for groups, added in (([], 999), (GROUPS, 999), (GROUPS, 2000)):
        whole = StreamData(ENTRIES, (999, 0), (0, 0), added, groups)
        last = StreamData(ENTRIES[900:], (999, 0), (0, 0), added, groups)
        parts = [StreamData(ENTRIES[:7]), StreamData(ENTRIES[7:900]), last]
        payload = finish(dump_stream_incrementally(iter(parts), NodeWriter()))
        assert payload == dump(whole)
        assert load(payload) == whole


def test_a_stream_without_entries_is_written() -> None:
    empty = StreamData([], (5, 1), (5, 1), 3)
    assert load(finish(dump_stream_incrementally(iter([empty]), NodeWriter()))) == empty

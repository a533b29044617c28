from __future__ import annotations

import pytest

from rafter_core.slices import finish
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.values import Consumer, ConsumerGroup, PendingEntry, StreamData, StreamEntry
from rafter_kv.data.types.streams import keep_stream, plain_stream


def a_stream(groups: list[ConsumerGroup]) -> StreamData:
    entries = [StreamEntry((at, 7), [b"f", b"%d" % at, b"f", b""]) for at in range(1, 300)]
    return StreamData(entries, (400, 1), (350, 0), 1000, groups)


def a_group(name: bytes, *consumers: bytes) -> ConsumerGroup:
    pending = [PendingEntry((at, 7), b"a", 50 + at, at) for at in (2, 3, 500)]
    seen = [Consumer(consumer, 60, 55) for consumer in consumers]
    return ConsumerGroup(name, (5, 7), 5, seen, pending if seen else [])


def test_streams_come_back_with_their_groups() -> None:
    data = a_stream([a_group(b"g", b"a", b"b"), ConsumerGroup(b"h", (0, 0), None)])
    kept = finish(keep_stream(iter([data])))
    assert plain_stream(kept) == data
    assert list(finish(keep_stream(iter([plain_stream(kept)]))).image_parts()) == list(
        kept.image_parts()
    )


@pytest.mark.parametrize("groups", [[a_group(b"g"), a_group(b"g")], [a_group(b"g", b"a", b"a")]])
def test_a_duplicate_name_is_refused(groups: list[ConsumerGroup]) -> None:
    with pytest.raises(RdbError, match="of one name"):
        finish(keep_stream(iter([a_stream(groups)])))


def test_counters_stay_within_their_valid_range() -> None:
    """A payload may have numbers of 64 bits, and one more would not fit into an image."""
    data = a_stream([ConsumerGroup(b"g", (0, 0), (1 << 64) - 2)])
    data.entries_added = (1 << 64) - 1
    kept = finish(keep_stream(iter([data])))
    assert kept.added_count == (1 << 63) - 1
    group = kept.group(b"g")
    assert group is not None
    assert group.read_count == (1 << 63) - 1

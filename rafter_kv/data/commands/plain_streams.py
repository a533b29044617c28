"""Streams as plain data, and back: what DUMP writes and RESTORE reads."""

from __future__ import annotations

from collections.abc import Iterator

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.costs import CHANGE_COST, Incremental, pages_of
from rafter_kv.data.commands.arguments import INTEGER_MAX
from rafter_kv.data.commands.expansion import check_expansion
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.values import (
    NOBODY,
    Consumer,
    ConsumerGroup,
    PendingEntry,
    ProducerData,
    Request,
    StreamData,
    StreamEntry,
    StreamId,
)
from rafter_kv.data.values import consumer_group
from rafter_kv.data.values.consumer_group import UNKNOWN
from rafter_kv.data.values.id_table import SEQUENCE_BITS, SEQUENCE_MAX, IdTable
from rafter_kv.data.values.producers import COUNT_MAX, DURATION_MAX, Producers
from rafter_kv.data.values.stream import Stream


def plain_parts_of_stream(stream: Stream) -> Iterator[StreamData]:
    """Yield copies of a few hundred entries each. The last chunk also has the metadata.

    The stream must not change until its pending entries have been iterated.
    """
    for entries in pages_of(stream.entries.items(), CHANGE_COST):
        yield StreamData([StreamEntry(_plain_id(at), fields) for at, fields in entries])
    whole = StreamData(
        entries=[],
        last_id=_plain_id(stream.last_id),
        max_deleted_id=_plain_id(stream.max_deleted_id),
        entries_added=stream.added_count,
    )
    for name in sorted(stream.groups.members()):
        group: consumer_group.ConsumerGroup = stream.groups.get(name)
        whole.groups.append(_plain_group(name, group))
        for chunk in () if group.released is None else group.released.chunks:
            whole.groups[-1].released += map(_plain_id, chunk.values)
            yield StreamData([])
    if (producers := stream.producers) is not None:
        counts = producers.added_count, producers.duplicate_count
        whole.producers = ProducerData(producers.duration_seconds, producers.count_max, *counts)
        for records in pages_of(producers.records(), CHANGE_COST):
            whole.producers.requests += [Request(*each[:2], _plain_id(each[2])) for each in records]
            yield StreamData([])
    yield whole


def plain_stream(stream: Stream) -> StreamData:
    """Return a copy of a stream as plain data."""
    *parts, whole = plain_parts_of_stream(stream)
    whole.entries = [entry for part in parts for entry in part.entries]
    for group in whole.groups:
        group.pending = [*group.pending]
    return whole


def keep_stream(parts: Iterator[StreamData]) -> Incremental[Stream]:
    """Build a stream incrementally and deterministically.

    The parts come from `plain_parts_of_stream`. Raises RdbError for a duplicate name. Counts are
    kept in the range that clients can set. Raises CommandError if the entries are too large: a
    payload stores field names once for many entries, and a stream once for each.
    """
    stream, data = Stream(), StreamData([])
    size_bytes = 0
    for data in parts:
        size_bytes += sum(sum(map(len, entry.fields)) for entry in data.entries)
        check_expansion(size_bytes)
        yield STEPS_PER_SLICE  # to read the part, which may have no entries
        for entries in pages_of(data.entries, CHANGE_COST):
            for entry in entries:
                stream.append(_kept_id(entry.id), entry.fields)
            yield STEPS_PER_SLICE
    stream.last_id = _kept_id(data.last_id)
    stream.max_deleted_id = _kept_id(data.max_deleted_id)
    stream.added_count = min(data.entries_added, INTEGER_MAX)
    for plain in data.groups:
        if stream.group(plain.name) is not None:
            raise RdbError("a stream has two groups of one name")
        read_count = UNKNOWN if plain.entries_read is None else min(plain.entries_read, INTEGER_MAX)
        stream.add_group(plain.name, _kept_id(plain.last_id), read_count)
        group = stream.own_group(plain.name)
        assert group is not None, "it was just added"
        for consumer in plain.consumers:
            if group.consumer(consumer.name) is not None:
                raise RdbError("a group has two consumers of one name")
            group.add_consumer(consumer.name, consumer.seen_ms).active_ms = consumer.active_ms
        for part in pages_of(plain.pending, CHANGE_COST):
            for pending in part:
                deliveries = min(pending.deliveries, INTEGER_MAX)
                entry_id = _kept_id(pending.id)
                group.deliver(entry_id, pending.consumer, pending.delivered_ms, deliveries)
            yield STEPS_PER_SLICE
        for plain_id in plain.released:
            group.release(_kept_id(plain_id), group.pending.get(_kept_id(plain_id))[2])
            yield CHANGE_COST
        if plain.released and NOBODY in plain.consumers:
            yield from group.remove_consumer(NOBODY.name)
        stream.settle(group)
    if data.producers != ProducerData():
        yield from _keep_producers(data.producers, stream.own_producers())
    return stream


def _keep_producers(data: ProducerData, producers: Producers) -> Incremental[None]:
    if not (0 < data.duration_seconds <= DURATION_MAX and 0 < data.count_max <= COUNT_MAX):
        raise RdbError("the IDMP settings of a stream are out of range")
    producers.duration_seconds, producers.count_max = data.duration_seconds, data.count_max
    producers.added_count = min(data.added_count, INTEGER_MAX)
    producers.duplicate_count = min(data.duplicate_count, INTEGER_MAX)
    for producer, name, entry_id in data.requests:
        producers.remember(producer, name, _kept_id(entry_id))
        yield 2 * CHANGE_COST


class _PendingEntries:
    """The pending entries of a consumer group as plain data, produced lazily."""

    __slots__ = ("_pending",)

    def __init__(self, pending: IdTable) -> None:
        self._pending = pending

    def __len__(self) -> int:
        return len(self._pending)

    def __iter__(self) -> Iterator[PendingEntry]:
        for entry_id, (name, time_ms, deliveries) in self._pending.items():
            delivered_ms = 0 if name is None else time_ms
            yield PendingEntry(_plain_id(entry_id), name or NOBODY.name, delivered_ms, deliveries)


def _plain_group(name: bytes, group: consumer_group.ConsumerGroup) -> ConsumerGroup:
    needs_nobody = group.released is not None and group.consumer(NOBODY.name) is None
    consumers = [NOBODY] if needs_nobody else []
    for consumer_name in sorted(group.consumers.members()):
        consumer = group.consumer(consumer_name)
        assert consumer is not None, "it is in the table"
        consumers.append(Consumer(consumer_name, consumer.seen_ms, consumer.active_ms))
    return ConsumerGroup(
        name=name,
        last_id=_plain_id(group.last_id),
        entries_read=None if group.read_count == UNKNOWN else group.read_count,
        consumers=consumers,
        pending=_PendingEntries(group.pending),
    )


def _plain_id(entry_id: int) -> StreamId:
    return entry_id >> SEQUENCE_BITS, entry_id & SEQUENCE_MAX


def _kept_id(entry_id: StreamId) -> int:
    return entry_id[0] << SEQUENCE_BITS | entry_id[1]

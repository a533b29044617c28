"""The record of streams."""

from __future__ import annotations

from collections.abc import Iterator
from heapq import merge
from itertools import chain, groupby
from typing import Final

from rafter_core.entries import new_tuple
from rafter_core.features import COLLECTIONS_LEVEL
from rafter_core.slices import STEPS_PER_SLICE, Incremental, finish
from rafter_kv.costs import CHANGE_COST, pages_of
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.spool import spooled
from rafter_kv.data.rdb.stream_reader import read_stream
from rafter_kv.data.rdb.stream_writer import NodeWriter, write_stream
from rafter_kv.data.rdb.types import ValueType
from rafter_kv.data.rdb.values import (
    ID_ZERO,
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
from rafter_kv.data.types.data_type import ARGUMENTS_MAX, Command, DataType
from rafter_kv.data.values import consumer_group
from rafter_kv.data.values.consumer_group import UNKNOWN
from rafter_kv.data.values.entry_chunk import pack_fields
from rafter_kv.data.values.expansion import check_expansion
from rafter_kv.data.values.id_table import SEQUENCE_BITS, SEQUENCE_MAX, IdTable
from rafter_kv.data.values.producers import COUNT_MAX, DURATION_MAX, Producers
from rafter_kv.data.values.stream import Stream

_COUNTER_MAX: Final = (1 << 63) - 1


def plain_parts_of_stream(stream: Stream) -> Iterator[StreamData]:
    """Yield copies of a few hundred entries each. The last chunk also has the metadata.

    The stream must not change until its pending entries have been iterated.
    """
    for entries in pages_of(stream.entries.items()):
        yield StreamData([new_tuple(StreamEntry, (_plain_id(at), each)) for at, each in entries])
    yield from plain_metadata(stream)


def plain_metadata(stream: Stream) -> Iterator[StreamData]:
    """Like `plain_parts_of_stream`, without the entries."""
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
        size_bytes += sum(map(len, chain.from_iterable([each.fields for each in data.entries])))
        check_expansion(size_bytes)
        yield STEPS_PER_SLICE  # to read the part, which may have no entries
        for entries in pages_of(data.entries, CHANGE_COST):
            for entry in entries:
                stream.append(_kept_id(entry.id), entry.fields)
            yield STEPS_PER_SLICE
    stream.last_id = _kept_id(data.last_id)
    stream.max_deleted_id = _kept_id(data.max_deleted_id)
    stream.added_count = min(data.entries_added, _COUNTER_MAX)
    for plain in data.groups:
        if stream.group(plain.name) is not None:
            raise RdbError("a stream has two groups of one name")
        read_count = (
            UNKNOWN if plain.entries_read is None else min(plain.entries_read, _COUNTER_MAX)
        )
        stream.add_group(plain.name, _kept_id(plain.last_id), read_count)
        group = stream.own_group(plain.name)
        assert group is not None, "it was just added"
        for consumer in plain.consumers:
            if group.consumer(consumer.name) is not None:
                raise RdbError("a group has two consumers of one name")
            group.add_consumer(consumer.name, consumer.seen_ms).active_ms = consumer.active_ms
        for part in pages_of(plain.pending, CHANGE_COST):
            for pending in part:
                deliveries = min(pending.deliveries, _COUNTER_MAX)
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
    producers.added_count = min(data.added_count, _COUNTER_MAX)
    producers.duplicate_count = min(data.duplicate_count, _COUNTER_MAX)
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
    return (entry_id[0] << SEQUENCE_BITS) | entry_id[1]


def _digest(stream: Stream) -> Iterator[object]:
    yield hex(stream.last_id)
    for entry_id, fields in stream.entries.items():
        yield "entry", hex(entry_id), pack_fields(fields)
    for name, group in stream.groups.items():
        yield "group", name, hex(group.last_id)
        for consumer in group.consumers.members():
            yield "consumer", name, consumer
        for entry_id, pending in group.pending.items():
            yield "pending", name, hex(entry_id), pending[0], pending[2]
        for at, (_, entry_id) in enumerate(
            () if group.released is None else group.released.items()
        ):
            yield "released", name, at, hex(entry_id)
    if stream.producers is not None:
        yield "producers", stream.producers.duration_seconds, stream.producers.count_max
        for producer, request, entry_id in stream.producers.records():
            yield "request", producer, request, hex(entry_id)


def _content(parts: Iterator[StreamData], _at_ms: int) -> Iterator[object]:
    """Of groups, only the position and the pending entries count: Redis propagates no more."""
    for stream in parts:
        yield from stream.entries
    yield stream.last_id
    for group in stream.groups:
        yield group.name, group.last_id
        for pending in group.pending:
            yield group.name, pending.id, pending.consumer, pending.deliveries


def _rebuild(key: bytes, parts: Iterator[StreamData]) -> Iterator[Command]:
    """Build the groups first, although they come last: see `_groups`."""
    with spooled() as spool:
        for stream in parts:
            spool.append([[_text(entry.id), *entry.fields] for entry in stream.entries])
        yield from _groups(key, stream.groups, stream.producers)
        for entry in chain.from_iterable(spool):
            yield [b"XADD", key, *entry]
    yield [b"XSETID", key, _text(stream.last_id), b"ENTRIESADDED", stream.entries_added,
           b"MAXDELETEDID", _text(stream.max_deleted_id)]  # fmt: skip
    for group in stream.groups:
        read: Command = [] if group.entries_read is None else [b"ENTRIESREAD", group.entries_read]
        yield [b"XGROUP", b"SETID", key, group.name, _text(group.last_id), *read]


def _groups(key: bytes, groups: list[ConsumerGroup], producers: ProducerData) -> Iterator[Command]:
    """Build an empty stream with groups and producers.

    Pending entries may have been trimmed or deleted, and XCLAIM only takes entries that exist. So
    it claims placeholders, which are then trimmed. So does XIDMPRECORD.
    """
    recorded = sorted(request.id for request in producers.requests)
    pending = merge(
        [(0, 1)], recorded, *((entry.id for entry in group.pending) for group in groups)
    )
    for entry_id, _ in groupby(pending):
        yield [b"XADD", key, _text(entry_id), b"", b""]
    for group in groups:
        yield from _group(key, group)
    if producers != ProducerData():
        duration: Command = [b"IDMP-DURATION", producers.duration_seconds]
        yield [b"XCFGSET", key, *duration, b"IDMP-MAXSIZE", producers.count_max]
    for request in producers.requests:
        yield [b"XIDMPRECORD", key, request.producer, request.name, _text(request.id)]
    yield [b"XTRIM", key, b"MAXLEN", 0]
    yield [b"XSETID", key, _text(ID_ZERO)]


def _group(key: bytes, group: ConsumerGroup) -> Iterator[Command]:
    yield [b"XGROUP", b"CREATE", key, group.name, 0]
    for consumer in group.consumers:
        yield [b"XGROUP", b"CREATECONSUMER", key, group.name, consumer.name]
    for entry in group.pending:
        state: Command = [b"TIME", entry.delivered_ms, b"RETRYCOUNT", entry.deliveries]
        claimed: Command = [entry.consumer, 0, _text(entry.id)]
        yield [b"XCLAIM", key, group.name, *claimed, *state, b"FORCE", b"JUSTID"]
    for start in range(0, len(group.released), ARGUMENTS_MAX):
        ids = group.released[start : start + ARGUMENTS_MAX]
        yield [b"XNACK", key, group.name, b"FAIL", b"IDS", len(ids), *map(_text, ids)]
    if group.released and NOBODY in group.consumers:
        yield [b"XGROUP", b"DELCONSUMER", key, group.name, NOBODY.name]


def _text(entry_id: StreamId) -> str:
    return f"{entry_id[0]}-{entry_id[1]}"


STREAM: Final[DataType[Stream, StreamData]] = DataType(
    name="stream", plural="streams", classes={5: Stream}, level=COLLECTIONS_LEVEL,
    group="stream", category="stream", event_class="t", may_be_empty=True,
    events=b"""xadd xdel xgroup-create xgroup-createconsumer xgroup-delconsumer xgroup-destroy
        xgroup-setid xsetid xtrim""",
    digest=_digest,
    plain=StreamData, whole=plain_stream, parts=plain_parts_of_stream, build=keep_stream,
    rdb_types=(ValueType.STREAM, ValueType.STREAM_2, ValueType.STREAM_3, ValueType.STREAM_4,
               ValueType.STREAM_5),
    # Parts need `write_stream` itself.
    dump=lambda stream: finish(write_stream(iter([stream]), NodeWriter())),
    load=read_stream,
    rebuild=_rebuild, length_command=b"XLEN", length=lambda part: len(part.entries),
    strings=lambda part: chain.from_iterable(entry.fields for entry in part.entries),
    content=_content,
)  # fmt: skip

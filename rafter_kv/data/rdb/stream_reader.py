"""Reads streams: entries in delta-encoded listpacks, then IDs, groups and consumers."""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from typing import Final

from mypy_extensions import mypyc_attr

from rafter_core.entries import new_tuple
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.packed import unpack_listpack
from rafter_kv.data.rdb.primitives import read_count, read_integer, read_length, read_string
from rafter_kv.data.rdb.source import Source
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
    entries_read_until,
)

_DELETED: Final = 1
_SAME_FIELDS: Final = 2
_UINT64_MAX: Final = (1 << 64) - 1
_ENTRY_BYTES: Final = 200


def read_stream(kind: int, source: Source, part_bytes: int) -> Iterator[StreamData]:
    """Yield a stream in chunks of entries. The last chunk also has the metadata.

    Large metadata produces chunks without entries.
    """
    entries: list[StreamEntry] = []
    size_bytes = 0
    count = 0
    first_id = ID_ZERO
    previous = ID_ZERO
    for _ in range(read_count(source)):
        base = _parse_id(read_string(source))
        for entry in _unpack_entries(base, unpack_listpack(read_string(source))):
            if entry.id <= previous:
                raise RdbError("the entries of a stream are not in order")
            previous = entry.id
            entries.append(entry)
            size_bytes += _ENTRY_BYTES
            for field in entry.fields:
                size_bytes += len(field)
        if not count and entries:
            first_id = entries[0].id
        if size_bytes > part_bytes:
            count += len(entries)
            yield StreamData(entries)
            entries, size_bytes = [], 0
    last = StreamData(entries)
    size_bytes = 0
    for _ in _read_rest(kind, source, last, count + len(entries), previous, first_id):
        size_bytes += _ENTRY_BYTES
        if size_bytes > part_bytes:
            size_bytes = 0
            yield StreamData([])
    yield last


def _read_rest(
    kind: int,
    source: Source,
    stream: StreamData,
    count: int,
    highest: StreamId,
    first_id: StreamId,
) -> Iterator[None]:
    """Read what follows the entries; yields after each consumer and each pending entry."""
    if read_length(source) != count:
        raise RdbError(f"a stream has {count} entries and says another number")
    stream.last_id = _read_id(source)
    if stream.last_id < highest:
        raise RdbError("an entry of a stream is after its last ID")
    stream.entries_added = count
    if kind != ValueType.STREAM:
        _read_id(source)  # The ID of the first entry.
        stream.max_deleted_id = _read_id(source)
        stream.entries_added = read_length(source)
    for _ in range(read_count(source)):
        name = read_string(source)
        group = ConsumerGroup(name, _read_id(source), None)
        if kind == ValueType.STREAM:
            group.entries_read = entries_read_until(stream, count, first_id, group.last_id)
        else:
            read = read_length(source)
            group.entries_read = None if read == _UINT64_MAX else read
        yield from _read_consumers(kind, source, group)
        stream.groups.append(group)
    if kind >= ValueType.STREAM_4:
        yield from _read_producers(source, stream.producers)


def _read_producers(source: Source, producers: ProducerData) -> Iterator[None]:
    producers.duration_seconds, producers.count_max = read_length(source), read_length(source)
    for _ in range(read_count(source)):
        producer = read_string(source)
        yield
        for _ in range(read_count(source)):
            producers.requests.append(Request(producer, read_string(source), _read_id(source)))
            yield
    producers.added_count, producers.duplicate_count = read_length(source), read_length(source)


def _read_consumers(kind: int, source: Source, group: ConsumerGroup) -> Iterator[None]:
    group.pending = pending = PendingColumns()
    for _ in range(read_count(source)):
        pending.append(_parse_id(source.take(16)), read_integer(source, 8), read_length(source))
        yield
    for _ in range(read_count(source)):
        name = read_string(source)
        seen_ms = read_integer(source, 8)
        active_ms = read_integer(source, 8) if kind >= ValueType.STREAM_3 else seen_ms
        group.consumers.append(Consumer(name, seen_ms, active_ms))
        yield
        for _ in range(read_count(source)):
            pending.assign(_parse_id(source.take(16)), name)
            yield
    released = read_count(source) if kind >= ValueType.STREAM_5 else 0
    if released and all(consumer.name for consumer in group.consumers):
        group.consumers.insert(0, NOBODY)
    for _ in range(released):
        group.released.append(_parse_id(source.take(16)))
        pending.assign(group.released[-1], NOBODY.name)
        yield
    if not pending.is_assigned:
        raise RdbError("a group has given an entry to no consumer")


def _read_id(source: Source) -> StreamId:
    return read_length(source), read_length(source)


def _parse_id(data: bytes) -> StreamId:
    if len(data) != 16:
        raise RdbError(f"an ID of a stream has 16 bytes, not {len(data)}")
    return int.from_bytes(data[:8], "big"), int.from_bytes(data[8:], "big")


class _Elements:
    """The elements of a listpack, one after the other."""

    __slots__ = ("_at", "_elements")

    def __init__(self, elements: list[bytes]) -> None:
        self._elements = elements
        self._at = 0

    def take(self, count: int) -> list[bytes]:
        at = self._at
        if not 0 <= count <= len(self._elements) - at:
            raise RdbError("a listpack of a stream ends within an entry")
        self._at = at + count
        return self._elements[at : at + count]

    def number(self) -> int:
        try:
            return int(self.take(1)[0])
        except ValueError as error:
            raise RdbError("a listpack of a stream has text where a number should be") from error

    def is_at_end(self) -> bool:
        return self._at == len(self._elements)


def _unpack_entries(base: StreamId, elements: list[bytes]) -> Iterator[StreamEntry]:
    """Yield the entries of one listpack, except deleted ones.

    It starts with the master fields; entries that share them store only values.
    """
    source = _Elements(elements)
    present, deleted = source.number(), source.number()
    names = source.take(source.number())
    source.take(1)  # The element count that follows each entry; here 0.
    while not source.is_at_end():
        flags = source.number()
        # The differences to the base are of 64 bits and wrap around.
        milliseconds = (base[0] + source.number()) & _UINT64_MAX
        sequence = (base[1] + source.number()) & _UINT64_MAX
        if flags & _SAME_FIELDS:
            values = source.take(len(names))
            fields = names * 2
            fields[::2], fields[1::2] = names, values
        else:
            fields = source.take(2 * source.number())
        source.take(1)
        if flags & _DELETED:
            deleted -= 1
        else:
            present -= 1
            yield new_tuple(StreamEntry, ((milliseconds, sequence), fields))
    if present or deleted:
        raise RdbError("a listpack of a stream has another number of entries than it says")


@mypyc_attr(native_class=False)
class PendingColumns:
    """Implements `PendingEntries` once each entry `is_assigned`. Equals a list of the same.

    They are stored in arrays: a million objects would be slow to index and to free.
    """

    __slots__ = ("_assigned", "_consumers", "_delivered_ms", "_deliveries", "_ms", "_sequences")
    # As a list has none. The types of `object` do not allow for that.
    __hash__ = None  # type: ignore[assignment]

    def __init__(self) -> None:
        self._ms, self._sequences = array("Q"), array("Q")
        self._delivered_ms, self._deliveries = array("q"), array("Q")
        self._consumers: list[bytes | None] = []
        self._assigned = 0

    def __len__(self) -> int:
        return len(self._ms)

    def __iter__(self) -> Iterator[PendingEntry]:
        for at, consumer in enumerate(self._consumers):
            assert consumer is not None, "all are assigned"
            entry_id = self._ms[at], self._sequences[at]
            yield PendingEntry(entry_id, consumer, self._delivered_ms[at], self._deliveries[at])

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Iterable) and [*self] == [*other]

    @property
    def is_assigned(self) -> bool:
        """Whether each entry has a consumer."""
        return self._assigned == len(self)

    def append(self, entry_id: StreamId, delivered_ms: int, deliveries: int) -> None:
        """Add an entry without a consumer. Raises RdbError unless it is above all others."""
        if self._ms and entry_id <= (self._ms[-1], self._sequences[-1]):
            raise RdbError("the pending entries of a group are not in order")
        self._ms.append(entry_id[0])
        self._sequences.append(entry_id[1])
        self._delivered_ms.append(delivered_ms)
        self._deliveries.append(deliveries)
        self._consumers.append(None)

    def assign(self, entry_id: StreamId, consumer: bytes) -> None:
        """Assign an entry to a consumer. Raises RdbError if it is missing or already assigned."""
        ms, sequence = entry_id
        end = bisect_right(self._ms, ms)
        at = bisect_left(self._sequences, sequence, bisect_left(self._ms, ms), end)
        if at == end or self._sequences[at] != sequence or self._consumers[at] is not None:
            raise RdbError("a consumer has an entry that its group did not give it")
        self._consumers[at] = consumer
        self._assigned += 1

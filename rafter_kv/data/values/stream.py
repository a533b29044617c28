"""A stream: entries by ID, and consumer groups that read them.

- An *ID* such as `5-1` is one integer here: the milliseconds in the high 64 bits, and the sequence
  in the low 64. The entries are kept in order of their IDs, in *chunks* (`entry_table.py`).
- A *consumer group* remembers the last ID that it has delivered, and its *pending* entries, which
  are delivered and not acknowledged (`consumer_group.py`).
- A group's `read_count` is how many of the entries ever added lie at or before its last ID. Its
  *lag* is `added_count` minus that. Deleted entries leave no trace except `max_deleted_id`, so
  after a deletion in the middle these numbers can be UNKNOWN, as in Redis.
- A *fork* is a copy-on-write clone, for a snapshot or a script. It has the next *generation*, and
  shares chunks and groups with the original. A part with an older generation is copied before its
  first change, as `own_group` does.
- An *image* is the stream as a snapshot stores it: a sequence of *segments*, which are gathered
  into *parts* of bounded size (`image_parts`).

Invariants:

- `last_id` is at least the ID of every entry, and a new entry has a higher one.
- A change of a fork is never visible in the original.
- The sizes are kept as sums. So every change of a group must be followed by `settle`.
- An image keeps the boundaries of the chunks. Approximate trimming removes whole chunks, and must
  have the same result on a replica that was restored from a snapshot.

Example: a stream has the entries 1-0 to 5-0, and a group has read two. Its `read_count` is 2, and
its lag 3. After `XDEL 4-0` the lag is unknown, since the stream cannot tell how many entries after
2-0 are gone. Once the group has read 5-0, which is `last_id`, its `read_count` must equal
`added_count`. So that is 5, and the lag is 0.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator, Sequence, Sized
from typing import Any, Final

import msgspec

from rafter_core.slices import as_list
from rafter_kv.data.values.collection import PART_BYTES, PART_ITEMS, Collection
from rafter_kv.data.values.consumer_group import UNKNOWN, Consumer, ConsumerGroup, Pending
from rafter_kv.data.values.entry_chunk import EntryChunk, pack_fields, unpack_fields
from rafter_kv.data.values.entry_table import EntryTable
from rafter_kv.data.values.id_table import (
    ID_MAX,
    SEQUENCE_BITS,
    SEQUENCE_MAX,
    ZERO_ID,
    SplitId,
    split_id,
)
from rafter_kv.data.values.producers import Producers
from rafter_kv.data.values.relocation import Relocation, Replaced, fill_free_lists
from rafter_kv.data.values.table import Table

EMPTY_BYTES: Final = 900
ENTRY_BYTES: Final = 110
"""The nominal size of an entry besides its fields."""

_ITEMS_MAX: Final = PART_ITEMS // 4
_SEGMENT_BYTES: Final = PART_BYTES // 4
_ITEM_BYTES: Final = PART_BYTES // (2 * PART_ITEMS)
"""The weight of an item, chosen so that a chunk takes as long as for other collections."""
_NO_GROUPS: Final = Table()
"""All streams that never had a group share it, since even an empty table takes 280 bytes."""
_HEAD, _, _GROUP, _CONSUMERS, _PENDING, _SEALED, _CHUNK, _PRODUCERS, _RECORDS = range(9)
ENTRIES: Final = 1
"""The kind of the segments of an image that have entries: see `image_parts`."""
_GOES_ON: Final = -1
_NO_CONSUMER: Final = -1


class Stream(Collection):
    """Entries in `entries`, and in `groups` a `ConsumerGroup` by name.

    Both are for reading: change them here, and groups by way of `own_group` and `settle`. Unlike
    other collections, a stream stays when it is empty.
    """

    __slots__ = (
        "_generation",
        "_groups_bytes",
        "_queues_bytes",
        "_restored",
        "_restored_names",
        "_skipped_id",
        "added_count",
        "entries",
        "groups",
        "last",
        "max_deleted_id",
        "producers",
    )

    def __init__(self) -> None:
        super().__init__()
        self.entries = EntryTable()
        self.groups = _NO_GROUPS
        self.last = ZERO_ID
        """The last assigned ID, even if its entry was deleted."""
        self.max_deleted_id = 0
        """The highest deleted ID, ignoring trimming."""
        self.added_count = 0
        """How many entries were ever added."""
        self.producers: Producers | None = None
        """None until XADD IDMP or XCFGSET is used."""
        self._generation = 0
        self._groups_bytes = self._queues_bytes = 0
        self._skipped_id = -1  # the highest that `skip` was told
        # While it is read from an image: the group whose parts are coming, its consumers' names.
        self._restored: ConsumerGroup | None = None
        self._restored_names: list[bytes] = []

    def __len__(self) -> int:
        return len(self.entries)

    @property
    def last_id(self) -> int:
        """`last` as one integer."""
        return self.last.whole

    @last_id.setter
    def last_id(self, entry_id: int) -> None:
        self.last = split_id(entry_id)

    @property
    def is_to_stay(self) -> bool:
        return True

    @property
    def is_packable(self) -> bool:
        """Never: it is compact as it is, and unpacking would decode every entry."""
        return False

    @property
    def size_bytes(self) -> int:
        return ENTRY_BYTES * len(self.entries) + self.entries.size_bytes + self._other_bytes()

    @property
    def memory_bytes(self) -> int:
        return self.entries.memory_bytes + self._queues_bytes + self._other_bytes()

    def _other_bytes(self) -> int:
        producers_bytes = 0 if self.producers is None else self.producers.size_bytes
        return EMPTY_BYTES + self._groups_bytes + producers_bytes

    def has_news(self, seen: bytes) -> bool:
        """See `Collection`. An empty `seen` is below all IDs."""
        ms, _, sequence = seen.partition(b"-")
        return self.entries.last_id > (_joined(int(ms), int(sequence)) if seen else 0)

    # -- entries

    def append(self, entry_id: int, fields: Sequence[bytes]) -> None:
        """Add an entry above `last_id`; `fields` has names and values in turn."""
        self.append_split(split_id(entry_id), as_list(fields))

    def append_split(self, entry_id: SplitId, fields: list[bytes]) -> None:
        """Like `append`, for an ID in halves."""
        assert entry_id.is_above(self.last), "IDs grow"
        # After XSETID, a pending entry may exist again.
        if self._skipped_id != -1 and entry_id.whole <= self._skipped_id:
            self._drop_queues()
        self.entries.append(entry_id, fields)
        self.last = entry_id
        self.added_count += 1

    def remove(self, entry_id: int) -> bool:
        """Delete an entry; return whether it existed."""
        if not self.entries.pop(entry_id):
            return False
        self.max_deleted_id = max(self.max_deleted_id, entry_id)
        return True

    def own_producers(self) -> Producers:
        """Return `producers`, creating them if needed."""
        if self.producers is None:
            self.producers = Producers(self._generation)
        return self.producers

    # -- groups

    def group(self, name: bytes) -> ConsumerGroup | None:
        """Return a group, for reading alone."""
        group: ConsumerGroup | None = self.groups.get(name)
        return group

    def own_group(self, name: bytes) -> ConsumerGroup | None:
        """Return a group that may be changed; call `settle` with it afterwards."""
        group = self.group(name)
        if group is not None and group.generation != self._generation:
            group = group.fork(self._generation)
            self.groups.put(name, group)
        return group

    def add_group(self, name: bytes, last_id: int, read_count: int) -> None:
        """Add a new group."""
        group = ConsumerGroup(self._generation, last_id, read_count)
        self._own_groups().put(name, group)
        self._groups_bytes += len(name)
        self.settle(group)

    def _own_groups(self) -> Table:
        if self.groups is _NO_GROUPS:
            self.groups = Table()
        return self.groups

    def settle(self, group: ConsumerGroup) -> None:
        """Account for a change to a consumer group."""
        size_bytes = group.size_bytes
        self._groups_bytes += size_bytes - group.counted_bytes
        group.counted_bytes = size_bytes
        self._queues_bytes += group.queue_bytes - group.counted_queue_bytes
        group.counted_queue_bytes = group.queue_bytes

    def remove_group(self, name: bytes) -> list[Sized]:
        """Remove an existing consumer group, and return its large parts for lazy freeing."""
        group: ConsumerGroup = self.groups.pop(name)
        self._groups_bytes -= len(name) + group.counted_bytes
        self._queues_bytes -= group.counted_queue_bytes
        return group.allocations()

    def skip(self, entry_id: int) -> None:
        """Record that a pending entry has left the queue of a group because it does not exist."""
        self._skipped_id = max(self._skipped_id, entry_id)

    def _drop_queues(self) -> None:
        self._skipped_id = -1
        for name in [*self.groups.members()]:
            group = self.own_group(name)
            assert group is not None, "it is in the table"
            group.drop_queue()
            self.settle(group)

    # -- how far a group has read

    def has_deleted_from(self, entry_id: int) -> bool:
        """Return whether an entry at this ID or above it may have been deleted."""
        max_deleted_id = self.max_deleted_id
        return len(self.entries) > 0 and max_deleted_id > 0 and max_deleted_id >= entry_id

    def count_until(self, entry_id: int) -> int:
        """Return how many entries were ever added up to an ID, or UNKNOWN."""
        if not self.added_count:
            return 0
        count = len(self.entries)
        if entry_id == self.last_id or (not count and entry_id < self.last_id):
            return self.added_count
        if entry_id > self.last_id:
            return UNKNOWN
        first_id = self.entries.first_id
        if entry_id > first_id or self.max_deleted_id >= first_id:
            return UNKNOWN
        return self.added_count - count + (entry_id == first_id)

    def advance(self, group: ConsumerGroup, ids: list[int], counts_missed: bool) -> None:
        """Set `last_id` and `read_count` of a group that has read its next entries.

        Without `counts_missed`, as below feature level 5, it overlooks entries that were removed
        before the group read them. With it, the last entry also corrects such a count.
        """
        first_id, has_removed = self.entries.first_id, self.added_count > len(self.entries)
        for entry_id in ids:
            if not counts_missed:
                is_next = not self.has_deleted_from(entry_id)
            elif has_removed and entry_id == self.last_id:
                is_next = False
            else:
                is_next = group.last_id >= first_id and not self.has_deleted_from(group.last_id)
            if is_next and group.read_count != UNKNOWN:
                group.read_count += 1
            elif self.added_count:
                group.read_count = self.count_until(entry_id)
            group.last_id = entry_id

    def lag_of(self, group: ConsumerGroup, counts_missed: bool) -> int | None:
        """Return how many entries a group has yet to read, None if unknown. See `advance`."""
        if not self.added_count:
            return 0
        if counts_missed:
            count = len(self.entries)
            if not count or max(group.last_id, self.max_deleted_id) < self.entries.first_id:
                return count
        read_count = group.read_count
        if read_count == UNKNOWN or self.has_deleted_from(group.last_id):
            read_count = self.count_until(group.last_id)
        return None if read_count == UNKNOWN else self.added_count - read_count

    # -- images

    def fork(self) -> Stream:
        """See `Collection`. It costs about two pointers for every hundred entries."""
        other = Stream()
        other._generation = self._generation + 1
        other.entries = self.entries.fork(other._generation)
        if self.groups is not _NO_GROUPS:
            other.groups = self.groups.fork()
        other.last = self.last
        other.max_deleted_id = self.max_deleted_id
        other.added_count = self.added_count
        if self.producers is not None:
            other.producers = self.producers.fork(other._generation)
        other._groups_bytes, other._queues_bytes = self._groups_bytes, self._queues_bytes
        other._skipped_id = self._skipped_id
        return other

    def image_parts(self) -> Iterator[list[Any]]:
        """Yield lists of segments, which begin with their kind. A small stream has one part.

        The head comes first, then the entries by chunks, then each group with its consumers and
        pending entries. IDs are two numbers. A chunk is `[removed, ms, sequence, fields, …]`;
        GOES_ON instead of the number stands for the chunk that the last segment ended with. If
        the chunk's last entry was deleted, `[removed, ms, sequence]` stands there, with that ID.

        Only commands of feature level 4 lead to pending entries with NO_CONSUMER, and to the last
        segments, which hold the producers.
        """
        return self._parts(False)

    def packed_parts(self) -> Iterator[list[Any]]:
        """Like `image_parts`, with chunks as they are stored."""
        return self._parts(True)

    def _parts(self, is_packed: bool) -> Iterator[list[Any]]:
        part: list[Any] = []
        size_bytes = 0
        for segment, segment_bytes in self._segments(is_packed):
            part.append(segment)
            size_bytes += segment_bytes
            if size_bytes > PART_BYTES:
                yield part
                part, size_bytes = [], 0
        if part:
            yield part

    def take_part(self, part: list[Any]) -> None:
        for segment in part:
            self._take_segment(*segment)

    def _segments(self, is_packed: bool) -> Iterator[tuple[list[Any], int]]:
        """Yield segments with the number of bytes that they count."""
        ids = [*_halves(self.last_id), *_halves(self.max_deleted_id)]
        yield [_HEAD, *ids, self.added_count, self.groups.bucket_count], 0
        segment: list[Any] = [ENTRIES]
        size_bytes = 0
        for chunk in self.entries.chunks:
            stored = chunk.stored() if is_packed and chunk.memory_bytes < PART_BYTES else None
            if stored is not None:
                if len(segment) > 1:
                    yield segment, size_bytes
                    segment, size_bytes = [ENTRIES], 0
                head = _halves(chunk.base_id), chunk.names, chunk.removed, _halves(chunk.popped_id)
                yield [_CHUNK, *head, *stored], chunk.memory_bytes + 4 * _ITEM_BYTES
                continue
            run: list[Any] = [chunk.removed]
            if chunk.popped_id > chunk.id_at(-1):
                run = [[chunk.removed, *_halves(chunk.popped_id)]]
            for at in range(len(chunk)):
                entry_id, fields = chunk.id_at(at), pack_fields(chunk.fields_at(at))
                if size_bytes > _SEGMENT_BYTES:
                    if len(run) > 1:
                        segment.append(run)
                        run = [_GOES_ON]
                    yield segment, size_bytes
                    segment, size_bytes = [ENTRIES], 0
                run += (entry_id >> SEQUENCE_BITS, entry_id & SEQUENCE_MAX, fields)
                size_bytes += len(fields) + 3 * _ITEM_BYTES
            segment.append(run)
        if len(segment) > 1:
            yield segment, size_bytes
        for name, group in self.groups.items():
            for segment in _group_segments(name, group):
                yield segment, _ITEM_BYTES * len(segment)
        if self.producers is not None:
            yield from _producer_segments(self.producers)

    def _take_segment(self, kind: int, *items: Any) -> None:  # noqa: ANN401 - what an image holds
        if kind == _HEAD:
            *ids, self.added_count, bucket_count = items
            self.last_id, self.max_deleted_id = _joined(*ids[:2]), _joined(*ids[2:])
            if bucket_count != 1:
                self._own_groups().begin_with(bucket_count)
        elif kind == ENTRIES:
            for removed, *entries in items:
                self._restore_entries(removed, entries)
        elif kind == _SEALED:
            self._restore_sealed(items[0], items[2], _joined(*items[5]))
        elif kind == _CHUNK:
            chunk = EntryChunk(self._generation, _joined(*items[0]), [*items[1]])
            chunk.removed, chunk.popped_id = items[2], _joined(*items[3])
            chunk.load(*items[4:])
            self.entries.restore_chunk(chunk)
        elif kind == _PRODUCERS:
            own = self.own_producers()
            own.duration_seconds, own.count_max, own.added_count, own.duplicate_count = items
        elif kind == _RECORDS:
            for name, request, ms, sequence in items:
                self.own_producers().remember(name, request, _joined(ms, sequence))
        elif kind == _GROUP:
            self._restore_group(*items)
        elif self._restored is None or kind not in (_CONSUMERS, _PENDING):
            raise ValueError(f"a stream has no segment {kind!r} here")
        else:
            if kind == _CONSUMERS:
                self._restore_consumers(self._restored, items)
            else:
                self._restore_pending(self._restored, items)
            self.settle(self._restored)

    def _restore_entries(self, removed: int | list[int], items: list[Any]) -> None:
        if not items:
            raise ValueError("a chunk has no entries")
        count, popped_id = 0, 0
        if isinstance(removed, list):
            count, ms, sequence = removed
            popped_id = _joined(ms, sequence)
        else:
            count = removed
        for ms, sequence, fields in zip(items[::3], items[1::3], items[2::3], strict=True):
            if type(fields) is not bytes:
                raise TypeError("the fields of an entry are packed")
            self.entries.restore(_joined(ms, sequence), unpack_fields(fields), count, popped_id)
            count = _GOES_ON

    def _restore_sealed(self, data: bytes, removed: int, popped_id: int) -> None:
        """Read a chunk of feature level 3: compressed `[IDs of 16 bytes each, [fields, …]]`."""
        try:
            ids, entries = msgspec.msgpack.decode(zlib.decompress(data))
        except zlib.error as error:
            raise ValueError(f"a chunk is damaged: {error}") from error
        for at, fields in enumerate(entries):
            entry_id = int.from_bytes(ids[16 * at : 16 * at + 16], "big")
            self.entries.restore(entry_id, unpack_fields(fields), removed, popped_id)
            removed = _GOES_ON

    def _restore_group(
        self, name: bytes, ms: int, sequence: int, read_count: int, bucket_count: int
    ) -> None:
        if type(name) is not bytes or type(read_count) is not int:
            raise TypeError("a group has a name and numbers")
        group = ConsumerGroup(self._generation, _joined(ms, sequence), read_count)
        group.consumers.begin_with(bucket_count)
        self._own_groups().restore(name, group)
        self._groups_bytes += len(name)
        self.settle(group)
        self._restored, self._restored_names = group, []

    def _restore_consumers(self, group: ConsumerGroup, items: Sequence[Any]) -> None:
        for name, seen_ms, active_ms in zip(items[::3], items[1::3], items[2::3], strict=True):
            if type(name) is not bytes:
                raise TypeError("names are bytes")
            group.restore_consumer(name, seen_ms, active_ms)
            self._restored_names.append(name)

    def _restore_pending(self, group: ConsumerGroup, items: Sequence[Any]) -> None:
        fields = [items[at::5] for at in range(5)]
        for ms, sequence, number, time_ms, deliveries in zip(*fields, strict=True):
            if number == _NO_CONSUMER:
                group.release(_joined(ms, sequence), deliveries, time_ms)
                continue
            if not 0 <= number < len(self._restored_names):
                raise ValueError(f"the group has no consumer {number}")
            name = self._restored_names[number]
            group.deliver(_joined(ms, sequence), name, time_ms, deliveries)

    def relocating(self) -> Relocation:
        """See `Collection`. Only a new fork moves completely."""
        replaced = Replaced()
        self.last = split_id(self.last_id)
        if self.groups is not _NO_GROUPS:
            self.groups = self.groups.relocated()
        yield from self.entries.relocating()
        for name in self.groups.scanning():
            group = self.own_group(name)
            fill_free_lists()
            if group is not None:
                for _ in group.relocating(replaced):
                    yield None
                    if self.group(name) is not group:
                        break
            yield None
        if self.producers is not None:
            yield from self.producers.relocating(replaced)
        replaced.free()

    def allocations(self) -> list[Sized]:
        allocations = [*self.entries.allocations()]
        for group in self.groups.values():
            allocations += group.allocations()
        if self.producers is not None:
            allocations += self.producers.allocations()
        return allocations


def _group_segments(name: bytes, group: ConsumerGroup) -> Iterator[list[Any]]:
    """Yield a group's snapshot data. Consumers are numbered in table order."""
    yield [_GROUP, name, *_halves(group.last_id), group.read_count, group.consumers.bucket_count]
    numbers: dict[bytes | None, int] = {None: _NO_CONSUMER}
    segment: list[Any] = [_CONSUMERS]
    consumer: Consumer
    for consumer_name, consumer in group.consumers.items():
        numbers[consumer_name] = len(numbers) - 1
        segment += (consumer_name, consumer.seen_ms, consumer.active_ms)
        if len(segment) > _ITEMS_MAX:
            yield segment
            segment = [_CONSUMERS]
    if len(segment) > 1:
        yield segment
    segment = [_PENDING]
    pending: Pending
    # Not by chunk: chunk boundaries differ in a replica restored from a snapshot.
    for entry_id, pending in group.pending.items():
        segment += (*_halves(entry_id), numbers[pending[0]], pending[1], pending[2])
        if len(segment) > _ITEMS_MAX:
            yield segment
            segment = [_PENDING]
    if len(segment) > 1:
        yield segment


def _producer_segments(producers: Producers) -> Iterator[tuple[list[Any], int]]:
    counts = producers.added_count, producers.duplicate_count
    yield [_PRODUCERS, producers.duration_seconds, producers.count_max, *counts], _ITEM_BYTES
    segment: list[Any] = [_RECORDS]
    size_bytes = 0
    for name, request, entry_id in producers.records():
        segment.append([name, request, *_halves(entry_id)])
        size_bytes += len(name) + len(request) + 8 * _ITEM_BYTES
        if size_bytes > _SEGMENT_BYTES:
            yield segment, size_bytes
            segment, size_bytes = [_RECORDS], 0
    if len(segment) > 1:
        yield segment, size_bytes


def _halves(entry_id: int) -> tuple[int, int]:
    """Return the milliseconds and the sequence of an ID."""
    return entry_id >> SEQUENCE_BITS, entry_id & SEQUENCE_MAX


def _joined(ms: int, sequence: int) -> int:
    """Combine milliseconds and sequence into an ID. Raises ValueError if they are invalid."""
    entry_id = (ms << SEQUENCE_BITS) | sequence
    if not (0 <= sequence <= SEQUENCE_MAX and 0 <= entry_id <= ID_MAX):
        raise ValueError(f"{ms!r}-{sequence!r} is no ID")
    return entry_id

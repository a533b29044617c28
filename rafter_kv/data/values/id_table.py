"""Values by the ID of an entry of a stream, or by another integer, in ascending order.

An ID is one integer: the milliseconds, and in the lowest 64 bits the sequence. IDs and values lie
in chunks of about a hundred, so that nothing takes long because there are a million: a chunk is
found by binary search, and what changes in it is moved within it. A fork shares the chunks, and
copies one before its first change. Chunk boundaries differ between replicas.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sized
from typing import Any, Final, final

from rafter_kv.data.values.relocation import Replaced
from rafter_kv.data.values.untracked import untracked

CHUNK_IDS_MAX: Final = 128
"""The IDs that are appended to one chunk. Insertions split it at twice as many."""

SEQUENCE_BITS: Final = 64
SEQUENCE_MAX: Final = (1 << SEQUENCE_BITS) - 1
ID_MAX: Final = (1 << (2 * SEQUENCE_BITS)) - 1

_TRACKED_MAX: Final = 8
"""Shorter chunks are left to the garbage collector: most are emptied soon."""


@final
class SplitId:
    """An ID in halves, which compiled code handles natively. It never changes."""

    __slots__ = ("_whole", "ms", "sequence")

    def __init__(self, ms: int, sequence: int) -> None:
        self.ms = ms
        self.sequence = sequence
        self._whole = -1

    @property
    def whole(self) -> int:
        """The ID as one integer. Each operation on that costs hundreds of instructions."""
        if self._whole == -1:
            self._whole = (self.ms << SEQUENCE_BITS) | self.sequence
        return self._whole

    def is_above(self, other: SplitId) -> bool:
        """Return whether it comes after another ID."""
        return self.ms > other.ms or (self.ms == other.ms and self.sequence > other.sequence)


def split_id(entry_id: int) -> SplitId:
    """Return an ID in halves."""
    return SplitId(entry_id >> SEQUENCE_BITS, entry_id & SEQUENCE_MAX)


ZERO_ID: Final = SplitId(0, 0)


class Chunk:
    """A non-empty run of IDs and values. Only the table of its `generation` changes it."""

    __slots__ = ("generation", "ids", "values")

    def __init__(self, generation: int, ids: list[int], values: list[Any]) -> None:
        self.generation = generation
        self.ids = ids
        self.values = values
        if len(ids) > _TRACKED_MAX:
            self.untrack()

    def __len__(self) -> int:
        return len(self.ids)

    def allocations(self) -> list[Sized]:
        """Return the parts that are slow to free."""
        return [self.ids, self.values]

    def untrack(self) -> None:
        """Hide the lists from the garbage collector."""
        untracked(self.ids)
        untracked(self.values)


class IdTable:
    """IDs, each with an immutable value that is never None."""

    __slots__ = ("_bases", "_count", "_generation", "chunks")

    def __init__(self, generation: int = 0) -> None:
        self.chunks: list[Chunk] = []
        """In their order. For reading."""
        # For each chunk but the first, a lower bound of its IDs that is above all earlier IDs.
        self._bases: list[int] = []
        self._count = 0
        # Higher than the generation of the original table and of each shared chunk.
        self._generation = generation

    def __len__(self) -> int:
        return self._count

    @property
    def first_id(self) -> int:
        """The lowest ID, 0 if there is none."""
        return self.chunks[0].ids[0] if self._count else 0

    @property
    def last_id(self) -> int:
        """The highest ID, 0 if there is none."""
        return self.chunks[-1].ids[-1] if self._count else 0

    def items(self) -> Iterator[tuple[int, Any]]:
        """Iterate over IDs and values in their order. The table must not change meanwhile."""
        for chunk in self.chunks:
            yield from zip(chunk.ids, chunk.values, strict=True)

    def get(self, entry_id: int) -> Any:  # noqa: ANN401 - what was put
        """Return the value of an ID, None if it is not there."""
        if not self._count or entry_id > self.last_id:
            return None
        chunk = self.chunks[bisect_right(self._bases, entry_id)]
        at = bisect_left(chunk.ids, entry_id)
        return chunk.values[at] if at < len(chunk.ids) and chunk.ids[at] == entry_id else None

    def put(self, entry_id: int, value: Any) -> Any:  # noqa: ANN401 - any but None
        """Set the value of an ID; return the one that it had, None if the ID is new."""
        if not self._count or entry_id > self.last_id:
            self._append(entry_id, value)
            return None
        number = bisect_right(self._bases, entry_id)
        chunk = self._own(number)
        at = bisect_left(chunk.ids, entry_id)
        if at < len(chunk.ids) and chunk.ids[at] == entry_id:
            old = chunk.values[at]
            chunk.values[at] = value
            return old
        self._insert(chunk, at, entry_id, value)
        if len(chunk.ids) > 2 * CHUNK_IDS_MAX:
            half = Chunk(self._generation, chunk.ids[CHUNK_IDS_MAX:], chunk.values[CHUNK_IDS_MAX:])
            del chunk.ids[CHUNK_IDS_MAX:], chunk.values[CHUNK_IDS_MAX:]
            self.chunks.insert(number + 1, half)
            self._bases.insert(number, half.ids[0])
        return None

    def pop(self, entry_id: int) -> Any:  # noqa: ANN401 - what was put
        """Remove an ID and return its value, None if it was not there."""
        if not self._count:
            return None
        number = at = 0
        ids = self.chunks[0].ids
        if ids[0] != entry_id:  # entries are mostly acknowledged in their order
            number = bisect_right(self._bases, entry_id)
            ids = self.chunks[number].ids
            at = bisect_left(ids, entry_id)
            if at == len(ids) or ids[at] != entry_id:
                return None
        self._count -= 1
        if len(ids) == 1:
            if self._bases:
                self._bases.pop(max(0, number - 1))
            return self.chunks.pop(number).values[0]
        chunk = self._own(number)
        chunk.ids.pop(at)
        return chunk.values.pop(at)

    def between(self, first: int, last: int, count: int = 0) -> tuple[list[int], list[Any]]:
        """Return the IDs from `first` to `last` with their values: `count` of them, 0 for all."""
        ids: list[int] = []
        values: list[Any] = []
        if first > last:
            return ids, values
        for number in range(bisect_right(self._bases, first), len(self.chunks)):
            chunk = self.chunks[number]
            size = len(chunk.ids)
            begin = 0 if chunk.ids[0] >= first else bisect_left(chunk.ids, first)
            end = size if chunk.ids[-1] <= last else bisect_right(chunk.ids, last)
            if count:
                end = min(end, begin + count - len(ids))
            ids += chunk.ids[begin:end]
            values += chunk.values[begin:end]
            if end < size or (count and len(ids) == count):
                break
        return ids, values

    def last_below(self, end: int) -> int:
        """Return the highest ID under `end`, -1 if there is none."""
        for number in range(bisect_right(self._bases, end) if self._count else -1, -1, -1):
            ids = self.chunks[number].ids
            if ids[0] < end:
                return ids[bisect_left(ids, end) - 1]
        return -1

    def fork(self, generation: int) -> IdTable:
        """Return a copy-on-write clone, which replaces this table for writes.

        `generation` must be higher than this table's. Copies two pointers per chunk.
        """
        other = IdTable(generation)
        other.chunks, other._bases = self.chunks.copy(), self._bases.copy()
        other._count = self._count
        return other

    def scanning(self) -> Iterator[int]:
        """Iterate over the IDs while the table may change. Some may be gone by their turn."""
        first, last = 0, self.last_id
        while ids := self.between(first, last, CHUNK_IDS_MAX)[0]:
            first = ids[-1] + 1
            yield from ids

    def share(
        self,
        entry_id: Any,  # noqa: ANN401 - compiled code would copy an int
        value: object,
        replaced: Replaced,
    ) -> None:
        """Use equal objects for an ID that is present, and for its value."""
        number = bisect_right(self._bases, entry_id)
        if self.chunks[number].generation != self._generation:
            replaced.add(self.chunks[number])
        chunk = self._own(number)
        at = bisect_left(chunk.ids, entry_id)
        chunk.ids[at], chunk.values[at] = entry_id, value
        if number and not at:
            self._bases[number - 1] = entry_id

    def allocations(self) -> list[Sized]:
        """Return the chunks, so that they can be freed one by one."""
        return [*self.chunks]

    def _append(self, entry_id: int, value: Any) -> None:  # noqa: ANN401 - any but None
        if self._count and len(self.chunks[-1].ids) < CHUNK_IDS_MAX:
            chunk = self._own(len(self.chunks) - 1)
            self._insert(chunk, len(chunk.ids), entry_id, value)
            return
        if self._count:
            self._bases.append(entry_id)
        self.chunks.append(Chunk(self._generation, [entry_id], [value]))
        self._count += 1

    def _insert(self, chunk: Chunk, at: int, entry_id: int, value: object) -> None:
        if len(chunk.ids) == _TRACKED_MAX:
            chunk.untrack()
        chunk.ids.insert(at, entry_id)
        chunk.values.insert(at, value)
        self._count += 1

    def _own(self, number: int) -> Chunk:
        """Return a chunk that no fork shares."""
        chunk = self.chunks[number]
        if chunk.generation != self._generation:
            chunk = Chunk(self._generation, chunk.ids.copy(), chunk.values.copy())
            self.chunks[number] = chunk
        return chunk

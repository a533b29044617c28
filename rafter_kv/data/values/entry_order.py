"""A sorted list with positions and copy-on-write clones, in chunks of bounded length.

Entries are distinct tuples (score, member). An integer score may come back as a float.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sized
from typing import Any, Final

from rafter_core.slices import Incremental
from rafter_kv.data.values.columns import (
    REPEATED_BYTES_MAX,
    dump_array,
    load_array,
    load_strings,
    marks_of,
)
from rafter_kv.data.values.long_sort import sort_at_once
from rafter_kv.data.values.order_chunks import AnyEntry, ColumnChunk, OrderChunk, TupleChunk
from rafter_kv.data.values.relocation import Move, Relocation

ORDER_PART: Final = "order"
_TUPLES_MAX: Final = 2048
_CHUNK_MAX: Final = 1024
WHOLE_CHUNK_MIN: Final = _CHUNK_MAX // 2
"""So many entries are worth a chunk of their own, as are the halves of one that has split."""
_CACHED_MAX: Final = 128
_CHUNK_MIN: Final = 128
_left: Final[Any] = bisect_left


class Order:
    """Entries at the positions 0 to len - 1, for reading."""

    __slots__ = ()

    def __len__(self) -> int:
        raise NotImplementedError

    def __iter__(self) -> Iterator[Any]:
        raise NotImplementedError

    def position(self, entry: AnyEntry) -> int:
        """Return how many entries are below one, which need not be present."""
        raise NotImplementedError

    def at(self, position: int) -> AnyEntry:
        """Return the entry at a position; a negative one counts from the end."""
        raise NotImplementedError

    def between(self, start: int, stop: int) -> list[Any]:
        """Return the entries in the half-open range from `start` to `stop`, clamped."""
        raise NotImplementedError

    def end_score(self, is_last: bool) -> float:
        """Return the score of the first or the last entry."""
        return float(self.at(-1 if is_last else 0)[0])


class EntryOrder(Order):
    """An order that is stored, and follows changes."""

    __slots__ = ("_cached", "_cached_start", "_chunks", "_count", "_index", "_lasts", "_shared")

    def __init__(self, entries: Iterable[Any] = ()) -> None:
        first = [*entries]
        sort_at_once(first)
        self._chunks: list[OrderChunk] = [TupleChunk(first)] if first else []  # none is empty
        self._lasts = first[-1:]  # the last entry of each chunk
        self._shared = [False] if first else []  # whether a clone has the chunk too
        self._count = len(first)
        self._index: list[int] = []  # a Fenwick tree of the chunk lengths, or empty until needed
        # The last short range that was read from columns, as the top of a ranking is repeatedly.
        self._cached: list[Any] | None = None
        self._cached_start = 0

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Any]:
        for chunk in self._chunks:
            yield from chunk.between(0, chunk.count)

    def add(self, entry: AnyEntry) -> None:
        """Insert an entry that is not present."""
        number: int = _left(self._lasts, entry)
        if number == len(self._chunks):
            self.append_sorted([entry])
        else:
            chunk = self._own(number)
            chunk.insert(chunk.position(entry), entry)
            self._resized(number, 1, False)

    def append_sorted(self, page: list[Any]) -> None:
        """Append a short, sorted list of entries that are above all present ones."""
        if len(page) >= WHOLE_CHUNK_MIN and self.is_compact:
            self._replace(len(self._chunks), len(self._chunks), _divided(TupleChunk(page)))
            self._count += len(page)
            return
        if not self._chunks:
            self._chunks, self._lasts, self._shared = [TupleChunk([])], [None], [False]
        last = len(self._chunks) - 1
        chunk = self._own(last)
        for entry in page:
            chunk.insert(chunk.count, entry)
        self._resized(last, len(page), True)

    def remove(self, entry: AnyEntry) -> None:
        """Remove an entry that is present."""
        number: int = _left(self._lasts, entry)
        chunk = self._own(number)
        index = chunk.position(entry)
        chunk.delete(index, index + 1)
        self._resized(number, -1, index == chunk.count)

    def position(self, entry: AnyEntry) -> int:
        number: int = _left(self._lasts, entry)
        if number == len(self._chunks):
            return self._count
        position = self._chunks[number].position(entry)
        while number:
            position += self._tree()[number - 1]
            number &= number - 1
        return position

    def at(self, position: int) -> AnyEntry:
        number, offset = self._locate(position % self._count)
        return self._chunks[number].at(offset)

    def end_score(self, is_last: bool) -> float:
        return float((self._lasts[-1] if is_last else self._chunks[0].at(0))[0])

    def between(self, start: int, stop: int) -> list[Any]:
        count = min(stop, self._count) - start
        if count <= 0:
            return []
        if self._cached is not None and start == self._cached_start and count == len(self._cached):
            return self._cached.copy()
        number, offset = self._locate(start)
        found = self._chunks[number].between(offset, offset + count)
        while len(found) < count:
            number += 1
            found += self._chunks[number].between(0, count - len(found))
        if count <= _CACHED_MAX and self._count > _TUPLES_MAX:
            self._cached, self._cached_start = found.copy(), start
        return found

    def cut(self, start: int, stop: int) -> list[Any]:
        """Remove and return what `between` returns."""
        found = self.between(start, stop)
        self.delete(start, len(found))
        return found

    def delete(self, start: int, count: int) -> None:
        """Remove some entries from a position on."""
        while count:
            number, offset = self._locate(start)
            size = min(count, self._chunks[number].count - offset)
            count -= size
            if size == self._chunks[number].count:
                self._replace(number, number + 1, [])
                self._count, self._cached = self._count - size, None
            else:
                self._own(number).delete(offset, offset + size)
                self._resized(number, -size, offset == self._chunks[number].count)

    def filter(self, chosen: set[bytes]) -> Incremental[None]:
        """Remove the entries of some members, in one pass over all."""
        left = len(self._chunks)  # counted from the end, since chunks merge with earlier ones
        while left:
            number = len(self._chunks) - left
            marks = marks_of(self._chunks[number].keys(), chosen)
            if 1 in marks:
                chunk = self._own(number)
                chunk.remove_marked(marks)
                self._resized(number, chunk.count - len(marks), True)
            left -= 1
            yield len(marks) // 4

    @property
    def is_compact(self) -> bool:
        """Whether the entries are stored in columns."""
        return not self._chunks or isinstance(self._chunks[0], ColumnChunk)

    def compact(self) -> None:
        """Store the entries in columns."""
        if not self.is_compact:
            self._replace(0, 1, _divided(self._chunks[0]))

    def fork(self) -> EntryOrder:
        """Return a copy-on-write clone, to be changed instead of this one."""
        other = EntryOrder()
        other._chunks, other._lasts = self._chunks.copy(), self._lasts.copy()
        other._count, other._index = self._count, self._index.copy()
        other._shared = [True] * len(self._chunks)
        return other

    def relocating(self, move: Move) -> Relocation:
        """Move the columns in memory, and their long members with `move`."""
        number = 0
        while number < len(self._chunks):
            chunk = self._chunks[number]
            if isinstance(chunk, ColumnChunk):
                yield from chunk.members.relocating(move)
            if number < len(self._chunks):
                self._lasts[number] = self._chunks[number].at(self._chunks[number].count - 1)
            number += 1
        self._cached = None

    def allocations(self) -> list[Sized]:
        """Return the chunks, so that they can be freed one by one."""
        return [*self._chunks]

    def packed_parts(self) -> Iterator[list[Any]]:
        """Yield each chunk after its long members."""
        for each in self._chunks:
            chunk = each if isinstance(each, ColumnChunk) else each.packed(0, each.count)
            yield from chunk.members.long_parts()
            yield [ORDER_PART, dump_array(chunk.scores), chunk.members.dump()]

    def take_packed_part(self, part: list[Any], long: list[bytes]) -> None:
        """Append a chunk of `packed_parts`. Raises ValueError or TypeError."""
        _, scores, members = part
        chunk = ColumnChunk(load_array("d", scores), load_strings(members, long))
        chunk.members.short_bytes_max = REPEATED_BYTES_MAX
        if not 0 < chunk.count == len(chunk.scores):
            raise ValueError("the columns of a sorted set differ in length")
        self._replace(len(self._chunks), len(self._chunks), [chunk])
        self._count += chunk.count

    def _own(self, number: int) -> OrderChunk:
        if self._shared[number]:
            self._chunks[number] = self._chunks[number].copy()
            self._shared[number] = False
        return self._chunks[number]

    def _resized(self, number: int, growth: int, has_new_last: bool) -> None:
        """Account for a change of a chunk; split or merge it if its length requires that."""
        self._count += growth
        self._cached = None
        chunk = self._chunks[number]
        if chunk.count > (_TUPLES_MAX if isinstance(chunk, TupleChunk) else _CHUNK_MAX):
            self._replace(number, number + 1, _divided(chunk))
        elif not chunk.count:
            self._replace(number, number + 1, [])
        elif chunk.count < _CHUNK_MIN and number:
            before = self._chunks[number - 1]
            entries = before.between(0, before.count) + chunk.between(0, chunk.count)
            self._replace(number - 1, number + 1, _divided(TupleChunk(entries)))
        else:
            if has_new_last:
                self._lasts[number] = chunk.at(chunk.count - 1)
            while number < len(self._index):
                self._index[number] += growth
                number |= number + 1

    def _replace(self, begin: int, end: int, chunks: list[OrderChunk]) -> None:
        self._chunks[begin:end] = chunks
        self._lasts[begin:end] = [chunk.at(chunk.count - 1) for chunk in chunks]
        self._shared[begin:end] = [False] * len(chunks)
        self._index = []

    def _tree(self) -> list[int]:
        if not self._index:
            index = self._index = [len(chunk) for chunk in self._chunks]
            for node in range(len(index)):
                if node | (node + 1) < len(index):
                    index[node | (node + 1)] += index[node]
        return self._index

    def _locate(self, position: int) -> tuple[int, int]:
        """Return the number of the chunk that has a position, and the offset in it."""
        if position < len(self._chunks[0]):
            return 0, position
        index, number = self._tree(), 0
        width = 1 << len(index).bit_length()
        while width:
            if number + width <= len(index) and index[number + width - 1] <= position:
                number += width
                position -= index[number - 1]
            width >>= 1
        return number, position


def _divided(chunk: OrderChunk) -> list[OrderChunk]:
    """Return the fewest chunks of equal length that hold the entries of one."""
    count = chunk.count // _CHUNK_MAX + 1
    size = -(-chunk.count // count)
    return [chunk.packed(start, start + size) for start in range(0, chunk.count, size)]

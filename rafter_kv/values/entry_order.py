"""A sorted list with positions and copy-on-write clones, in chunks of bounded length.

Entries are distinct tuples such as (score, member). They are typed `Any` because mypyc would unpack
and repack a typed tuple at each call.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sized
from typing import Any, Final

from rafter_kv.values.untracked import untracked

_CHUNK_MAX: Final = 2048
_CHUNK_MIN: Final = 128


class EntryOrder:
    """Entries at the positions 0 to len - 1."""

    __slots__ = ("_chunks", "_count", "_index", "_lasts", "_shared")

    def __init__(self, entries: Iterable[Any] = ()) -> None:
        first = sorted(entries)
        self._chunks: list[list[Any]] = [first] if first else []  # none is empty
        self._lasts = first[-1:]  # the last entry of each chunk
        self._shared = [False] if first else []  # whether a clone has the chunk too
        self._count = len(first)
        self._index: list[int] = []  # a Fenwick tree of the chunk lengths, or empty until needed

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Any]:
        for chunk in self._chunks:
            yield from chunk

    def add(self, entry: Any) -> None:  # noqa: ANN401
        """Insert an entry that is not present."""
        number = bisect_left(self._lasts, entry)
        if number == len(self._chunks):
            self.append_sorted([entry])
        else:
            chunk = self._own(number)
            chunk.insert(bisect_left(chunk, entry), entry)
            self._resized(number, 1)

    def append_sorted(self, page: list[Any]) -> None:
        """Append a short, sorted list of entries that are above all present ones."""
        if not self._chunks:
            self._chunks, self._lasts, self._shared = [[]], [None], [False]
        last = len(self._chunks) - 1
        self._own(last).extend(page)
        self._resized(last, len(page))

    def remove(self, entry: Any) -> None:  # noqa: ANN401
        """Remove an entry that is present."""
        number = bisect_left(self._lasts, entry)
        chunk = self._own(number)
        chunk.pop(bisect_left(chunk, entry))
        self._resized(number, -1)

    def position(self, entry: Any) -> int:  # noqa: ANN401
        """Return how many entries are below one, which need not be present."""
        number = bisect_left(self._lasts, entry)
        if number == len(self._chunks):
            return self._count
        position = bisect_left(self._chunks[number], entry)
        while number:
            position += self._tree()[number - 1]
            number &= number - 1
        return position

    def at(self, position: int) -> Any:  # noqa: ANN401
        """Return the entry at a position; a negative one counts from the end."""
        number, offset = self._locate(position % self._count)
        return self._chunks[number][offset]

    def between(self, start: int, stop: int) -> list[Any]:
        """Return the entries from position `start` to before `stop`, as far as there are any."""
        count = min(stop, self._count) - start
        if count <= 0:
            return []
        number, offset = self._locate(start)
        found = self._chunks[number][offset : offset + count]
        while len(found) < count:
            number += 1
            found += self._chunks[number][: count - len(found)]
        return found

    def cut(self, start: int, stop: int) -> list[Any]:
        """Remove and return what `between` returns."""
        found = self.between(start, stop)
        left = len(found)
        while left:
            number, offset = self._locate(start)
            chunk = self._own(number)
            count = min(left, len(chunk) - offset)
            del chunk[offset : offset + count]
            self._resized(number, -count)
            left -= count
        return found

    def fork(self) -> EntryOrder:
        """Return a copy-on-write clone, to be changed instead of this one."""
        other = EntryOrder()
        other._chunks, other._lasts = self._chunks.copy(), self._lasts.copy()
        other._count, other._index = self._count, self._index.copy()
        other._shared = [True] * len(self._chunks)
        return other

    def allocations(self) -> list[Sized]:
        """Return the chunks, so that they can be freed one by one."""
        return [*self._chunks]

    def _own(self, number: int) -> list[Any]:
        if self._shared[number]:
            self._chunks[number] = untracked(self._chunks[number].copy())
            self._shared[number] = False
        return self._chunks[number]

    def _resized(self, number: int, growth: int) -> None:
        """Account for a change of a chunk; split or merge it if its length requires that."""
        self._count += growth
        chunks, chunk = self._chunks, self._chunks[number]
        if len(chunk) > _CHUNK_MAX:
            half = len(chunk) // 2
            self._replace(number, number + 1, [chunk[:half], chunk[half:]])
        elif not chunk:
            self._replace(number, number + 1, [])
        elif len(chunk) < _CHUNK_MIN and number:
            self._replace(number - 1, number + 1, [chunks[number - 1] + chunk])
            self._resized(number - 1, 0)
        else:
            self._lasts[number] = chunk[-1]
            while number < len(self._index):
                self._index[number] += growth
                number |= number + 1

    def _replace(self, begin: int, end: int, chunks: list[list[Any]]) -> None:
        self._chunks[begin:end] = [untracked(chunk) for chunk in chunks]
        self._lasts[begin:end] = [chunk[-1] for chunk in chunks]
        self._shared[begin:end] = [False] * len(chunks)
        self._index = []

    def _tree(self) -> list[int]:
        if not self._index:
            index = self._index = [len(chunk) for chunk in self._chunks]
            for node in range(len(index)):
                if node | node + 1 < len(index):
                    index[node | node + 1] += index[node]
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

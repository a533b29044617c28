"""The chunks of an `EntryOrder`: a list of tuples for a short order, and else columns."""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Sized
from typing import Any, Final, TypeAlias

from rafter_kv.data.values.columns import (
    REPEATED_BYTES_MAX,
    Strings,
    array_of_doubles,
    unmarked_doubles,
)

AnyEntry: TypeAlias = Any
"""A tuple (score, member). mypyc would unpack and repack a typed tuple at each call."""

_left: Final[Any] = bisect_left
_right: Final[Any] = bisect_right
_zip: Final[Any] = zip


class OrderChunk:
    """Sorted (score, member) entries."""

    __slots__ = ("count",)

    def __init__(self, count: int) -> None:
        self.count = count

    def __len__(self) -> int:
        return self.count

    def position(self, entry: AnyEntry) -> int:
        """Return how many entries are below one."""
        raise NotImplementedError

    def at(self, index: int) -> AnyEntry:
        """Return one entry."""
        raise NotImplementedError

    def between(self, start: int, stop: int) -> list[Any]:
        """Return a slice."""
        raise NotImplementedError

    def insert(self, index: int, entry: AnyEntry) -> None:
        """Insert an entry before an index."""
        raise NotImplementedError

    def delete(self, start: int, stop: int) -> None:
        """Remove a slice, which must be within the chunk."""
        raise NotImplementedError

    def keys(self) -> list[bytes]:
        """Return all members."""
        raise NotImplementedError

    def remove_marked(self, marks: bytes) -> None:
        """Remove each entry whose byte in `marks` is not 0."""
        raise NotImplementedError

    def copy(self) -> OrderChunk:
        """Return a copy. This one must not change while the copy is in use."""
        raise NotImplementedError

    def packed(self, start: int, stop: int) -> ColumnChunk:
        """Return a slice as columns."""
        raise NotImplementedError


class TupleChunk(OrderChunk):
    """Quick to build from a small set."""

    __slots__ = ("_entries",)

    def __init__(self, entries: list[Any]) -> None:
        super().__init__(len(entries))
        self._entries = entries

    def position(self, entry: AnyEntry) -> int:
        position: int = _left(self._entries, entry)
        return position

    def at(self, index: int) -> AnyEntry:
        return self._entries[index]

    def between(self, start: int, stop: int) -> list[Any]:
        return self._entries[start:stop]

    def insert(self, index: int, entry: AnyEntry) -> None:
        self._entries.insert(index, entry)
        self.count += 1

    def delete(self, start: int, stop: int) -> None:
        del self._entries[start:stop]
        self.count -= stop - start

    def keys(self) -> list[bytes]:
        return [entry[1] for entry in self._entries]

    def remove_marked(self, marks: bytes) -> None:
        self._entries = [entry for at, entry in enumerate(self._entries) if not marks[at]]
        self.count = len(self._entries)

    def copy(self) -> TupleChunk:
        return TupleChunk(self._entries.copy())

    def packed(self, start: int, stop: int) -> ColumnChunk:
        entries = self._entries[start:stop]
        scores = array_of_doubles([entry[0] for entry in entries])
        return ColumnChunk(scores, Strings([entry[1] for entry in entries], REPEATED_BYTES_MAX))

    def allocations(self) -> list[Sized]:
        """Return the parts to free incrementally."""
        return [self._entries]


class ColumnChunk(OrderChunk):
    """Needs 13 bytes for each entry, besides its member."""

    __slots__ = ("members", "scores")

    def __init__(self, scores: array[float], members: Strings) -> None:
        super().__init__(len(members))
        self.scores: Any = scores
        self.members = members

    def position(self, entry: AnyEntry) -> int:
        scores, score = self.scores, entry[0]
        low: int = _left(scores, score)
        if low == self.count or scores[low] != score:
            return low
        high: int = low + 1
        if high < self.count and scores[high] == score:
            high = _right(scores, score, high)
        return self.members.position(entry[1], low, high)

    def at(self, index: int) -> AnyEntry:
        return self.scores[index], self.members.get(index)

    def between(self, start: int, stop: int) -> list[Any]:
        return [*_zip(self.scores[start:stop], self.members.between(start, stop))]

    def insert(self, index: int, entry: AnyEntry) -> None:
        self.scores.insert(index, entry[0])
        self.members.insert(index, entry[1])
        self.count += 1

    def delete(self, start: int, stop: int) -> None:
        del self.scores[start:stop]
        self.members.delete(start, stop)
        self.count -= stop - start

    def keys(self) -> list[bytes]:
        return self.members.between(0, self.count)

    def remove_marked(self, marks: bytes) -> None:
        self.scores = unmarked_doubles(self.scores, marks)
        self.members.remove_marked(marks)
        self.count = len(self.members)

    def copy(self) -> ColumnChunk:
        return ColumnChunk(self.scores[:], self.members.copy())

    def packed(self, start: int, stop: int) -> ColumnChunk:
        members = Strings(self.members.between(start, stop), REPEATED_BYTES_MAX)
        return ColumnChunk(self.scores[start:stop], members)

    def allocations(self) -> list[Sized]:
        """Return the parts to free incrementally."""
        return [self.members]

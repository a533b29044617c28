"""The order of a sorted set: a `SortedList`, made of short lists, so that no step takes long.

An entry is a tuple (score, member); they compare as Redis orders them, and no two are equal.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sized
from typing import Any

from sortedcontainers import SortedList

from rafter_kv.values.untracked import untracked


class EntryOrder:
    """Entries at the positions 0 to len - 1."""

    __slots__ = ("_entries", "_shared")

    def __init__(self, entries: Iterable[Any] = ()) -> None:
        self._entries: Any = SortedList(entries)
        # The ids of lists that forks share. An id that is used again costs a needless copy.
        self._shared: set[int] = set()

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[Any]:
        yield from self._entries

    def add(self, entry: Any) -> None:  # noqa: ANN401 - to mypyc a tuple with types is no object
        """Put in an entry that is not there."""
        self.unshare(entry)
        self._entries.add(entry)

    def remove(self, entry: Any) -> None:  # noqa: ANN401 - as above
        """Take out an entry that is there."""
        self.unshare(entry)
        self._entries.remove(entry)

    def position(self, entry: Any) -> int:  # noqa: ANN401 - as above
        """Return how many entries are below one that may be there or not."""
        position: int = self._entries.bisect_left(entry)
        return position

    def at(self, position: int) -> Any:  # noqa: ANN401 - as above
        """Return the entry at a position."""
        return self._entries[position]

    def between(self, start: int, stop: int) -> list[Any]:
        """Return the entries from position `start` to before `stop`, as far as there are any."""
        return list(self._entries.islice(max(start, 0), max(stop, 0)))

    def cut(self, start: int, stop: int) -> list[Any]:
        """Remove the same entries, and return them.

        Removes whole runs, and not one entry after the other as a `SortedList` does.
        """
        found = self.between(start, stop)
        if found:
            at, begin = self._entries._pos(max(start, 0))
            left = len(found)
            while left:
                length = len(self._entries._lists[at])
                count = min(left, length - begin)
                self._cut_run(at, begin, count)
                if count < length:
                    at += 1
                begin, left = 0, left - count
        return found

    def _cut_run(self, at: int, begin: int, count: int) -> None:
        """Remove entries of one list, or the whole list."""
        entries = self._entries
        lists, index = entries._lists, entries._index
        entries._len -= count
        if count == len(lists[at]):
            self._shared.discard(id(lists[at]))
            del lists[at], entries._maxes[at]
            index.clear()
            return
        self._own(at)
        del lists[at][begin : begin + count]
        entries._maxes[at] = lists[at][-1]
        # The index is a tree of the lengths, laid out as a heap. To build it anew reads all lists.
        node: int = entries._offset + at if index else -1
        while node >= 0:
            index[node] -= count
            node = (node - 1) // 2

    def append_sorted(self, part: list[Any]) -> None:
        """Take over a short list of entries: in order, not empty, and behind all that are there."""
        entries = self._entries
        lists = entries._lists
        # A SortedList would join a short list at the first removal, and lose its index each time.
        if lists and 4 * len(lists[-1]) < 3 * entries._load:
            self._own(len(lists) - 1)
            lists[-1] += part
            entries._maxes[-1] = part[-1]
        else:
            lists.append(part)
            entries._maxes.append(part[-1])
        entries._len += len(part)
        entries._index.clear()

    def fork(self) -> EntryOrder:
        """Return an order with the same entries, to be changed instead of this one."""
        other = EntryOrder()
        entries = other._entries
        entries._lists = self._entries._lists.copy()
        entries._maxes = self._entries._maxes.copy()
        entries._len = len(self._entries)
        other._shared = set(map(id, entries._lists))
        return other

    @property
    def is_shared(self) -> bool:
        """Whether forks may share some of its lists."""
        return bool(self._shared)

    def unshare(self, entry: Any) -> bool:  # noqa: ANN401 - as above
        """Copy the shared lists that change when an entry comes or goes; tell if there were any.

        These are its own list and the one before, which takes in a list that has become short.
        """
        shared = self._shared
        if not shared:
            return False
        lists, count = self._entries._lists, len(shared)
        last = min(bisect_left(self._entries._maxes, entry), len(lists) - 1)
        for at in range(max(last - 1, 0), last + 1):
            self._own(at)
        return len(shared) < count

    def _own(self, at: int) -> None:
        """Copy a list if forks share it."""
        lists = self._entries._lists
        if id(lists[at]) in self._shared:
            self._shared.remove(id(lists[at]))
            lists[at] = untracked(lists[at].copy())

    def pieces(self) -> list[Sized]:
        """Return the lists that it is made of, so that they can be freed one by one."""
        # A SortedList has no public name for them.
        return [*self._entries._lists]

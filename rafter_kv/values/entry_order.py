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

        Moves whole lists, and not one entry after the other as a `SortedList` does.
        """
        found = self.between(start, stop)
        if found:
            entries = self._entries
            start = max(start, 0)
            first, begin = entries._pos(start)
            last, end = entries._pos(start + len(found) - 1)
            lists = entries._lists
            left = lists[first][:begin] + lists[last][end + 1 :]
            lists[first : last + 1] = [left] if left else []
            entries._maxes[first : last + 1] = left[-1:]
            entries._len -= len(found)
            entries._index.clear()
        return found

    def append_sorted(self, parts: list[list[Any]]) -> None:
        """Take lists of entries that are in order, not empty, and behind all that are there."""
        entries = self._entries
        entries._lists += parts
        entries._maxes += [part[-1] for part in parts]
        entries._len += sum(map(len, parts))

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
            if id(lists[at]) in shared:
                shared.remove(id(lists[at]))
                lists[at] = untracked(lists[at].copy())
        return len(shared) < count

    def pieces(self) -> list[Sized]:
        """Return the lists that it is made of, so that they can be freed one by one."""
        # A SortedList has no public name for them.
        return [*self._entries._lists]

"""A sorted set for the states of the ready types. Snapshots have it as a list."""

from __future__ import annotations

import sys
from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Iterable, Iterator, MutableSet
from itertools import chain, islice
from typing import Any, Final, Self, TypeVar

T = TypeVar("T", bound=Any)

CHUNK_ITEMS_MAX: Final = 1024


class Ordered(MutableSet[T]):
    """Items in ascending order. They lie in chunks, so a change moves only those of one chunk.

    The items of chunk `n` are below `_bounds[n]`, and those of the next are not. Only the sole
    chunk may be empty. The division is no part of the state, and differs between replicas.
    """

    __slots__ = ("_bounds", "_chunks", "_items_max")

    def __init__(self, ascending: Iterable[T] = ()) -> None:
        self._chunks: list[list[T]] = [[]]
        self._bounds: list[T] = []
        self._items_max = CHUNK_ITEMS_MAX
        self.extend(ascending)

    @classmethod
    def around(cls, items: list[T]) -> Self:
        """Return a view that changes a short sorted list in place."""
        view = cls()
        view._chunks, view._items_max = [items], sys.maxsize
        return view

    def __len__(self) -> int:
        return sum(map(len, self._chunks))

    def __bool__(self) -> bool:
        return bool(self._chunks[0])

    def __iter__(self) -> Iterator[T]:
        return chain.from_iterable(self._chunks)

    def __contains__(self, item: Any) -> bool:
        return [*islice(self.starting_at(item), 1)] == [item]

    def __repr__(self) -> str:
        return f"Ordered({[*self]!r})"

    def copy(self) -> Self:
        """Return a set that later changes of this one do not affect."""
        other = type(self)()
        other._chunks, other._bounds = [*map(list.copy, self._chunks)], self._bounds.copy()
        return other

    def first(self) -> T:
        """Return the least item. Raises IndexError."""
        return self._chunks[0][0]

    def starting_at(self, least: T) -> Iterator[T]:
        """Iterate over the items that are not below one. The set must not change meanwhile."""
        chunks, at = self._chunks, bisect_right(self._bounds, least)
        later = map(chunks.__getitem__, range(at + 1, len(chunks)))
        return chain(chunks[at][bisect_left(chunks[at], least) :], chain.from_iterable(later))

    def between(self, least: T, greatest: Any, key: Callable[[T], Any]) -> list[T]:
        """Return the items from one on that `count_up_to` counts."""
        first, last = (
            bisect_right(self._bounds, least),
            bisect_right(self._bounds, greatest, key=key),
        )
        items: list[T] = []
        for chunk in self._chunks[first : last + 1]:
            items += chunk[bisect_left(chunk, least) : bisect_right(chunk, greatest, key=key)]
        return items

    def count_up_to(self, greatest: Any, key: Callable[[T], Any]) -> int:
        """Count the items whose keys, which must ascend with them, are not above one."""
        at = bisect_right(self._bounds, greatest, key=key)
        return sum(map(len, self._chunks[:at])) + bisect_right(self._chunks[at], greatest, key=key)

    def add(self, value: T) -> None:
        """Add an item that the set does not have."""
        at = bisect_right(self._bounds, value)
        chunk = self._chunks[at]
        insort(chunk, value)
        if len(chunk) > self._items_max:
            half = len(chunk) // 2
            self._chunks[at : at + 1] = chunk[:half], chunk[half:]
            self._bounds.insert(at, chunk[half])

    def extend(self, ascending: Iterable[T]) -> None:
        """Add items that are above all present ones."""
        items = iter(ascending)
        while chunk := [*islice(items, CHUNK_ITEMS_MAX // 2)]:
            if self:
                self._bounds.append(chunk[0])
                self._chunks.append(chunk)
            else:
                self._chunks[0] += chunk

    def discard(self, value: T) -> None:
        """Remove an item, if it is there."""
        at = bisect_right(self._bounds, value)
        chunk = self._chunks[at]
        position = bisect_left(chunk, value)
        if position < len(chunk) and chunk[position] == value:
            del chunk[position]
            self._drop_if_empty(at)

    def take_up_to(self, greatest: Any, key: Callable[[T], Any], count_max: int) -> list[T]:
        """Remove and return the first of the items that `count_up_to` counts."""
        taken: list[T] = []
        while len(taken) < count_max and self and key(self.first()) <= greatest:
            chunk = self._chunks[0]
            count = min(bisect_right(chunk, greatest, key=key), count_max - len(taken))
            taken += chunk[:count]
            del chunk[:count]
            self._drop_if_empty(0)
        return taken

    def _drop_if_empty(self, at: int) -> None:
        if self._bounds and not self._chunks[at]:
            del self._chunks[at], self._bounds[max(at - 1, 0)]

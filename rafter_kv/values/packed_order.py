"""The order of a packed sorted set, whose array is in insertion order.

A command on a few members does not sort them all. Use it for one command.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from typing import Any, Final

from rafter_kv.values.entry_order import Order
from rafter_kv.values.packed_array import decode, encode

_NEGATIVE_ZERO: Final = encode(-0.0)


class PackedOrder(Order):
    """Reads `[head, member, score, …]`, which it decodes on first use."""

    __slots__ = ("_count", "_data", "_items", "_scores")

    def __init__(self, data: bytes, count: int) -> None:
        self._data = data
        self._count = count
        self._items: list[Any] | None = None
        self._scores: list[Any] | None = None  # sorted

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Any]:
        return iter(self.between(0, self._count))

    def _decoded(self) -> list[Any]:
        items = self._items
        if items is None:
            decoded: list[Any] = decode(self._data)
            items = self._items = decoded
        return items

    def position(self, entry: Any) -> int:  # noqa: ANN401
        items, below = self._decoded(), 0
        score = float(entry[0])
        member: bytes = entry[1]
        for at in range(1, len(items), 2):
            other: float = items[at + 1]
            if other < score or (other == score and items[at] < member):
                below += 1
        return below

    def at(self, position: int) -> Any:  # noqa: ANN401
        position %= self._count
        return self.between(position, position + 1)[0]

    def _extreme(self, is_last: bool) -> Any:  # noqa: ANN401
        items, best = self._decoded(), 1
        score: float = items[2]
        for at in range(3, len(items), 2):
            other: float = items[at + 1]
            if (items[at] > items[best] if other == score else other > score) == is_last:
                best, score = at, other
        return items[best + 1], items[best]

    def between(self, start: int, stop: int) -> list[Any]:
        stop = min(stop, self._count)
        if start >= stop:
            return []
        if stop == 1 or start == self._count - 1:
            return [self._extreme(stop > 1)]
        items, scores = self._decoded(), self._scores
        if scores is None:
            scores = self._scores = sorted(items[2::2])
        low: float = scores[start]
        high: float = scores[stop - 1]
        chosen: list[int] = []
        for at in range(1, len(items), 2):
            score: float = items[at + 1]
            if low <= score <= high:
                chosen.append(at)
        skipped = bisect_left(scores, low)
        if low == high and (low != 0.0 or _NEGATIVE_ZERO not in self._data):
            members = sorted([items[at] for at in chosen])  # much faster than equal tuples
            return [(low, member) for member in members[start - skipped : stop - skipped]]
        entries: list[Any] = [(items[at + 1], items[at]) for at in chosen]
        entries.sort()
        return entries[start - skipped : stop - skipped]

"""The order of a sorted set that is one array `[head, member, score, …]`, in insertion order."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from typing import Any, Final

from mypy_extensions import i64

from rafter_kv.data.values.entry_order import Order
from rafter_kv.data.values.order_chunks import AnyEntry
from rafter_kv.data.values.packed_array import end_of, first_offset, score_at, string_at

_LANES: Final = 1024
_ONES: Final = int.from_bytes(b"\0\1" * _LANES, "big")


def _entry_at(data: bytes, at: i64) -> AnyEntry:
    return score_at(data, end_of(data, at)), string_at(data, at)


class PackedOrder(Order):
    """Walks over the array. A command on a few members does not sort them all.

    It remembers its last two searches, which usually are for the bounds of a range. If `between`
    then asks for that range, one walk finds the entries by comparing them with the bounds.
    """

    __slots__ = ("_count", "_data", "_high", "_low", "_start", "_stop")

    def __init__(self, data: bytes, count: int) -> None:
        self._data = data
        self._count = count
        # The entries that were searched for, and their positions.
        self._low: AnyEntry = None
        self._high: AnyEntry = None
        self._start = self._stop = -1

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Any]:
        return iter(self.between(0, self._count))

    def position(self, entry: AnyEntry) -> int:
        data, below = self._data, 0
        score = float(entry[0])
        member: bytes = entry[1]
        at: i64 = first_offset(data) + 1
        while at < len(data):
            after = end_of(data, at)
            other = score_at(data, after)
            if other < score or (other == score and string_at(data, at) < member):
                below += 1
            at = end_of(data, after)
        self._low, self._start = self._high, self._stop
        self._high, self._stop = entry, below
        return below

    def at(self, position: int) -> AnyEntry:
        position %= self._count
        return self.between(position, position + 1)[0]

    def end_score(self, is_last: bool) -> float:
        data = self._data
        at = end_of(data, first_offset(data) + 1)
        best = score_at(data, at)
        at = end_of(data, at)
        while at < len(data):
            at = end_of(data, at)
            score = score_at(data, at)
            if score > best if is_last else score < best:
                best = score
            at = end_of(data, at)
        return best

    def _scores(self) -> list[Any]:
        data = self._data
        scores: list[Any] = []
        at: i64 = first_offset(data) + 1
        while at < len(data):
            at = end_of(data, at)
            scores.append(score_at(data, at))
            at = end_of(data, at)
        return scores

    def _offsets_within(self, low: float, high: float) -> list[int]:
        data = self._data
        offsets: list[int] = []
        at: i64 = first_offset(data) + 1
        while at < len(data):
            after = end_of(data, at)
            if low <= score_at(data, after) <= high:
                offsets.append(at)
            at = end_of(data, after)
        return offsets

    def _extreme(self, is_last: bool) -> AnyEntry:
        data, score = self._data, self.end_score(is_last)
        offsets = self._offsets_within(score, score)
        members = [string_at(data, at) for at in offsets]
        return _entry_at(data, offsets[members.index(max(members) if is_last else min(members))])

    def _between_bounds(self) -> list[Any]:
        data, low, high = self._data, float(self._low[0]), float(self._high[0])
        first: bytes = self._low[1]
        end: bytes = self._high[1]
        entries: list[Any] = []
        at: i64 = first_offset(data) + 1
        while at < len(data):
            after = end_of(data, at)
            score = score_at(data, after)
            if low <= score <= high:
                member = string_at(data, at)
                if (score > low or member >= first) and (score < high or member < end):
                    entries.append((score, member))
            at = end_of(data, after)
        entries.sort()
        return entries

    def between(self, start: int, stop: int) -> list[Any]:
        data, stop = self._data, min(stop, self._count)
        if start >= stop:
            return []
        if start == self._start and stop == self._stop:
            return self._between_bounds()
        if stop == 1 or start == self._count - 1:
            return [self._extreme(stop > 1)]
        scores = self._scores()
        scores.sort()
        low: float = scores[start]
        high: float = scores[stop - 1]
        offsets, skipped = self._offsets_within(low, high), bisect_left(scores, low)
        if low == high:  # strings sort much faster than tuples that begin alike
            by_member = {string_at(data, at): at for at in offsets}
            members = sorted(by_member)[start - skipped : stop - skipped]
            return [_entry_at(data, by_member[member]) for member in members]
        entries = [_entry_at(data, at) for at in offsets]
        entries.sort()
        return entries[start - skipped : stop - skipped]


class IndexedOrder(Order):
    """An array of less than 32 KiB, with the offsets of its members in their order. Immutable.

    An offset takes two bytes, and counts from the first member.
    """

    __slots__ = ("_begin", "data", "offsets")

    def __init__(self, data: bytes, offsets: bytes) -> None:
        self.data = data
        self.offsets = offsets
        self._begin = first_offset(data) + 1

    def __len__(self) -> int:
        return len(self.offsets) >> 1

    def __iter__(self) -> Iterator[Any]:
        return iter(self.between(0, len(self)))

    def _offset(self, position: int) -> int:
        return self._begin + ((self.offsets[2 * position] << 8) | self.offsets[2 * position + 1])

    def position(self, entry: AnyEntry) -> int:
        return self._position(float(entry[0]), entry[1])

    def _position(self, score: float, member: bytes) -> int:
        data, low, high = self.data, 0, len(self)
        while low < high:
            middle = (low + high) >> 1
            at = self._offset(middle)
            other = score_at(data, end_of(data, at))
            if other < score or (other == score and string_at(data, at) < member):
                low = middle + 1
            else:
                high = middle
        return low

    def at(self, position: int) -> AnyEntry:
        return _entry_at(self.data, self._offset(position % len(self)))

    def between(self, start: int, stop: int) -> list[Any]:
        return [_entry_at(self.data, self._offset(at)) for at in range(start, min(stop, len(self)))]

    def changed(
        self, data: bytes, member: bytes, old: float | None, new: float | None
    ) -> IndexedOrder:
        """Return the order of `data`, in which one member has another score, or None."""
        offsets, offset = self.offsets, len(self.data) - self._begin
        to = 0 if new is None else 2 * self._position(new, member)
        if old is not None:
            source = self._position(old, member)
            growth = len(data) - first_offset(data) - 1 - offset
            offset = self._offset(source) - self._begin
            offsets = offsets[: 2 * source] + offsets[2 * source + 2 :]
            to -= 2 if to > 2 * source else 0
            if growth:
                offsets = _moved(offsets, offset, growth)
        if new is not None:
            offsets = b"%b%b%b" % (offsets[:to], offset.to_bytes(2, "big"), offsets[to:])
        return IndexedOrder(data, offsets)


def _moved(offsets: bytes, border: int, growth: int) -> bytes:
    """Add `growth` to the offsets from `border` on, all at once as the digits of one integer."""
    ones = _ONES >> (16 * _LANES - 8 * len(offsets))
    number = int.from_bytes(offsets, "big")
    is_moved = ((number + ones * (0x8000 - border)) >> 15) & ones
    return (number + is_moved * growth).to_bytes(len(offsets), "big")


def indexed(data: bytes) -> IndexedOrder:
    """Sort an array of at most 1,024 members."""
    entries: list[Any] = []
    at = begin = first_offset(data) + 1
    while at < len(data):
        after: int = end_of(data, at)
        entries.append(
            (score_at(data, after), string_at(data, at), (at - begin).to_bytes(2, "big"))
        )
        at = end_of(data, after)
    entries.sort()
    return IndexedOrder(data, b"".join([entry[2] for entry in entries]))

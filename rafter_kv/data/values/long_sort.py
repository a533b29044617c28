"""Sorts very many items incrementally."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable
from heapq import heappop, heappush
from itertools import chain
from math import inf
from operator import itemgetter
from typing import Any, Final

from librt.vecs import vec
from mypy_extensions import i64

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.results import PAGE_VALUES

SORTED_AT_ONCE_MAX: Final = 512
_SCORED_AT_ONCE_MAX: Final = 2048
"""The same for items that begin with a float, which mostly decides their order: a millisecond."""
_FEW: Final = 16
INDEXED_MAX: Final = 1 << 17
"""The keys that `stable_order` takes. Copying or freeing so many takes a few milliseconds."""
_RUN_KEYS: Final = 4096
"""Sorting this many floats or short strings takes a millisecond or two."""
_KEYS_PER_SAMPLE: Final = 128
_BORDERS_MAX: Final = 64
_SAMPLES_PER_BORDER: Final = 16
_FIRST: Final = itemgetter(0)


class Selection:
    """Sorts at least the first `count` of the added items. Equal items are interchangeable.

    If `count` is small, items that cannot qualify are dropped on arrival.
    """

    __slots__ = ("_count", "_first", "_is_descending", "_parts", "compares_slowly")

    def __init__(self, count: int, is_descending: bool) -> None:
        self._count = count
        self._is_descending = is_descending
        self._first: list[Any] = []
        self._parts: list[list[Any]] = []
        self.compares_slowly = False
        """Set it before adding items so large that a slice has time for only a few comparisons."""

    @property
    def last(self) -> Any:  # noqa: ANN401 - an item
        """The item that a further one must precede to qualify; None if any may."""
        return self._first[-1] if self._first and len(self._first) == self._count else None

    def add(self, items: list[Any]) -> None:
        """Add a few hundred items."""
        first, last = self._first, self.last
        if self.compares_slowly or self._count > SORTED_AT_ONCE_MAX:
            self._parts.append(items)
            return
        if last is not None:
            if self._is_descending:
                items = [item for item in items if item > last]
            else:
                items = [item for item in items if item < last]
        if items:
            self._first = sorted(first + items, reverse=self._is_descending)[: self._count]

    def ordered(self) -> Incremental[list[list[Any]]]:
        """Return the sorted items in short lists. Call it once."""
        parts = self._parts
        if not parts:
            return [self._first]
        parts.append(self._first)
        result = yield from (
            _heap_sort(parts) if self.compares_slowly else sort_incrementally(parts)
        )
        if self._is_descending:
            result.reverse()
            for items in result:
                items.reverse()
        return result


def stable_order(keys: list[Any], order: list[int]) -> Incremental[list[int]]:
    """Sort up to INDEXED_MAX indexes by their keys, which are floats or short strings.

    It needs no tuple for each, which would make it several times slower. Runs are sorted one by
    one. Pivots from all of them then divide each run, and the pieces between two pivots are merged.
    `order` is consumed.
    """
    key_of = keys.__getitem__
    if len(order) <= _RUN_KEYS:
        order.sort(key=key_of)
        yield len(order) // 4
        return order
    runs: list[list[int]] = []
    samples: list[Any] = []
    for first in range(0, len(order), _RUN_KEYS):
        runs.append(sorted(order[first : first + _RUN_KEYS], key=key_of))
        samples += [keys[at] for at in runs[-1][::_KEYS_PER_SAMPLE]]
        yield _RUN_KEYS // 4
    order.clear()
    samples.sort()
    step = _RUN_KEYS // _KEYS_PER_SAMPLE
    for pivot in [*samples[step::step], None]:
        piece = _take_until(runs, key_of, pivot, bisect_left)
        piece.sort(key=key_of)
        order += piece
        order += _take_until(runs, key_of, pivot, bisect_right)  # however many, they are in order
        yield len(piece) // 8
    return order


def _take_until(
    runs: list[list[int]], key_of: object, pivot: object, bisect: Callable[..., int]
) -> list[int]:
    """Remove and return what each run has before the place of a pivot; everything for None."""
    taken: list[int] = []
    for run in runs:
        end = len(run) if pivot is None else bisect(run, pivot, key=key_of)
        taken += run[:end]
        del run[:end]
    return taken


def first_indexes(keys: vec[float], count: int) -> Incremental[list[list[int]]]:
    """Return the indexes of the `count` lowest keys, in short lists. The sort is stable."""
    if len(keys) <= (INDEXED_MAX if count > SORTED_AT_ONCE_MAX else min(8 * count, _RUN_KEYS)):
        order = yield from stable_order(list(keys), list(range(len(keys))))
        return [order[at : min(at + PAGE_VALUES, count)] for at in range(0, count, PAGE_VALUES)]
    selection = Selection(count, False)
    begin, size = (
        0,
        min(2 * count + 1, PAGE_VALUES),
    )  # the sooner there is a limit, the fewer tuples
    while begin < len(keys):
        last = selection.last
        selection.add(_keyed(keys, begin, begin + size, inf if last is None else last[0]))
        yield size // 4
        begin, size = begin + size, min(4 * size, PAGE_VALUES)
    ordered = yield from selection.ordered()
    ordered.reverse()
    first: list[list[int]] = []
    while ordered:
        first.append([item[1] for item in ordered.pop()[:count]])
        count -= len(first[-1])
        yield PAGE_VALUES // 4
    return first


def _keyed(keys: vec[float], begin: i64, end: i64, limit: float) -> list[Any]:
    """Return key and index for those of a range that are not above a limit."""
    return [(keys[at], at) for at in range(begin, min(end, len(keys))) if keys[at] <= limit]


def _heap_sort(parts: list[list[Any]]) -> Incremental[list[list[Any]]]:
    """Sort with a yield for each item."""
    heap: list[Any] = []
    while parts:
        for item in parts.pop():
            heappush(heap, item)
            yield STEPS_PER_SLICE
    result: list[list[Any]] = [[]]
    while heap:
        if len(result[-1]) == PAGE_VALUES:
            result.append([])
        result[-1].append(heappop(heap))
        yield STEPS_PER_SLICE
    return result


def sort_at_once(items: list[Any]) -> None:
    """Sort a short list."""
    if len(items) > _FEW and _is_keyed(items[0]):
        items.sort(key=_FIRST)  # which compares much faster than a tuple; only ties are left
    items.sort()


def sort_incrementally(parts: list[list[Any]]) -> Incremental[list[list[Any]]]:
    """Sort the items of many short lists; return short lists again. Equal items keep their order.

    Empties `parts` as it proceeds, so that freeing them causes no pause.
    """
    count = sum(map(len, parts))
    is_scored = count > 0 and _is_scored(next(chain.from_iterable(parts)))
    at_once_max = _SCORED_AT_ONCE_MAX if is_scored else SORTED_AT_ONCE_MAX
    if count <= at_once_max:
        items = [*chain.from_iterable(parts)]
        sort_at_once(items)
        yield max(STEPS_PER_SLICE, count // 4)
        return [items[at : at + PAGE_VALUES] for at in range(0, count, PAGE_VALUES)]
    borders_max = _BORDERS_MAX * (2 if is_scored else 1)
    borders = yield from _borders(parts, count, min(borders_max, 2 * count // at_once_max))
    # Partitions: below the first pivot, equal to it, between it and the second, and so on.
    places: list[list[list[Any]]] = [[[]] for _ in range(2 * len(borders) + 1)]
    firsts = [border[0] for border in borders if _is_keyed(border)]
    parts.reverse()
    while parts:
        part = parts.pop()
        _distribute(part, borders, firsts, places)
        yield len(part)
    result: list[list[Any]] = []
    for at, place in enumerate(places):
        if at % 2:
            result += place
        else:
            result += yield from sort_incrementally(place)
    return result


def _is_keyed(item: object) -> bool:
    """Return whether an item is a tuple whose first part is a key, and not just a flag."""
    return isinstance(item, tuple) and isinstance(item[0], float | bytes)


def _is_scored(item: object) -> bool:
    """Return whether an item, and so every other, is a tuple that begins with a float."""
    return isinstance(item, tuple) and isinstance(item[0], float)


def _distribute(
    items: list[Any], borders: list[Any], firsts: list[Any], places: list[list[list[Any]]]
) -> None:
    """Append each item to its partition. `firsts` are the keys of the pivots, if any."""
    scores = vec[float](firsts if _is_scored(borders[0]) else [])
    for item in items:
        number = -1
        if len(scores):
            number = _place_by_score(scores, item[0])
        elif firsts:
            at = bisect_left(firsts, item[0])
            number = -1 if at < len(firsts) and firsts[at] == item[0] else 2 * at
        if number < 0:
            at = bisect_left(borders, item)
            number = 2 * at + 1 if at < len(borders) and borders[at] == item else 2 * at
        place = places[number]
        if len(place[-1]) >= PAGE_VALUES:
            place.append([])
        place[-1].append(item)


def _place_by_score(scores: vec[float], score: float) -> int:
    """Return the place of an item with a score; -1 if that is the score of a border."""
    low: i64 = 0
    high: i64 = len(scores)
    while low < high:
        middle = (low + high) >> 1
        if scores[middle] < score:
            low = middle + 1
        else:
            high = middle
    return -1 if low < len(scores) and scores[low] == score else 2 * low


def _borders(parts: list[list[Any]], count: int, wanted: int) -> Incremental[list[Any]]:
    """Return about `wanted` sorted, distinct pivots that divide the items into equal parts."""
    step = max(1, count // (_SAMPLES_PER_BORDER * wanted))
    samples: list[Any] = []
    passed = 0
    for part in parts:
        samples += part[-passed % step :: step]
        passed += len(part)
        yield 1
    sort_at_once(samples)
    yield len(samples) // 2
    borders: list[Any] = []
    for item in samples[_SAMPLES_PER_BORDER // 2 :: _SAMPLES_PER_BORDER]:
        if not borders or borders[-1] != item:
            borders.append(item)
    return borders

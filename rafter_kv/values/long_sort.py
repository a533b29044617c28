"""Sorting very many items in slices, between which other work goes on."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Generator
from itertools import chain
from typing import Any, Final

from rafter_core.slices import STEPS_PER_SLICE

SORTED_AT_ONCE_MAX: Final = 512
_BORDERS_MAX: Final = 64
_SAMPLES_PER_BORDER: Final = 16
_PART_ITEMS: Final = 512


def sort_in_slices(parts: list[list[Any]]) -> Generator[int, None, list[list[Any]]]:
    """Sort the items of many short lists; return short lists again. Equal items keep their order.

    Takes the items out of `parts`, so that none of these lists takes long to be freed.
    """
    count = sum(map(len, parts))
    if count <= SORTED_AT_ONCE_MAX:
        items = sorted(chain.from_iterable(parts))
        yield STEPS_PER_SLICE
        return [items] if items else []
    borders = yield from _borders(parts, count)
    # By place: what is below the first border, equal to it, between it and the second, and so on.
    places: list[list[list[Any]]] = [[[]] for _ in range(2 * len(borders) + 1)]
    parts.reverse()
    while parts:
        part = parts.pop()
        for item in part:
            at = bisect_left(borders, item)
            is_border = at < len(borders) and borders[at] == item
            place = places[2 * at + is_border]
            if len(place[-1]) >= _PART_ITEMS:
                place.append([])
            place[-1].append(item)
        yield len(part)
    result: list[list[Any]] = []
    for at, place in enumerate(places):
        if at % 2:
            result += place
        else:
            result += yield from sort_in_slices(place)
    return result


def _borders(parts: list[list[Any]], count: int) -> Generator[int, None, list[Any]]:
    """Return some different items, in order, that divide all into about equal numbers."""
    wanted = min(_BORDERS_MAX, 2 * count // SORTED_AT_ONCE_MAX)
    step = max(1, count // (_SAMPLES_PER_BORDER * wanted))
    samples: list[Any] = []
    passed = 0
    for part in parts:
        samples += part[-passed % step :: step]
        passed += len(part)
        yield 1
    samples.sort()
    yield len(samples) // 2
    borders: list[Any] = []
    for item in samples[_SAMPLES_PER_BORDER // 2 :: _SAMPLES_PER_BORDER]:
        if not borders or borders[-1] != item:
            borders.append(item)
    return borders

"""The smallest of some numbers, with equal ones in the order in which Redis returns them.

For COUNT, Redis uses the Bentley-McIlroy quicksort and skips the ranges past the count. That sort
is not stable, so every swap affects which members a client gets.
"""

from collections.abc import Generator
from typing import Final

from rafter_core.slices import STEPS_PER_SLICE

NUMBERS_MAX: Final = 8192
"""A range is copied in one slice, and the worst input takes quadratic time."""


def smallest(numbers: list[float], count: int) -> Generator[int, None, list[int]]:
    """Return the indexes of the `count` smallest of up to NUMBERS_MAX numbers, ascending."""
    order = [*range(len(numbers))]
    ranges = [(0, len(order))]
    while ranges:
        begin, end = ranges.pop()
        if begin >= count:
            continue
        part = order[begin:end]
        if len(part) < 7:
            part.sort(key=numbers.__getitem__)
        else:
            below, above = yield from _divide(numbers, part)
            ranges += [(begin, begin + below), (end - above, end)]
        order[begin:end] = part
        yield len(part)
    return order[:count]


def _divide(numbers: list[float], part: list[int]) -> Generator[int, None, tuple[int, int]]:
    """Arrange indexes around a pivot; return how many are below it, and how many above."""
    _swap(part, 0, _pivot([numbers[index] for index in part]))
    pivot, last = numbers[part[0]], len(part) - 1
    # Items equal to the pivot collect at both ends, and then move to the middle.
    front, low, high, back = 1, 1, last, last
    while low <= high:
        if (high - low + 1) % STEPS_PER_SLICE == 0:
            yield STEPS_PER_SLICE
        if numbers[part[low]] <= pivot:
            if numbers[part[low]] == pivot:
                _swap(part, front, low)
                front += 1
            low += 1
        elif numbers[part[high]] >= pivot:
            if numbers[part[high]] == pivot:
                _swap(part, high, back)
                back -= 1
            high -= 1
        else:
            _swap(part, low, high)
    below, above = low - front, back - high
    for begin, end, length in (0, low, min(front, below)), (low, last + 1, min(above, last - back)):
        for at in range(length):
            _swap(part, begin + at, end - length + at)
    return below, above


def _pivot(values: list[float]) -> int:
    """Return the position of the pivot: the middle, the median of three, or of three medians."""
    first, middle, last = 0, len(values) // 2, len(values) - 1
    if len(values) == 7:
        return middle
    if len(values) > 40:
        step = len(values) // 8
        first = _median(values, 0, step, 2 * step)
        middle = _median(values, middle - step, middle, middle + step)
        last = _median(values, last - 2 * step, last - step, last)
    return _median(values, first, middle, last)


def _median(values: list[float], first: int, middle: int, last: int) -> int:
    one, two, three = values[first], values[middle], values[last]
    if one < two < three or one >= two > three:
        return middle
    return last if (one < two) == (one < three) else first


def _swap(part: list[int], one: int, other: int) -> None:
    part[one], part[other] = part[other], part[one]

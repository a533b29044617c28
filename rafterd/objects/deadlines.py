"""The deadlines of the ready types: a sorted list of (time, key), which drives the timer."""

from __future__ import annotations

import bisect
from typing import Annotated, Any, Final, TypeAlias, TypeVar

from msgspec import Meta

from rafterd.objects.log_time import now, wake_at

K = TypeVar("K", str, int, tuple[str, bytes])

Seconds: TypeAlias = Annotated[float, Meta(gt=0, le=1_000_000_000)]
Name: TypeAlias = Annotated[str, Meta(max_length=4096)]

DUE_MAX: Final = 500
"""How many deadlines one run of a timer handles. Commands ignore the rest until a later run."""


def add(deadlines: list[tuple[float, K]], seconds: float, key: K) -> None:
    """Add a deadline, and have the timer run by then."""
    bisect.insort(deadlines, (seconds, key))
    wake_at(seconds)


def discard(ordered: list[Any], item: Any) -> None:
    """Remove an item from a sorted list, if it is there."""
    at = bisect.bisect_left(ordered, item)
    if at < len(ordered) and ordered[at] == item:
        del ordered[at]


def count_due(deadlines: list[tuple[float, K]]) -> int:
    """Count the deadlines that have passed."""
    return bisect.bisect_right(deadlines, now(), key=lambda each: each[0])


def take_due(deadlines: list[tuple[float, K]], count_max: int = DUE_MAX) -> list[K]:
    """Remove deadlines that have passed, and return their keys. The timer runs for the next."""
    count = min(count_due(deadlines), count_max)
    keys = [key for _, key in deadlines[:count]]
    del deadlines[:count]
    if deadlines:
        wake_at(deadlines[0][0])
    return keys

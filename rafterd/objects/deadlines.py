"""The deadlines of the ready types: a sorted set of (time, key), which drives the timer."""

from __future__ import annotations

from operator import itemgetter
from typing import Annotated, Final, TypeAlias, TypeVar

from msgspec import Meta

from rafterd.objects.log_time import now, wake_at
from rafterd.objects.ordered import Ordered

K = TypeVar("K", str, int, tuple[str, bytes])

Seconds: TypeAlias = Annotated[float, Meta(gt=0, le=1_000_000_000)]
Name: TypeAlias = Annotated[str, Meta(max_length=4096)]

DUE_MAX: Final = 500
"""How many deadlines one run of a timer handles. Commands ignore the rest until a later run."""
_time_of: Final = itemgetter(0)


def add(deadlines: Ordered[tuple[float, K]], seconds: float, key: K) -> None:
    """Add a deadline, and have the timer run by then."""
    deadlines.add((seconds, key))
    wake_at(seconds)


def count_due(deadlines: Ordered[tuple[float, K]]) -> int:
    """Count the deadlines that have passed."""
    return deadlines.count_up_to(now(), _time_of)


def take_due(deadlines: Ordered[tuple[float, K]], count_max: int = DUE_MAX) -> list[K]:
    """Remove deadlines that have passed, and return their keys. The timer runs for the next."""
    keys = [key for _, key in deadlines.take_up_to(now(), _time_of, count_max)]
    if deadlines:
        wake_at(deadlines.first()[0])
    return keys

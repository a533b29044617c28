"""The time within the methods of a replicated class."""

from __future__ import annotations

import math
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Final

_STEP_SECONDS: Final = 0.001


@dataclass(slots=True)
class Clock:
    """The replicated time of one object, and when its timer is due."""

    now: float = 0.0
    alarm: float = math.inf
    is_read_only: bool = False
    signals: set[bytes] = field(default_factory=set)


CLOCK: Final[ContextVar[Clock]] = ContextVar("clock")
"""Set while a machine runs the application's methods."""


def _clock() -> Clock:
    try:
        return CLOCK.get()
    except LookupError:
        raise RuntimeError(
            "the log's time exists only within a command, query or timer that a group runs"
        ) from None


def now() -> float:
    """Return the time of the current command, or in a query that of the last one.

    It is in seconds since the epoch, equal on all replicas, and never decreases.
    """
    return (CLOCK.get(None) or _clock()).now


def wake_at(seconds: float) -> None:
    """Have the `@timer` method run once `now()` has reached a time, and has advanced.

    Only the earliest request is kept, so the timer must ask again for what is left.
    """
    clock = _clock()
    if clock.is_read_only:
        raise RuntimeError("a query cannot call wake_at: use a command")
    clock.alarm = min(clock.alarm, max(float(seconds), clock.now + _STEP_SECONDS))


def signal(topic: bytes) -> None:
    """Wake the local callers that wait for a `signalled` query with this first argument."""
    _clock().signals.add(topic)

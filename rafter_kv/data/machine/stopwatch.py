"""Measures the execution times of commands. Nothing that is replicated depends on them.

Times are in *ticks* of 0.1 µs. Those of short commands are then small integers, which need no
allocation, and one byte in a reply.
"""

from collections.abc import Callable
from typing import Any, Final

from rafter_core.slices import Incremental, Slices

TICKS_PER_MICROSECOND: Final = 10


def ticks_of(seconds: float) -> int:
    """Convert a duration to ticks."""
    return int(seconds * 1e7 + 0.5) if seconds > 0.0 else 0


class Stopwatch:
    """Appends the time of each command of a batch to `times`. It runs from its creation.

    Reading the clock would slow down GET and SET, so consecutive ones share their time evenly.
    Other commands use the reading that `Slices.is_late` takes after each of them anyway.
    """

    __slots__ = ("_since_seconds", "_slices", "_times")

    def __init__(self, slices: Slices, times: list[int]) -> None:
        self._slices = slices
        self._since_seconds = slices.now_seconds()
        self._times = times

    def catch_up(self, count: int) -> None:
        """Time the commands that have ended since the last call, so that `count` have a time."""
        missing = count - len(self._times)
        if missing > 0:
            now_seconds = self._slices.now_seconds()
            ticks = ticks_of((now_seconds - self._since_seconds) / missing)
            self._since_seconds = now_seconds
            if missing == 1:
                self._times.append(ticks)
            else:
                self._times.extend([ticks] * missing)

    def lap(self) -> bool:
        """Time one command that has just ended, and return `Slices.is_late`."""
        slices = self._slices
        is_late = slices.is_late()
        self._times.append(ticks_of(slices.checked_seconds - self._since_seconds))
        self._since_seconds = slices.checked_seconds
        return is_late


def timed(
    work: Incremental[Any], now_seconds: Callable[[], float], times: list[int], at: int
) -> Incremental[Any]:
    """Run incremental work, and add its time without the pauses to `times[at]`."""
    try:
        while True:
            began_seconds = now_seconds()
            try:
                cost = next(work)
            except StopIteration as end:
                times[at] += ticks_of(now_seconds() - began_seconds)
                return end.value
            times[at] += ticks_of(now_seconds() - began_seconds)
            yield cost
    finally:
        work.close()

"""Judges a split by what clients measured before and after it. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Final

from rafterd.split_policy.moves import Move
from rafterd.split_policy.reports import Figures
from rafterd.split_policy.trends import SPLIT_ROUNDS

RATE_MIN: Final = 20.0
"""Commands with fewer calls per second are not compared."""
WORSE: Final = 1.15
"""The factor by which a figure must change to count."""
_MUCH_WORSE: Final = 2.0
_ROUNDS_MIN: Final = 2


class Measurement:
    """One round: each command's calls and waiting time per second."""

    def __init__(self, figures: Figures) -> None:
        self.rates: dict[str, float] = defaultdict(float)
        self.waits: dict[str, float] = defaultdict(float)
        for report in figures.reports.values():
            for name, rate, wait in report.times:
                self.rates[name] += rate
                self.waits[name] += wait


class Trial:
    """A split under observation."""

    def __init__(self, move: Move, before: Sequence[Measurement]) -> None:
        self.move = move
        self._before = before
        self._after: list[Measurement] = []

    def judge(self, measurement: Measurement) -> str | None:
        """Take a round after the split. Return the harm, "" if there is none, or None if unsure."""
        self._after.append(measurement)
        if len(self._after) < _ROUNDS_MIN:
            return None
        if len(self._after) < SPLIT_ROUNDS:
            return None if self._harm(self._after, 1.03) else ""
        # The first rounds include the cleanup after the migration.
        return self._harm(self._after[_ROUNDS_MIN:], WORSE)

    def _harm(self, after: Sequence[Measurement], factor: float) -> str:
        for name in sorted(self._before[-1].rates):
            (rate, wait), (new_rate, new_wait) = _times(self._before, name), _times(after, name)
            # Fewer calls alone may be less demand, and more latency alone may be more demand.
            is_slowed = new_rate * factor < rate and new_wait > wait * factor
            is_delayed = new_rate < rate * WORSE and new_wait > wait * _MUCH_WORSE
            if rate >= RATE_MIN and (is_slowed or is_delayed):
                return (
                    f"{name} went from {rate:,.0f} calls a second at {wait * 1000:.1f} ms "
                    f"to {new_rate:,.0f} at {new_wait * 1000:.1f} ms"
                )
        return ""


def _times(rounds: Sequence[Measurement], name: str) -> tuple[float, float]:
    """Return the calls per second of a command, and the seconds per call."""
    calls = sum(each.rates.get(name, 0) for each in rounds)
    wait = sum(each.waits.get(name, 0) for each in rounds)
    return calls / len(rounds), wait / calls if calls else 0.0

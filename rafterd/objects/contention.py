"""Paces the transactions of one client that compete for a key.

A backoff that grows would favor new transactions, and above all the next one of the last winner.
So the pause before a retry does not grow, and a winner pauses too.
"""

from __future__ import annotations

import os
import time
from collections.abc import Container
from typing import Final

LOSER_RUNS: Final = 4
WINNER_RUNS: Final = 8
"""The longest pauses, in durations of the last run or commit, which grow with the load."""
PAUSE_SECONDS_MAX: Final = 1.0
CONTENDED_SECONDS: Final = 1.0


def _up_to(seconds: float) -> float:
    # Not `random`, which the application may have seeded alike in all its processes.
    return min(seconds, PAUSE_SECONDS_MAX) * os.urandom(1)[0] / 255


class Contention:
    """Knows the key or prefix of the last conflict. A race of threads costs only a pause."""

    def __init__(self) -> None:
        self._key: str | None = None
        self._contended_until = self._resting_until = 0.0

    def lost(self, key: str | None, run_seconds: float) -> float:
        """Record a conflict, and return the seconds until the next run."""
        pause = _up_to(LOSER_RUNS * run_seconds)
        self._key, self._contended_until = key, time.monotonic() + pause + CONTENDED_SECONDS
        return pause

    def won(self, keys: Container[object], commit_seconds: float) -> None:
        """Record the commit of a transaction that has read some keys."""
        if (now := time.monotonic()) < self._contended_until and self._key in keys:
            self._resting_until = now + _up_to(WINNER_RUNS * commit_seconds)

    def rest_seconds(self, keys: Container[object]) -> float:
        """Return how long a new transaction waits before it reads some keys."""
        return max(0.0, self._resting_until - time.monotonic()) if self._key in keys else 0.0

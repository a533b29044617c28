"""Limits the time that the commands and messages of all clients take in one loop iteration."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final

from rafter_core.slices import Slices

CLIENTS_TURN_SECONDS: Final = 0.01
"""An iteration may hold the end of one turn and all of the next."""
_STANDING_SECONDS: Final = 0.2


class Turns:
    """Work that finds the turn over waits for a later iteration, first come, first served."""

    __slots__ = (
        "_action_seconds",
        "_clock",
        "_end_seconds",
        "_has_iterated",
        "_slices",
        "_waiting",
        "due_seconds",
        "now_seconds",
        "on_overdue",
        "standing_seconds",
    )

    def __init__(self, slices: Slices) -> None:
        """Use the clock and the event loop of `slices`."""
        self._slices = slices
        self._clock = slices.now_seconds
        self.now_seconds = 0.0
        """The time that `is_over` has last read."""
        self.standing_seconds = 0.0
        """The expected wait for a turn, or 0 if that is short."""
        self.due_seconds = float("inf")
        """From this time on, all work waits until `on_overdue` has postponed it."""
        self.on_overdue: Callable[[], None] | None = None
        self._action_seconds = 0.0  # between two actions, while others wait
        self._end_seconds = 0.0
        self._has_iterated = True  # since the turn began
        self._waiting: deque[Callable[[], None]] = deque()

    @property
    def waiting_count(self) -> int:
        """How many actions wait for a later turn."""
        return len(self._waiting)

    def is_over(self) -> bool:
        """Return whether further work has to `wait`."""
        self.now_seconds = self._clock()
        if self.now_seconds <= self._end_seconds:
            return False
        if not self._has_iterated or self.now_seconds > self.due_seconds:
            return True
        self._begin()
        return False

    def wait(self, action: Callable[[], None]) -> None:
        """Call `action` in a later turn."""
        self._waiting.append(action)
        self._estimate()
        if self._has_iterated:
            self._begin()

    def catch_up(self) -> None:
        """Call `on_overdue` if `due_seconds` has passed."""
        if self.on_overdue is not None and self._clock() > self.due_seconds:
            self.on_overdue()

    def _begin(self) -> None:
        self._end_seconds = min(self._clock() + CLIENTS_TURN_SECONDS, self.due_seconds)
        self._has_iterated = False
        self._slices.call_soon(self._iterated)

    def _iterated(self) -> None:
        self._has_iterated = True
        waiting, count, last_end_seconds = self._waiting, 0, self._end_seconds
        if waiting:
            self.catch_up()
            self._begin()
        while waiting and not self.is_over():
            waiting.popleft()()
            count += 1
        if waiting and count:
            seconds = (self._end_seconds - last_end_seconds) / count
            seconds = min(seconds, 2 * self._action_seconds + 1e-4)  # one pause is no trend
            self._action_seconds += (seconds - self._action_seconds) / 4
        elif not waiting:
            self._action_seconds = 0.0
        self._estimate()

    def _estimate(self) -> None:
        seconds = len(self._waiting) * self._action_seconds
        self.standing_seconds = seconds if seconds >= _STANDING_SECONDS else 0.0

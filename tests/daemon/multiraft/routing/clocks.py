"""Clocks that a test sets by hand."""

from __future__ import annotations

from rafterd.multiraft.routing.clock import Clock

HOUR = 3_600_000
NOON = 1_700_000_000_000


class Hands:
    """The clocks of a machine, in milliseconds."""

    def __init__(self) -> None:
        self.elapsed = 5000
        self.ahead = 0
        self.clock = Clock(
            lambda: (NOON + self.elapsed + self.ahead) / 1000, lambda: self.elapsed / 1000
        )

    def poll(self, milliseconds: int) -> list[bool]:
        """Let time pass, and look ten times a second."""
        looks = []
        for _ in range(0, milliseconds, 100):
            self.elapsed += 100
            looks.append(self.clock.poll())
        return looks

    @property
    def error(self) -> int:
        """The estimated error of the wall clock."""
        return self.clock.epoch_ms - NOON

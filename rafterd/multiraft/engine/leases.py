"""Leases against real time: `read_mode = "lease"` counts ticks, and a process may miss some.

A leader whose process was paused counts only the ticks that it has run, so its lease seems valid,
while the others may have elected another leader and acknowledged writes. So before the reads of a
round are answered, the time that has passed is compared with the time that was ticked. If too much
is missing, every lease is void until the next heartbeats are answered. The clock is read *after*
the last command of the round: a command that was sent during the pause is read later than that.

The bound. A follower votes for nobody until `election_timeout_ticks` ticks have passed since it
answered. The first of them may come at once, and so may those that it had yet to catch up with.
Its clock may be a tenth fast, that of the leader a tenth slow. What is left, `_safe_ticks`, is the
age at which no lease may be trusted any more. A lease of `lease_ticks` ticks is answered from for
one tick period less than that, plus the time since the last tick, which `LeaseGuard` bounds.
"""

from collections.abc import Callable
from typing import Final

CATCH_UP_TICKS_MAX: Final = 3
"""How many overdue ticks a shard may run at once, besides the current one."""

SLOW, FAST = 9, 11
"""The rates of two clocks that are each 10% off."""

LATE_TICKS: Final = 1
"""The minimum lateness of a tick that is tolerated without voiding leases."""


def _safe_ticks(election_timeout_ticks: int) -> float:
    """Return how many leader ticks a follower surely withholds its vote after a heartbeat."""
    return max(0, election_timeout_ticks - 1 - CATCH_UP_TICKS_MAX) * SLOW / FAST


def lease_ticks(election_timeout_ticks: int) -> int:
    """Return how many ticks a lease lasts, 0 if there can be none."""
    return max(0, int(_safe_ticks(election_timeout_ticks)) - LATE_TICKS)


def lease_timeout_ticks_min(heartbeat_ticks: int) -> int:
    """Return the shortest election timeout with which leases last from heartbeat to heartbeat."""
    needed = heartbeat_ticks + 1 + LATE_TICKS
    return 1 + CATCH_UP_TICKS_MAX - (-needed * FAST // SLOW)


class LeaseGuard:
    """Compares elapsed time with the ticks that a shard's groups have received."""

    __slots__ = ("_now_seconds", "_tick_seconds", "_ticked_seconds", "_unticked_seconds_max")

    def __init__(
        self,
        election_timeout_ticks: int,
        tick_seconds: float,
        now_seconds: Callable[[], float],
    ) -> None:
        """`now_seconds` must keep running while the process or machine is suspended."""
        self._now_seconds = now_seconds
        self._tick_seconds = tick_seconds
        spare_ticks = _safe_ticks(election_timeout_ticks) - lease_ticks(election_timeout_ticks)
        self._unticked_seconds_max = (1 + spare_ticks) * self._tick_seconds
        # All time before this moment was ticked. Never ahead of the clock.
        self._ticked_seconds = now_seconds()

    def tick(self) -> None:
        """Count a tick, before it is passed to the groups."""
        self._ticked_seconds = min(self._ticked_seconds + self._tick_seconds, self._now_seconds())

    def has_missed_ticks(self) -> bool:
        """Return whether leases must be voided; if so, restart the measurement."""
        now_seconds = self._now_seconds()
        if now_seconds - self._ticked_seconds <= self._unticked_seconds_max:
            return False
        self._ticked_seconds = now_seconds
        return True

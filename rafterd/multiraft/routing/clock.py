"""The clocks of a node: a monotonic clock, and the wall-clock time, which may leap or be wrong.

Time is measured with the monotonic clock. The wall-clock time is kept as the difference between the
two, the *epoch*. Nodes exchange their wall-clock time (`time_exchange.py`), and a clock that
differs from those of most nodes does not count. A clock that jumps does not count for a minute
either: an operator may be setting it, and it may be right again in a moment.
"""

from collections.abc import Callable
from typing import Final

MILLISECONDS_PER_SECOND: Final = 1000
LEAP_MILLISECONDS_MIN: Final = 1000
"""Smaller differences and corrections of the wall-clock time are ignored."""
BELIEVED_MILLISECONDS: Final = 60_000
"""How long after a clock jump the new wall-clock time is trusted."""


class Clock:
    """Both clocks, in milliseconds. Its owner has to call `poll` several times a second."""

    __slots__ = (
        "_elapsed_seconds",
        "_leapt_ms",
        "_others",
        "_seen_epoch_ms",
        "_wall_seconds",
        "epoch_ms",
    )

    def __init__(
        self, wall_seconds: Callable[[], float], elapsed_seconds: Callable[[], float]
    ) -> None:
        """`elapsed_seconds` never leaps, and also runs while the process or machine is paused."""
        self._wall_seconds = wall_seconds
        self._elapsed_seconds = elapsed_seconds
        # By node: its epoch, and when it was received.
        self._others: dict[int, tuple[int, int]] = {}
        self.epoch_ms = self._find_epoch_ms()
        """The wall-clock time when `elapsed_ms` was 0."""
        self._seen_epoch_ms = self.epoch_ms
        self._leapt_ms = 0

    def elapsed_ms(self) -> int:
        """Return the monotonic time."""
        return int(self._elapsed_seconds() * MILLISECONDS_PER_SECOND)

    def wall_ms(self) -> int:
        """Return the wall-clock time by this node's own clock, right or wrong."""
        return int(self._wall_seconds() * MILLISECONDS_PER_SECOND)

    def hear(self, node: int, wall_ms: int) -> bool:
        """Record the wall-clock time of another node; return whether that node was silent before.

        Such a time counts at once: a node that has just started may lead soon.
        """
        elapsed_ms = self.elapsed_ms()
        is_new = node not in self._others or self._is_silent(node, elapsed_ms)
        self._others[node] = wall_ms - elapsed_ms, elapsed_ms
        if is_new:
            self.epoch_ms = self._seen_epoch_ms = self._find_epoch_ms()
        return is_new

    def poll(self) -> bool:
        """Compare the two clocks. Return whether `epoch_ms` has leapt."""
        epoch_ms = self._find_epoch_ms()
        if abs(epoch_ms - self._seen_epoch_ms) > LEAP_MILLISECONDS_MIN:
            self._seen_epoch_ms = epoch_ms
            self._leapt_ms = self.elapsed_ms()
        is_leap = abs(epoch_ms - self.epoch_ms) > LEAP_MILLISECONDS_MIN
        if is_leap and self.elapsed_ms() < self._leapt_ms + BELIEVED_MILLISECONDS:
            return False
        self.epoch_ms = epoch_ms
        return is_leap

    def epoch_after(self, time_ms: int) -> int:
        """Return the epoch of a clock that shows at least `time_ms`, a time that has passed."""
        least_ms = time_ms - self.elapsed_ms() - LEAP_MILLISECONDS_MIN
        if self.epoch_ms >= least_ms:
            return self.epoch_ms
        return min((ms for ms in self._all_ms() if ms >= least_ms), default=self.epoch_ms)

    def _is_silent(self, node: int, elapsed_ms: int) -> bool:
        return self._others[node][1] + BELIEVED_MILLISECONDS < elapsed_ms

    def _all_ms(self) -> list[int]:
        """Return the epochs of this node, first, and of the nodes that are not silent."""
        elapsed_ms = self.elapsed_ms()
        all_ms = [self.wall_ms() - elapsed_ms]
        for node, (epoch_ms, _) in self._others.items():
            if not self._is_silent(node, elapsed_ms):
                all_ms.append(epoch_ms)
        return all_ms

    def _find_epoch_ms(self) -> int:
        """Return this node's epoch if it is near the median of all nodes, else the median."""
        all_ms = self._all_ms()
        own_ms = all_ms[0]
        all_ms.sort()
        middle_ms = all_ms[(len(all_ms) - 1) // 2]
        return own_ms if abs(own_ms - middle_ms) <= LEAP_MILLISECONDS_MIN else middle_ms

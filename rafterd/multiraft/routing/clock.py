"""The clocks of a node: a monotonic clock, and the wall-clock time, which may jump or be wrong.

Time is measured with the monotonic clock. Any other time is kept as its *epoch*: what it showed
when the monotonic clock showed 0. An epoch is constant until someone sets that clock.

Nodes exchange their wall-clock times (`time_exchange.py`), and the median counts, so one wrong
clock among three does no harm. An even number of clocks has two medians. Then the one that is
nearer to the time in the logs counts. The clocks of drained nodes do not count: they could outvote
the nodes that have the data.

A clock that jumps counts with its old time for a minute: an operator may be setting it, and it may
be right again in a moment.
"""

from collections.abc import Callable, Container
from typing import Final

MILLISECONDS_PER_SECOND: Final = 1000
LEAP_MILLISECONDS_MIN: Final = 1000
"""Smaller differences and corrections of the wall-clock time are ignored."""
BELIEVED_MILLISECONDS: Final = 60_000
"""How long a jump is ignored, and how long the last word of a silent node counts."""


class _WallClock:
    """The wall clock of one node: the epoch that it shows, and the epoch that is believed."""

    __slots__ = ("_jumped_ms", "believed_ms", "read_ms", "shown_ms")

    def __init__(self, epoch_ms: int, elapsed_ms: int) -> None:
        self.shown_ms = self.believed_ms = epoch_ms
        self.read_ms = self._jumped_ms = elapsed_ms

    def read(self, epoch_ms: int, elapsed_ms: int) -> None:
        if abs(epoch_ms - self.shown_ms) > LEAP_MILLISECONDS_MIN:
            self._jumped_ms = elapsed_ms
        self.shown_ms, self.read_ms = epoch_ms, elapsed_ms
        has_lasted = elapsed_ms >= self._jumped_ms + BELIEVED_MILLISECONDS
        if has_lasted or abs(epoch_ms - self.believed_ms) <= LEAP_MILLISECONDS_MIN:
            self.believed_ms = epoch_ms


class Clock:
    """Both clocks, in milliseconds. Its owner has to call `poll` several times a second."""

    __slots__ = (
        "_elapsed_seconds",
        "_group_times",
        "_log_times",
        "_others",
        "_own",
        "_polled_epoch_ms",
        "_wall_seconds",
        "drained",
        "epoch_ms",
        "is_drained",
        "log_epoch_ms",
        "shown_epoch_ms",
    )

    def __init__(
        self, wall_seconds: Callable[[], float], elapsed_seconds: Callable[[], float]
    ) -> None:
        """`elapsed_seconds` never leaps, and also runs while the process or machine is paused."""
        self._wall_seconds = wall_seconds
        self._elapsed_seconds = elapsed_seconds
        elapsed_ms = self.elapsed_ms()
        self.epoch_ms = self._polled_epoch_ms = self.wall_ms() - elapsed_ms
        """The epoch of the wall-clock time that counts."""
        self.shown_epoch_ms = self.epoch_ms
        """The same, if jumps counted at once."""
        self.log_epoch_ms = -elapsed_ms
        """The epoch of the wall-clock time by this shard's logs. The owner keeps it current."""
        self.drained: Container[int] = ()
        """The other nodes whose clocks do not count. The owner keeps it current."""
        self.is_drained = False
        """Whether this node's own clock counts only while no other does."""
        self._own = _WallClock(self.epoch_ms, elapsed_ms)
        self._others: dict[int, _WallClock] = {}
        # By node and shard: the epoch of its groups' time, and when it was reported.
        self._group_times: dict[tuple[int, int], tuple[int, int]] = {}
        # The same for the wall-clock time according to its groups.
        self._log_times: dict[tuple[int, int], tuple[int, int]] = {}

    def elapsed_ms(self) -> int:
        """Return the monotonic time."""
        return int(self._elapsed_seconds() * MILLISECONDS_PER_SECOND)

    def wall_ms(self) -> int:
        """Return the wall-clock time by this node's own clock, right or wrong."""
        return int(self._wall_seconds() * MILLISECONDS_PER_SECOND)

    @property
    def error_ms(self) -> int:
        """How far this node's own clock is ahead of the time that the nodes agree on."""
        return self._own.shown_ms - self.shown_epoch_ms

    def hear(self, node: int, wall_ms: int) -> None:
        """Record the wall-clock time of another node.

        The first time of a node counts at once: one that has just started may lead soon.
        """
        elapsed_ms = self.elapsed_ms()
        known = self._others.get(node)
        if known is None:
            self._others[node] = _WallClock(wall_ms - elapsed_ms, elapsed_ms)
            self.vote()
        else:
            known.read(wall_ms - elapsed_ms, elapsed_ms)

    def poll(self) -> bool:
        """Read the wall clock. Return whether `epoch_ms` has leapt since the last call."""
        elapsed_ms = self.elapsed_ms()
        self._own.read(self.wall_ms() - elapsed_ms, elapsed_ms)
        for node, other in [*self._others.items()]:
            if other.read_ms + BELIEVED_MILLISECONDS < elapsed_ms:
                del self._others[node]
        self.vote()
        before_ms, self._polled_epoch_ms = self._polled_epoch_ms, self.epoch_ms
        return abs(self.epoch_ms - before_ms) > LEAP_MILLISECONDS_MIN

    def vote(self) -> None:
        """Determine `epoch_ms` and `shown_epoch_ms` from the last readings of all clocks."""
        if not self._others:
            self.epoch_ms, self.shown_epoch_ms = self._own.believed_ms, self._own.shown_ms
            return
        own = self._own
        clocks = [each for node, each in self._others.items() if node not in self.drained]
        if not (clocks and self.is_drained):
            clocks.append(own)
        self.epoch_ms = self._median(own.believed_ms, [each.believed_ms for each in clocks])
        self.shown_epoch_ms = self._median(own.shown_ms, [each.shown_ms for each in clocks])

    def _median(self, own_ms: int, epochs_ms: list[int]) -> int:
        """Return the median, or this node's epoch if that is near it."""
        ordered = sorted(epochs_ms)
        low_ms, high_ms = ordered[(len(ordered) - 1) // 2], ordered[len(ordered) // 2]
        middle_ms = low_ms
        if low_ms < high_ms:
            # After a restart, the log of an idle group is behind. Shards that ran on know better.
            log_ms = max([self.log_epoch_ms, *self._recent_ms(self._log_times)])
            middle_ms = low_ms if log_ms - low_ms <= high_ms - log_ms else high_ms
        return own_ms if abs(own_ms - middle_ms) <= LEAP_MILLISECONDS_MIN else middle_ms

    def hear_group_time(self, node: int, shard: int, time_ms: int) -> None:
        """Record the earliest time among the groups of a shard; 0 if its wall clock shows that."""
        if time_ms:
            elapsed_ms = self.elapsed_ms()
            self._group_times[node, shard] = time_ms - elapsed_ms, elapsed_ms
        else:
            self._group_times.pop((node, shard), None)

    def hear_log_time(self, node: int, shard: int, time_ms: int) -> None:
        """Record the wall-clock time according to the groups of a shard; 0 if it has none."""
        elapsed_ms = self.elapsed_ms()
        self._log_times[node, shard] = time_ms - elapsed_ms, elapsed_ms

    def group_epochs_ms(self) -> list[int]:
        """Return the epochs that shards have reported to `hear_group_time` in the last minute."""
        return self._recent_ms(self._group_times)

    def _recent_ms(self, reports: dict[tuple[int, int], tuple[int, int]]) -> list[int]:
        since_ms = self.elapsed_ms() - BELIEVED_MILLISECONDS
        return [epoch_ms for epoch_ms, at_ms in reports.values() if at_ms >= since_ms]

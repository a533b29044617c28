"""The time of one group, as the node that leads it keeps it.

Leaders timestamp entries, and the time of a replica is the latest timestamp that it has applied. So
the time never goes back: a group that was once an hour ahead would stay ahead. That is why it does
not follow a clock that may leap. A new leader begins with the wall-clock time, or with the time of
the leader before if that is later. From there the time runs with the monotonic clock, and
approaches the wall-clock time by a hundredth of the time that passes. Until then `ahead_ms` is the
difference.
"""

from typing import Final

from rafterd.multiraft.routing.clock import LEAP_MILLISECONDS_MIN, Clock

SLOWNESS: Final = 100
"""The group's time converges on wall-clock time by 1 ms in this many."""
STEP_MILLISECONDS_MAX: Final = 1000
"""The most time that one step counts, since a sleeping group takes no steps."""


class GroupTime:
    """Used on the loop of the group's shard."""

    __slots__ = (
        "_clock",
        "_epoch_ms",
        "_is_led",
        "_latest_ms",
        "_looked_ms",
        "_timestamp_ms",
        "ahead_ms",
    )

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        # The group's time when the clock's elapsed time was 0.
        self._epoch_ms = -clock.elapsed_ms()
        self._is_led = False
        self._latest_ms = 0
        self._looked_ms = 0
        self._timestamp_ms = 0
        self.ahead_ms = 0
        """How far the group's time is ahead of the wall clock; 0 if the difference is small."""

    def now_ms(self, timestamp_ms: int) -> int:
        """Return the time for a leader that has applied `timestamp_ms`. It never goes back."""
        if not self._is_led or timestamp_ms > self._latest_ms:
            self._take_over(timestamp_ms)
        now_ms = self._clock.elapsed_ms() + self._epoch_ms
        if now_ms > self._latest_ms:
            self._latest_ms = now_ms
        return self._latest_ms

    def follow(self, timestamp_ms: int) -> None:
        """As a follower, record the latest applied timestamp."""
        self._is_led = False
        if timestamp_ms != self._timestamp_ms:
            self._timestamp_ms = self._latest_ms = timestamp_ms
            self._epoch_ms = timestamp_ms - self._clock.elapsed_ms()

    def approach(self, timestamp_ms: int) -> None:
        """As the leader, slew toward wall-clock time. Called several times a second."""
        self._timestamp_ms = timestamp_ms
        elapsed_ms = self._clock.elapsed_ms()
        step_ms = min(elapsed_ms - self._looked_ms, STEP_MILLISECONDS_MAX) // SLOWNESS
        if self._is_led and step_ms > 0:
            self._looked_ms = elapsed_ms
            self._epoch_ms += max(-step_ms, min(self._clock.epoch_ms - self._epoch_ms, step_ms))
            self.compare()

    def compare(self) -> None:
        """Compute `ahead_ms` again."""
        ahead_ms = self._epoch_ms - self._clock.epoch_ms
        self.ahead_ms = ahead_ms if abs(ahead_ms) > LEAP_MILLISECONDS_MIN else 0

    def elapsed_ms_at(self, time_ms: int) -> int:
        """Return the clock's elapsed time when the group's time is `time_ms`."""
        return time_ms - self._epoch_ms

    def _take_over(self, timestamp_ms: int) -> None:
        """Begin to lead, or continue from a later timestamp of the leader before."""
        elapsed_ms = self._clock.elapsed_ms()
        epoch_ms = max(self._epoch_ms, timestamp_ms - elapsed_ms)
        if not self._is_led:
            epoch_ms = max(epoch_ms, self._clock.epoch_after(timestamp_ms))
            self._is_led = True
            self._looked_ms = elapsed_ms
        self._epoch_ms = epoch_ms
        self.compare()

"""The time of one group, as each of its replicas keeps it.

Leaders timestamp entries, and deadlines count from those timestamps. So the group's time must
measure elapsed time, and cannot follow a wall clock that jumps. The leader's time runs with the
monotonic clock, and approaches the wall-clock time by a hundredth of the time that passes. Until
they meet, `ahead_ms` is the difference. It is negative after the clocks were set forward.

A new leader continues with the later of two estimates. Within the limits that
docs/internals/time.md lists, neither is later than the group's true time, so no key expires early.

- *By the log:* the last timestamp, plus the time since this replica applied it. That is exact,
  unless the replica has only replayed the entry after a restart.
- *By the wall clock:* its time, plus the `ClockOffset` of the last entry. Only this estimate
  counts the time for which a node was down. The offset is outdated just after a jump, and a new
  group has none. So the estimate is capped by the group times that running shards report.

For example, all clocks are set from 9:00 to 10:00. The leader goes on from 9:00, and logs that it
is an hour behind. If all nodes restart at 10:05, the next leader continues with 9:05.
"""

from typing import Final

from rafter_core.sessions.served_machine import ServedMachine
from rafterd.multiraft.routing.clock import LEAP_MILLISECONDS_MIN, Clock

SLOWNESS: Final = 100
"""The group's time converges on wall-clock time by 1 ms in this many."""
STEP_MILLISECONDS_MAX: Final = 2000
"""The most time that one step counts, since a paused process takes no steps."""


class GroupTime:
    """Used on the loop of the group's shard."""

    __slots__ = (
        "_clock",
        "_epoch_ms",
        "_is_led",
        "_latest_ms",
        "_looked_ms",
        "_machine",
        "_timestamp_ms",
        "ahead_ms",
        "is_current",
        "jump_ms",
    )

    def __init__(self, clock: Clock, machine: ServedMachine) -> None:
        self._clock = clock
        self._machine = machine
        # The epoch of the group's time. On a follower, this is the estimate by the log.
        self._epoch_ms = -clock.elapsed_ms()
        self._is_led = False
        self._latest_ms = 0
        self._looked_ms = 0
        self._timestamp_ms = 0
        self.is_current = False
        """Whether the replica has had a leader and an entry, so that it may report its time."""
        self.ahead_ms = 0
        """See `ClockOffset`; 0 if the difference is small."""
        self.jump_ms = 0
        """See `ClockOffset`; 0 if the jump is small."""

    def now_ms(self) -> int:
        """Return the group's time. While this replica leads, it never goes back."""
        elapsed_ms, timestamp_ms = self._clock.elapsed_ms(), self._machine.timestamp_ms
        if not self._is_led:
            return elapsed_ms + self.epoch_ms()
        if timestamp_ms > self._latest_ms:  # a slot migration brings the time of its source
            self._epoch_ms = max(self._epoch_ms, timestamp_ms - elapsed_ms)
            self.compare()
        if elapsed_ms + self._epoch_ms > self._latest_ms:
            self._latest_ms = elapsed_ms + self._epoch_ms
        return self._latest_ms

    def epoch_ms(self) -> int:
        """Return the epoch of the group's time; on a follower, that with which it would lead."""
        if self._is_led:
            return self._epoch_ms
        clock, offset = self._clock, self._machine.clock_offset
        # The logged offset refers to one of these. They differ only around a jump.
        walls_ms = [clock.epoch_ms, clock.shown_epoch_ms - offset.jump_ms]
        reported_ms = clock.group_epochs_ms()
        if not reported_ms:
            # A group that was ahead may only have had slow clocks, which were corrected since.
            by_wall_ms = min(walls_ms) + min(0, offset.ahead_ms)
        elif self._machine.timestamp_ms:
            # A report is too early if its message was late, so the latest is the best.
            by_wall_ms = min(max(walls_ms) + offset.ahead_ms, max(reported_ms))
        else:  # a new group must not be ahead of the group whose slots it gets
            by_wall_ms = min(reported_ms)
        return max(self._by_log_ms(), by_wall_ms)

    def elapsed_ms_at(self, time_ms: int) -> int:
        """Return the clock's elapsed time when the group's time is `time_ms`."""
        return time_ms - self._epoch_ms

    # The leader -------------------------------------------------------------------------------

    def lead(self) -> None:
        """Begin to lead. The entries of the leaders before must be applied."""
        clock = self._clock
        clock.log_epoch_ms = max(clock.log_epoch_ms, self.log_epoch_ms())
        clock.vote()
        self._epoch_ms = self.epoch_ms()
        self._timestamp_ms = self._latest_ms = self._machine.timestamp_ms
        self._looked_ms = clock.elapsed_ms()
        self._is_led = self.is_current = True
        self.compare()

    def approach(self) -> None:
        """As the leader, slew toward wall-clock time. Call it at least once a second."""
        if self._is_led:
            self._timestamp_ms = self._machine.timestamp_ms
            elapsed_ms = self._clock.elapsed_ms()
            self._looked_ms = max(self._looked_ms, elapsed_ms - STEP_MILLISECONDS_MAX)
            step_ms = (elapsed_ms - self._looked_ms) // SLOWNESS
            self._looked_ms += step_ms * SLOWNESS
            self._epoch_ms += max(-step_ms, min(self._clock.epoch_ms - self._epoch_ms, step_ms))
            self.compare()

    def compare(self) -> None:
        """As the leader, compute `ahead_ms` and `jump_ms` again."""
        if self._is_led:
            clock = self._clock
            self.ahead_ms = _unless_small(self._epoch_ms - clock.epoch_ms)
            self.jump_ms = _unless_small(clock.shown_epoch_ms - clock.epoch_ms)

    def is_offset_logged(self) -> bool:
        """As the leader, return whether the offset in the log is still right, to the second."""
        logged = self._machine.clock_offset
        return not (
            _unless_small(self.ahead_ms - logged.ahead_ms)
            or _unless_small(self.jump_ms - logged.jump_ms)
        )

    def resign(self) -> None:
        """Stop leading."""
        self._is_led = False

    # Followers --------------------------------------------------------------------------------

    def follow(self, has_leader: bool) -> None:
        """As a follower, take note of the last applied entry. Call it soon after each."""
        timestamp_ms = self._machine.timestamp_ms
        self.is_current = self.is_current or (has_leader and timestamp_ms > 0)
        self.ahead_ms = self._machine.clock_offset.ahead_ms
        if timestamp_ms != self._timestamp_ms:
            self._timestamp_ms = timestamp_ms
            self._epoch_ms = timestamp_ms - self._clock.elapsed_ms()

    def log_epoch_ms(self) -> int:
        """Return the epoch of the wall-clock time, according to the group's time and its log."""
        return self._by_log_ms() - self._machine.clock_offset.ahead_ms

    def _by_log_ms(self) -> int:
        return max(self._epoch_ms, self._machine.timestamp_ms - self._clock.elapsed_ms())


def _unless_small(difference_ms: int) -> int:
    return difference_ms if abs(difference_ms) > LEAP_MILLISECONDS_MIN else 0

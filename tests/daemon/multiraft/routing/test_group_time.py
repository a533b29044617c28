"""The time of a group on its leader, while clocks leap and leaders change."""

from __future__ import annotations

from rafterd.multiraft.routing.clock import BELIEVED_MILLISECONDS
from rafterd.multiraft.routing.group_time import SLOWNESS, GroupTime
from tests.daemon.multiraft.routing.clocks import HOUR, NOON, Hands


class Leader:
    """A group's time on one node, looked at ten times a second."""

    def __init__(self, timestamp_ms: int = 0) -> None:
        self.hands = Hands()
        self.time = GroupTime(self.hands.clock)
        self.timestamp_ms = timestamp_ms

    def run(self, milliseconds: int) -> int:
        """Lead for a while; return how much later it is then."""
        before_ms = self.time.now_ms(self.timestamp_ms)
        for _ in range(0, milliseconds, 100):
            self.hands.poll(100)
            self.time.approach(self.timestamp_ms)
        self.timestamp_ms = self.time.now_ms(self.timestamp_ms)
        return self.timestamp_ms - before_ms

    @property
    def error(self) -> int:
        """By how much the group's time is ahead of what it really is."""
        return self.time.now_ms(self.timestamp_ms) - NOON - self.hands.elapsed


def test_a_new_group_starts_at_wall_clock_time() -> None:
    assert Leader().error == 0


def test_time_runs_on_while_the_clock_leaps_both_ways() -> None:
    leader = Leader()
    for ahead in (HOUR, -HOUR, 0):
        leader.hands.ahead = ahead
        assert leader.run(10_000) == 10_000


def test_time_that_is_ahead_keeps_running_and_converges_slowly() -> None:
    leader = Leader(NOON + HOUR)
    assert leader.error > HOUR - 10_000
    before = leader.error
    assert leader.run(100_000) == 100_000 - 100_000 // SLOWNESS
    assert leader.error == before - 100_000 // SLOWNESS


def test_a_clock_that_stays_ahead_shortens_ttls_by_one_percent() -> None:
    leader = Leader()
    leader.run(1000)
    leader.hands.ahead = HOUR
    leader.run(BELIEVED_MILLISECONDS + 1000)
    assert leader.run(100_000) == 100_000 + 100_000 // SLOWNESS


def test_group_time_does_not_jump_after_sleep() -> None:
    leader = Leader(NOON + HOUR)
    leader.run(1000)
    leader.hands.poll(HOUR)
    before = leader.time.now_ms(leader.timestamp_ms)
    leader.time.approach(leader.timestamp_ms)
    leader.hands.poll(100)
    assert 80 <= leader.time.now_ms(leader.timestamp_ms) - before <= 100


def test_a_new_leader_continues_from_the_time_of_the_last() -> None:
    follower = Leader()
    follower.time.follow(NOON + HOUR)
    follower.hands.poll(20_000)
    assert follower.time.now_ms(NOON + HOUR) == NOON + HOUR + 20_000


def test_a_reelected_leader_counts_the_time_without_writes() -> None:
    leader = Leader(NOON + HOUR)
    timestamp_ms = leader.timestamp_ms
    leader.run(20_000)
    before = leader.time.now_ms(timestamp_ms)
    leader.time.follow(timestamp_ms)
    leader.hands.poll(1000)
    assert leader.time.now_ms(timestamp_ms) == before + 1000


def test_after_an_outage_a_new_leader_starts_at_wall_clock_time() -> None:
    follower = Leader()
    follower.time.follow(NOON - HOUR)
    assert follower.error == 0


def test_time_never_precedes_a_timestamp_that_is_applied_late() -> None:
    leader = Leader()
    now_ms = leader.time.now_ms(0)
    assert leader.time.now_ms(now_ms + 700) == now_ms + 700
    leader.hands.poll(100)
    assert leader.time.now_ms(now_ms + 700) == now_ms + 800


def test_ahead_ms_ignores_tiny_differences() -> None:
    leader = Leader(NOON + HOUR)
    leader.run(1000)
    assert abs(leader.time.ahead_ms - HOUR) < 10_000
    leader = Leader()
    leader.hands.ahead = -500
    leader.run(1000)
    assert leader.time.ahead_ms == 0


def test_deadlines_use_the_monotonic_clock() -> None:
    leader = Leader(NOON + HOUR)
    now_ms = leader.time.now_ms(leader.timestamp_ms)
    assert leader.time.elapsed_ms_at(now_ms + 5000) == leader.hands.elapsed + 5000

"""The time of a group on its leader, while clocks leap and leaders change."""

from __future__ import annotations

import pytest

from rafter_core.sessions.served_machine import ClockOffset, ServedMachine
from rafterd.multiraft.routing.clock import BELIEVED_MILLISECONDS
from rafterd.multiraft.routing.group_time import SLOWNESS, GroupTime
from tests.daemon.multiraft.routing.clocks import HOUR, NOON, Hands


class Log(ServedMachine):
    """The last entry that a replica has applied."""

    def __init__(self) -> None:
        self.last_ms = 0
        self.offset = ClockOffset()

    @property
    def timestamp_ms(self) -> int:
        return self.last_ms

    @property
    def clock_offset(self) -> ClockOffset:
        return self.offset


class Replica:
    """A group's time on one node, looked at ten times a second."""

    def __init__(self, timestamp_ms: int = 0, ahead_ms: int = 0, jump_ms: int = 0) -> None:
        self.hands = Hands()
        self.log = Log()
        self.log.last_ms, self.log.offset = timestamp_ms, ClockOffset(ahead_ms, jump_ms)
        self.time = GroupTime(self.hands.clock, self.log)
        self.time.follow(has_leader=False)

    def lead(self) -> Replica:
        self.time.lead()
        return self

    def run(self, milliseconds: int) -> int:
        """Lead for a while; return how much later it is then."""
        before_ms = self.time.now_ms()
        for _ in range(0, milliseconds, 100):
            self.hands.poll(100)
            self.time.approach()
        return self.time.now_ms() - before_ms

    def hear(self, error_ms: int, node: int = 2) -> None:
        """Learn that the groups of another shard are so far ahead of the real time."""
        self.hands.clock.hear_group_time(node, 0, NOON + self.hands.elapsed + error_ms)

    @property
    def error(self) -> int:
        """By how much the group's time is ahead of what it really is."""
        return self.time.now_ms() - NOON - self.hands.elapsed


def test_a_new_group_starts_at_wall_clock_time() -> None:
    assert Replica().lead().error == 0


@pytest.mark.parametrize("error_ms", [HOUR, -HOUR])
def test_a_new_group_starts_at_the_time_of_the_others(error_ms: int) -> None:
    replica = Replica()
    replica.hear(error_ms)
    assert replica.lead().error == error_ms


def test_time_runs_on_while_the_clock_leaps_both_ways() -> None:
    leader = Replica().lead()
    for ahead in (HOUR, -HOUR, 0):
        leader.hands.ahead = ahead
        assert leader.run(10_000) == 10_000


def test_time_that_is_ahead_keeps_running_and_converges_slowly() -> None:
    leader = Replica(NOON + HOUR).lead()
    assert leader.error > HOUR - 10_000
    before = leader.error
    assert leader.run(100_000) == 100_000 - 100_000 // SLOWNESS
    assert leader.error == before - 100_000 // SLOWNESS


def test_groups_converge_equally_fast_however_often_they_are_looked_at() -> None:
    errors = set()
    for interval_ms in (130, 1300):
        leader = Replica(NOON + HOUR).lead()
        for _ in range(130_000 // interval_ms):
            leader.hands.elapsed += interval_ms
            leader.time.approach()
        errors.add(leader.error)
    assert max(errors) - min(errors) <= 1


def test_a_clock_that_stays_ahead_shortens_ttls_by_one_percent() -> None:
    leader = Replica().lead()
    leader.run(1000)
    leader.hands.ahead = HOUR
    leader.run(BELIEVED_MILLISECONDS + 1000)
    assert leader.run(100_000) == 100_000 + 100_000 // SLOWNESS


def test_group_time_does_not_jump_after_a_pause() -> None:
    leader = Replica(NOON + HOUR).lead()
    leader.run(1000)
    leader.hands.poll(HOUR)
    before = leader.time.now_ms()
    leader.time.approach()
    leader.hands.poll(100)
    assert 80 <= leader.time.now_ms() - before <= 100


def test_a_new_leader_continues_from_the_time_of_the_last() -> None:
    follower = Replica(NOON + HOUR)
    follower.hands.poll(20_000)
    assert follower.lead().time.now_ms() == NOON + HOUR + 20_000


def test_a_reelected_leader_counts_the_time_without_writes() -> None:
    leader = Replica(NOON + HOUR).lead()
    leader.run(20_000)
    before = leader.time.now_ms()
    leader.time.resign()
    leader.time.follow(has_leader=True)
    leader.hands.poll(1000)
    assert leader.lead().time.now_ms() == before + 1000


def test_after_an_outage_a_new_leader_starts_at_wall_clock_time() -> None:
    assert Replica(NOON - HOUR).lead().error == 0


@pytest.mark.parametrize("offset", [{"ahead_ms": -HOUR}, {"jump_ms": HOUR}])
def test_after_an_outage_a_group_that_was_behind_stays_behind(offset: dict[str, int]) -> None:
    assert Replica(NOON - 2 * HOUR, **offset).lead().error == -HOUR


def test_a_group_that_was_ahead_stays_ahead_only_if_a_running_shard_says_so() -> None:
    assert Replica(NOON - 2 * HOUR, ahead_ms=HOUR).lead().error == 0
    replica = Replica(NOON - 2 * HOUR, ahead_ms=HOUR)
    replica.hear(HOUR)
    assert replica.lead().error == HOUR


def test_running_shards_know_of_a_jump_that_the_log_lacks() -> None:
    replica = Replica(NOON - 2 * HOUR)
    replica.hear(-HOUR)
    replica.hear(-HOUR - 5000, node=3)  # this message came late
    assert replica.lead().error == -HOUR


def test_asking_for_the_time_during_a_replay_fixes_nothing() -> None:
    replica = Replica(NOON - 3 * HOUR)
    assert replica.error == 0
    replica.log.last_ms, replica.log.offset = NOON - 2 * HOUR, ClockOffset(-HOUR)
    assert replica.lead().error == -HOUR


def test_time_never_precedes_a_timestamp_that_is_applied_late() -> None:
    leader = Replica().lead()
    now_ms = leader.time.now_ms()
    leader.log.last_ms = now_ms + 700
    assert leader.time.now_ms() == now_ms + 700
    leader.hands.poll(100)
    assert leader.time.now_ms() == now_ms + 800


def test_ahead_ms_ignores_tiny_differences() -> None:
    leader = Replica(NOON + HOUR).lead()
    leader.run(1000)
    assert abs(leader.time.ahead_ms - HOUR) < 10_000
    leader = Replica().lead()
    leader.hands.ahead = -500
    leader.run(1000)
    assert leader.time.ahead_ms == 0
    assert leader.time.is_offset_logged()


def test_deadlines_use_the_monotonic_clock() -> None:
    leader = Replica(NOON + HOUR).lead()
    assert leader.time.elapsed_ms_at(leader.time.now_ms() + 5000) == leader.hands.elapsed + 5000

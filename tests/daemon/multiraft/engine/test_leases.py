"""Leases with late, bunched or missing ticks."""

from __future__ import annotations

import pytest

from rafterd.multiraft.engine.leases import (
    CATCH_UP_TICKS_MAX,
    LeaseGuard,
    lease_ticks,
    lease_timeout_ticks_min,
)
from rafterd.shard.main import TICKS_BEHIND_MAX

TICK = 0.05
STEP = TICK / 500
TIMEOUTS = [5, 6, 7, 8, 9, 10, 11, 12, 13, 20, 47, 400]


class Host:
    """A guard and its clock, which the test sets."""

    def __init__(self, timeout_ticks: int = 12) -> None:
        self.now = 1000.0
        self.guard = LeaseGuard(timeout_ticks, TICK, lambda: self.now)

    def tick_after(self, seconds: float) -> None:
        self.now += seconds
        self.guard.tick()

    def trusted_seconds(self) -> float:
        """Let time pass without ticks; return for how long leases have counted."""
        began = self.now
        while not self.guard.has_missed_ticks():
            self.now += STEP
        return self.now - STEP - began


@pytest.mark.parametrize("timeout", TIMEOUTS)
def test_no_lease_is_trusted_when_a_follower_may_vote(timeout: int) -> None:
    """The leader's clock is a tenth slow, and its ticks as late as they may be; the follower's is a
    tenth fast, and its first ticks come all at once.
    """
    host = Host(timeout)
    length = lease_ticks(timeout)
    # The tick that sends the heartbeat, then all others but the one that ends the lease.
    host.tick_after(TICK)
    sent = host.now
    for _ in range(length - 1):
        host.tick_after(TICK)
    host.trusted_seconds()
    last_read = (host.now - STEP - sent) / 0.9
    first_vote = (timeout - 1 - CATCH_UP_TICKS_MAX) * TICK / 1.1
    if length:
        assert last_read <= first_vote
        # And not for much less: the bound is exact.
        assert last_read > first_vote - 2 * STEP


def test_catching_up_on_late_ticks_extends_no_lease() -> None:
    host = Host()
    host.tick_after(TICK)
    sent = host.now
    host.now += 2 * TICK
    for _ in range(2):
        host.guard.tick()
    host.trusted_seconds()
    late = host.now - sent
    other = Host()
    other.tick_after(TICK)
    sent = other.now
    for _ in range(2):
        other.tick_after(TICK)
    other.trusted_seconds()
    assert late == pytest.approx(other.now - sent, abs=2 * STEP)


def test_early_ticks_do_not_offset_later_delays() -> None:
    host = Host()
    plain = Host().trusted_seconds()
    for _ in range(100):
        host.guard.tick()
    assert host.trusted_seconds() == pytest.approx(plain, abs=2 * STEP)


def test_ticks_that_are_at_most_one_late_void_no_lease() -> None:
    host = Host()
    planned = host.now
    for number in range(1000):
        planned += TICK
        host.now = planned + (number % 10) * TICK / 9
        assert not host.guard.has_missed_ticks()
        host.guard.tick()
        assert not host.guard.has_missed_ticks()


def test_a_pause_is_noticed_once() -> None:
    host = Host()
    host.tick_after(TICK)
    host.now += 60.0
    assert host.guard.has_missed_ticks()
    assert not host.guard.has_missed_ticks()
    host.tick_after(TICK)
    assert not host.guard.has_missed_ticks()


def test_a_pause_is_noticed_even_after_later_ticks() -> None:
    host = Host()
    host.now += 60.0
    for _ in range(1 + CATCH_UP_TICKS_MAX):
        host.guard.tick()
    assert host.guard.has_missed_ticks()


@pytest.mark.slow
@pytest.mark.parametrize("heartbeat", range(1, 30))
def test_the_shortest_timeout_is_the_first_whose_leases_last_between_heartbeats(
    heartbeat: int,
) -> None:
    shortest = lease_timeout_ticks_min(heartbeat)
    assert lease_ticks(shortest) > heartbeat
    assert lease_ticks(shortest - 1) <= heartbeat


def test_a_shard_catches_up_with_no_more_ticks_than_leases_allow_for() -> None:
    assert TICKS_BEHIND_MAX <= CATCH_UP_TICKS_MAX

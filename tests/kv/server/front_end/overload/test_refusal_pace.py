"""Refusals on arrival, in a loop whose iterations take a given time."""

from functools import partial

import pytest

from rafter_kv.server.front_end.overload.refusal_pace import RefusalPace


def waits(arrivals, iteration_seconds, patience_seconds=0.6):
    """Return how long each refusal takes, given the number of requests in each iteration."""
    pace, timers, found, now = RefusalPace(), [], [], 0.0

    def clock():
        return now

    def refuse(began):
        found.append(now - began)

    arrivals = [*arrivals]
    while arrivals or timers:
        for _ in range(arrivals.pop(0) if arrivals else 0):
            pace.add(partial(refuse, now), patience_seconds, clock, lambda _, to: timers.append(to))
        now += iteration_seconds
        if timers:
            timers.pop()()
    return found


def test_the_loop_looks_for_a_close_before_the_refusal_however_slow_it_is():
    assert waits([1], 0.5) == [1.0]


def test_a_few_refusals_are_prompt():
    assert max(waits([2] * 200, 0.02)) < 0.15


@pytest.mark.parametrize("iteration_seconds", [0.02, 0.15])
def test_a_flood_of_refusals_waits_but_not_beyond_the_patience_of_its_clients(iteration_seconds):
    found = waits([1] + [200] * 50, iteration_seconds)
    assert len(found) == 10_001
    assert 0.4 < min(found[1000:]) <= max(found) < 0.61


def test_no_refusal_waits_much_longer_than_a_second():
    assert max(waits([200] * 50, 0.02, patience_seconds=30)) < 1.05

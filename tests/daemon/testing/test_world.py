"""Virtual time and the order of events."""

from __future__ import annotations

import pytest

from rafterd.testing.world import Clock, Violation, World


def test_events_happen_in_the_order_of_time_and_then_of_planning() -> None:
    world, seen = World(1), list[str]()
    world.after(2.0, seen.append, "late")
    world.after(1.0, seen.append, "first")
    world.after(1.0, seen.append, "second")
    world.at(-5.0, seen.append, "past")
    world.run_until(1.5)
    assert (seen, world.now) == (["past", "first", "second"], 1.5)
    world.run_until(3.0)
    assert seen[-1] == "late"


def test_a_violation_ends_the_run_at_its_event() -> None:
    world, seen = World(1), list[str]()
    world.after(1.0, world.violated, "no")
    world.after(1.0, seen.append, "after")
    with pytest.raises(Violation, match="no"):
        world.run_until(2.0)
    assert not seen


def test_a_wait_ends_when_its_condition_holds_or_it_times_out() -> None:
    world, seen = World(1), list[int]()
    world.after(0.5, seen.append, 1)
    world.wait(5.0, lambda: bool(seen))
    assert 0.5 <= world.now < 0.6
    world.wait(1.0, lambda: False)
    assert world.now == pytest.approx(1.5, abs=0.05)


def test_the_trace_is_a_hash_of_all_lines() -> None:
    shown: list[str] = []
    world, other = World(1, shown.append), World(1)
    for each in (world, other):
        each.note("a")
    assert shown == ["0.000000 a"]
    assert world.trace.digest == other.trace.digest
    other.note("b")
    assert world.trace.digest != other.trace.digest


def test_drawn_numbers_are_within_their_bounds() -> None:
    world = World(1)
    drawn = [world.between(0.01, 10.0) for _ in range(1000)]
    assert 0.01 <= min(drawn) < 0.02
    assert 5.0 < max(drawn) <= 10.0
    assert sum(number < 0.1 for number in drawn) > 200
    assert not world.chance(0.0)
    assert world.chance(1.0)


def test_a_fast_clock_gains_and_does_not_jump() -> None:
    world = World(1)
    clock = Clock(world)
    start = clock.seconds()
    clock.drift(1.5)
    assert clock.seconds() == start
    world.run_until(2.0)
    assert clock.seconds() == pytest.approx(start + 3.0)
    assert clock.world_seconds(start + 6.0) == pytest.approx(4.0)
    clock.drift(1.0)
    world.run_until(3.0)
    assert clock.seconds() == pytest.approx(start + 4.0)


def test_a_jump_affects_only_the_wall_clock() -> None:
    clock = Clock(World(1))
    seconds, wall = clock.seconds(), clock.wall_seconds()
    clock.jump(-60.0)
    assert clock.seconds() == seconds
    assert clock.wall_seconds() == pytest.approx(wall - 60.0)

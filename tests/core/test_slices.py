"""The budget and scheduling of incremental work."""

from __future__ import annotations

import gc
import itertools
import weakref
from collections.abc import Callable
from typing import Any

import pytest

from rafter_core.slices import (
    SLICES_TURN_SECONDS,
    STEPS_PER_SLICE,
    STEPS_PER_TURN,
    Slices,
    Work,
    freeing,
    slice_end,
)


class Loop:
    """Calls what it is given when the test turns it."""

    def __init__(self) -> None:
        self.errors: list[BaseException] = []
        self.slices = Slices(self._call_soon, self.errors.append)
        self._soon: list[Callable[[], None]] = []

    def _call_soon(self, callback: Callable[[], None]) -> None:
        self._soon.append(callback)

    def turn(self) -> bool:
        """Run what is ready; tell whether there was anything."""
        soon, self._soon = self._soon, []
        for callback in soon:
            callback()
        return bool(soon)

    def begin(self, name: str, slices: int, done: list[str]) -> None:
        def work() -> Work:
            for _ in range(slices):
                done.append(name)
                yield STEPS_PER_SLICE

        self.slices.begin(work())


def test_a_turn_does_a_bounded_number_of_steps_of_all_works_together() -> None:
    loop, done = Loop(), list[str]()
    loop.begin("a", 10, done)
    loop.begin("b", 10, done)
    per_turn = STEPS_PER_TURN // STEPS_PER_SLICE
    counts = [len(done)]
    while loop.turn():
        counts.append(len(done))
    assert counts[0] == per_turn
    assert max(after - before for before, after in itertools.pairwise(counts)) == (per_turn)
    assert sorted(done) == ["a"] * 10 + ["b"] * 10
    assert not loop.turn(), "without work nothing is scheduled"


def test_jobs_take_turns() -> None:
    loop, done = Loop(), list[str]()
    loop.begin("a", 50, done)
    loop.begin("b", 2, done)
    loop.turn()
    assert done.count("b") == 2


def test_a_small_work_is_done_at_once() -> None:
    loop, done = Loop(), list[str]()
    loop.begin("a", 1, done)
    assert done == ["a"]


def test_an_error_is_reported_and_ends_that_work() -> None:
    loop = Loop()

    def broken() -> Work:
        yield 1
        raise ValueError("broken")

    loop.slices.begin(broken())
    assert [str(error) for error in loop.errors] == ["broken"]


def test_no_job_runs_after_close() -> None:
    loop, done = Loop(), list[str]()
    loop.begin("a", 50, done)
    count = len(done)
    loop.slices.close()
    loop.begin("b", 1, done)
    while loop.turn():
        pass
    assert len(done) == count


def test_large_objects_are_freed_incrementally() -> None:
    class Part(list[int]):
        pass

    loop = Loop()
    parts = [Part(range(STEPS_PER_SLICE)) for _ in range(20)]
    alive = [weakref.ref(part) for part in parts]
    loop.slices.lazy_free(parts)
    del parts
    left = sum(part() is not None for part in alive)
    assert left == 20 - STEPS_PER_TURN // STEPS_PER_SLICE
    while loop.turn():
        now = sum(part() is not None for part in alive)
        assert left - now <= STEPS_PER_TURN // STEPS_PER_SLICE
        left = now
    assert not left


def test_freeing_runs_no_other_work_within_its_caller() -> None:
    loop, steps = Loop(), [1]
    loop.slices.begin_soon(steps.pop() for _ in range(1))
    loop.slices.lazy_free([[1]])
    assert steps == [1]
    loop.turn()
    assert steps == []


@pytest.mark.slow
def test_the_collector_never_has_very_many_new_objects_to_look_through() -> None:
    """It would not begin by itself: as many are freed as are made."""
    old, new = [[number] for number in range(50_000)], list[list[int]]()

    def work() -> Work:
        while old:
            for _ in range(min(STEPS_PER_SLICE, len(old))):
                new.append([*old.pop()])
            yield STEPS_PER_SLICE

    loop = Loop()
    gc.collect()
    loop.slices.begin(work())
    counts = []
    while loop.turn():
        counts.append(len(gc.get_objects(generation=0)))
    assert len(new) == 50_000
    assert max(counts) < 5 * STEPS_PER_TURN


def test_begin_soon_defers_work_to_the_next_iteration() -> None:
    loop, done = Loop(), list[int]()

    def work() -> Work:
        done.append(1)
        yield 1

    loop.slices.begin_soon(work())
    assert not done
    loop.turn()
    assert done


def test_a_slice_ends_after_the_command_that_fills_it() -> None:
    commands = [[b"GET", b"k"]] * STEPS_PER_SLICE
    assert slice_end(commands, 0) == (STEPS_PER_SLICE // 2, STEPS_PER_SLICE)
    assert slice_end(commands, STEPS_PER_SLICE - 1) == (STEPS_PER_SLICE, 2)
    large = [b"DEL"] * (3 * STEPS_PER_SLICE)
    assert slice_end([large, large], 0) == (1, len(large))


def test_a_turn_ends_when_its_time_is_over_but_does_a_slice_in_any_case() -> None:
    loop, done = Loop(), list[str]()
    loop.slices = Slices(
        loop._call_soon, loop.errors.append, lambda: 2 * SLICES_TURN_SECONDS * len(done)
    )
    loop.begin("a", 3, done)
    counts = [len(done)]
    while loop.turn():
        counts.append(len(done))
    assert counts[:3] == [1, 2, 3]


def test_garbage_collection_counts_against_the_iteration_budget() -> None:
    loop, done, collections = Loop(), list[str](), list[str]()
    loop.slices = Slices(
        loop._call_soon, loop.errors.append, lambda: SLICES_TURN_SECONDS * len(collections)
    )
    loop.begin("a", 100, done)
    loop.turn()
    gc.callbacks.append(lambda phase, _: collections.append(phase))
    try:
        while not collections:
            before = len(done)
            assert loop.turn()
    finally:
        gc.callbacks.pop()
    assert len(done) == before + 1


@pytest.mark.parametrize("kind", [list, tuple, dict.fromkeys, lambda each: dict(enumerate(each))])
def test_few_objects_are_freed_between_two_clock_checks(kind: Any) -> None:
    class Member:
        pass

    parts = [kind(Member() for _ in range(1000))]
    held = [*parts[0], *(parts[0].values() if isinstance(parts[0], dict) else ())]
    alive = weakref.WeakSet(each for each in held if isinstance(each, Member))
    del held
    counts = [1000, *(len(alive) for _ in freeing(parts))]
    assert counts[-1] == 0
    assert max(before - after for before, after in itertools.pairwise(counts)) == STEPS_PER_SLICE


def test_a_part_that_others_hold_stays_whole() -> None:
    shared = dict.fromkeys(range(100))
    assert sum(freeing([shared])) >= 100
    assert shared == dict.fromkeys(range(100))


def test_a_queue_keeps_half_of_a_slow_loop_but_does_not_double_a_single_pause():
    now, soon, turns = 0.0, [], []

    def work():
        nonlocal now
        while True:
            now += 0.001
            yield 1

    slices = Slices(soon.append, pytest.fail, lambda: now)
    slices.keeps_up = True
    slices.begin(work())
    for other_seconds in [0, 0, 0.06, 0.06, 0.06]:
        began = now = now + other_seconds
        soon.pop()()
        turns.append(now - began)
    assert turns == pytest.approx([0, 0, 0.02, 0.06, 0.06], abs=0.002)

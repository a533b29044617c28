from functools import partial

import pytest

from rafter_kv.server.script_effects.fiber import PAUSE_COST, Fiber
from tests.kv.fibers import run_in
from tests.kv.server.script_effects.kit import Loop


def test_a_fiber_pauses_when_its_work_adds_up() -> None:
    loop, done = Loop(), list[int]()
    fiber = Fiber(loop.slices)

    def work() -> None:
        for number in range(5):
            done.append(number)
            fiber.spend(PAUSE_COST // 2)

    fiber.start(work)
    assert done == [0, 1]
    loop.run()
    assert (done, fiber.is_done) == ([0, 1, 2, 3, 4], True)


@pytest.mark.parametrize("is_nested", [False, True])
def test_work_that_takes_longer_than_its_cost_says_pauses_by_the_clock(is_nested):
    loop, turns = Loop(), []
    loop.slices.now_seconds = lambda: 0.002 * len(turns)
    fiber, turn = Fiber(loop.slices), 0

    def work():
        for _ in range(200):
            turns.append(turn)
            if is_nested:
                inner = Fiber(loop.slices)
                inner.run_within(fiber, partial(inner.spend, 10))
            else:
                fiber.spend(10)

    assert fiber.begin(work)
    rest = fiber.rest()
    while not fiber.is_done:
        turn += 1
        next(rest, None)
    assert all(0.005 < 0.002 * turns.count(each) < 0.05 for each in range(turn))
    assert 0.002 * turns.count(turn) < 0.05


def test_a_waiting_fiber_continues_only_after_it_is_woken() -> None:
    loop = Loop()
    fiber = Fiber(loop.slices)
    fiber.start_soon(fiber.wait)
    done = []
    for step in (fiber.wake, loop.run, fiber.wake, fiber.wake, loop.run):
        step()
        done.append(fiber.is_done)
    assert (done, loop.errors) == ([False] * 4 + [True], [])


def test_a_cancelled_fiber_unwinds_at_once() -> None:
    loop, events = Loop(), list[str]()
    fiber = Fiber(loop.slices)

    def work() -> None:
        try:
            fiber.pause()
            events.append("continued")
        finally:
            events.append("unwound")

    fiber.start(work)
    fiber.cancel()
    assert events == ["unwound"]
    loop.run()
    assert (events, loop.errors) == (["unwound"], [])


def test_an_error_reaches_the_caller_and_spoils_no_later_fiber() -> None:
    slices = Loop().slices
    with pytest.raises(ValueError, match="invalid literal"):
        run_in(Fiber(slices), lambda: int("x"))
    assert run_in(Fiber(slices), lambda: 1) == 1


def test_a_fiber_can_cancel_the_one_that_started_it() -> None:
    loop = Loop()
    outer, inner = Fiber(loop.slices), Fiber(loop.slices)

    def cancel_outer() -> None:
        inner.pause()
        outer.cancel()

    def start_inner() -> None:
        inner.start(cancel_outer)
        outer.wait()

    outer.start(start_inner)
    loop.run()
    assert (outer.is_done, inner.is_done, loop.errors) == (True, True, [])


@pytest.mark.parametrize(
    ("target", "action", "expected"),
    [
        ("guest", "wake", ["guest", "host"]),
        ("host", "wake", ["guest", "host"]),
        ("guest", "cancel", ["host"]),
        ("host", "cancel", []),
    ],
)
def test_a_fiber_within_another_suspends_both_and_can_be_cancelled_alone(
    target: str, action: str, expected: list[str]
) -> None:
    loop, ended = Loop(), list[str]()
    host, guest = Fiber(loop.slices), Fiber(loop.slices)

    def inner() -> None:
        guest.wait()
        guest.pause()
        ended.append("guest")

    def outer() -> None:
        guest.run_within(host, inner)
        ended.append("host")

    host.start(outer)
    loop.run()
    assert not ended
    getattr(guest if target == "guest" else host, action)()
    loop.run()
    assert (ended, host.is_done, guest.is_done, loop.errors) == (expected, True, True, [])


def test_a_fiber_that_runs_slices_while_it_is_cancelled_does_not_resume_itself() -> None:
    loop = Loop()
    fiber = Fiber(loop.slices)

    def work() -> None:
        try:
            fiber.pause()
        finally:
            loop.slices.lazy_free([[1]])

    fiber.start(work)
    fiber.cancel()
    loop.run()
    assert (fiber.is_done, loop.errors) == (True, [])

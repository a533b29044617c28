"""The lanes of a shard: how many there are, and what is told on them in bulk."""

import itertools
from collections.abc import Callable
from typing import Any

import pytest

from rafter_kv.data.machine.steps import FORGET, TOGETHER
from rafter_kv.server.front_end.in_flight.reply_slot import Replies
from rafterd.kv_service.router import lanes
from rafterd.kv_service.router.lanes import RouterLanes
from rafterd.multiraft.routing.clock import Clock
from tests.daemon.lock_bench import COORDINATOR, LockBench


class FakeRouter:
    """Keeps what goes over the lanes."""

    def __init__(self) -> None:
        self.steps: list[tuple[int, int, list[list[bytes]], Replies]] = []
        self.closed: list[set[int]] = []

    def begin_lane(self, lane: int) -> None:
        pass

    def submit_on_lane(self, *step: Any) -> None:
        self.steps.append(step)

    def close_lanes(self, lanes: set[int]) -> None:
        self.closed.append(lanes)


def lanes_of(router: Any) -> RouterLanes:
    numbers = itertools.count(2, 2)
    take: Callable[[int], int] = lambda _bits: next(numbers)  # noqa: E731
    return RouterLanes(router, Clock(lambda: 7.0, lambda: 5.0), take, 1 << 20)


def test_finished_transactions_are_reported_in_batches() -> None:
    router = FakeRouter()
    own = lanes_of(router)
    numbers = [own.new_number() for _ in range(3)]
    own.forget(4, numbers[0])
    own.forget(5, numbers[1])
    own.forget(4, numbers[2])
    own.tick()
    words = [b"%d" % number for number in numbers]
    assert [(group, commands) for _, group, commands, _ in router.steps] == [
        (4, [[TOGETHER], [FORGET, words[0], words[2]]]),
        (5, [[TOGETHER], [FORGET, words[1]]]),
    ]
    assert own.in_flight == 2
    for *_, slot in router.steps:
        slot.complete()
    assert own.in_flight == 0
    own.tick()
    assert len(router.steps) == 2


def test_finished_transactions_gather_for_a_while_unless_they_fill_a_batch() -> None:
    router = FakeRouter()
    own = lanes_of(router)
    for count, batches in [(1, 1), (1, 1), (lanes.FORGOTTEN_MAX, 2), (0, 2)]:
        for number in range(count):
            own.forget(4, number)
        own.tick()
        assert len(router.steps) == batches
    own.housekeep()
    own.tick()
    assert len(router.steps) == 3


@pytest.mark.interpreted
def test_the_lane_count_equals_the_peak_of_concurrent_transactions(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(lanes, "LANES_MAX", 2)
    own = lanes_of(FakeRouter())
    assert [own.take(), own.take(), own.take()] == [1, 2, 0]
    own.give_back(2)
    assert own.take() == 2


def test_idle_lanes_free_their_state() -> None:
    router = FakeRouter()
    own = lanes_of(router)
    for lane in [own.take() for _ in range(3)]:
        own.give_back(lane)
    for _ in range(2 * lanes.UNUSED_SECONDS):
        own.give_back(own.take())
        own.housekeep()
    assert router.closed == [{1, 2}, {1, 2}]


@pytest.mark.slow
@pytest.mark.parametrize("is_decided", [False, True])
def test_locks_last_while_their_coordinator_lives_and_one_lease_longer(is_decided: bool) -> None:
    bench = LockBench()
    bench.lock(7, "k")
    bench.wait(3)
    assert all(machine.holds for _, machine in bench.replicas_of(1))
    if is_decided:
        assert bench.results(bench.send_step("DECIDE 7 1", group=3))[0] == "+OK"
    bench.kill(COORDINATOR)
    bench.wait(1.0)
    assert bench.results(bench.send("GET k")) == [b"10" if is_decided else None]

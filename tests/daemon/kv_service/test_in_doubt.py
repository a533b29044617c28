"""Recovery of in-doubt transactions."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from rafter_core.sessions.served_machine import ServedMachine
from rafter_kv.data.machine.steps import FINISH, NO_SPACE, RESOLVE, TIMING, UNKNOWN
from rafter_kv.data.state.transactions import CommittedTransaction
from rafter_kv.results import OK, Result
from rafter_kv.server.front_end.in_flight.reply_slot import Replies
from rafterd.kv_service.in_doubt import InDoubtTransactions
from rafterd.kv_service.router.lanes import LANES_MAX, RouterLanes
from rafterd.multiraft.routing.clock import Clock
from rafterd.multiraft.routing.group_time import GroupTime

NOW_MS = 1_000_000


class Service:
    """A group whose transactions have all grown old."""

    is_settled = has_transactions = True
    has_leases = False
    time = GroupTime(Clock(lambda: 7.0, lambda: 5.0), ServedMachine())

    def __init__(self) -> None:
        self.holds: list[tuple[int, int]] = []
        self.outcomes: list[tuple[int, CommittedTransaction]] = []
        self.waiting_count = 0
        self.locked_keys = self

    def now_ms(self) -> int:
        return 0

    @property
    def prepared_count(self) -> int:
        return len(self.holds)

    def expired(self, _now_ms: int) -> list[tuple[int, int]]:
        return self.holds

    def old_outcomes(self, _age_ms: int, _now_ms: int) -> list[tuple[int, CommittedTransaction]]:
        return self.outcomes


class Shard:
    """The leader of group 1, and the steps that it sends."""

    feature_level = 1

    def __init__(self) -> None:
        self.steps: list[tuple[int, list[list[bytes]], Replies]] = []
        router: Any = self
        clock: Any = SimpleNamespace(epoch_ms=NOW_MS, elapsed_ms=lambda: 0)
        self.lanes = RouterLanes(router, clock, lambda _: 0, 1 << 20)
        self.service = Service()
        services: Any = {1: self.service}
        self.unfinished = InDoubtTransactions(self.lanes, services)

    def begin_lane(self, lane: int) -> None:
        pass

    def submit_on_lane(
        self, _lane: int, group: int, commands: list[list[bytes]], slot: Replies
    ) -> None:
        self.steps.append((group, commands, slot))

    def answer(self, result: Result = OK) -> list[tuple[int, list[list[bytes]]]]:
        """Answer the steps in flight, and return each group's commands but TOGETHER and TIMING."""
        steps, self.steps = self.steps, []
        for _, commands, slot in steps:
            slot.replies = [result if result == UNKNOWN else OK, *[result] * (len(commands) - 1)]
            slot.complete()
        assert all(commands[2][0] == TIMING for _, commands, _ in steps if len(commands) > 2)
        return [(group, [commands[1], *commands[3:]]) for group, commands, _ in steps]


def test_a_prepared_part_follows_the_decision_of_its_coordinator_group() -> None:
    cases: list[tuple[list[Result], list[list[bytes]]]] = [
        ([0], [[FINISH, b"7", b"0"]]),
        ([1, [[b"DEL", b"k"]]], [[FINISH, b"7", b"1"], [b"DEL", b"k"]]),
    ]
    for answer, last in cases:
        shard = Shard()
        shard.service.holds = [(7, 3)]
        shard.unfinished.poll()
        shard.unfinished.poll()
        assert shard.answer(answer) == [(3, [[RESOLVE, b"7", b"1"]])]
        assert shard.answer() == [(1, last)]
        assert shard.lanes.in_flight == 0


@pytest.mark.parametrize(("age_ms", "is_left"), [(2, True), (600, False), (-60_000, False)])
def test_a_fresh_commit_is_left_to_the_shard_that_needs_its_results(
    age_ms: int, is_left: bool
) -> None:
    shard = Shard()
    shard.service.holds = [(7, 3)]
    shard.unfinished.poll()
    _, _, slot = shard.steps.pop()
    slot.replies = [OK, [1, []], NOW_MS - age_ms]
    slot.complete()
    assert shard.answer() == ([] if is_left else [(1, [[FINISH, b"7", b"1"]])])
    shard.unfinished.tick()
    assert shard.answer(NO_SPACE) == [(3, [[RESOLVE, b"7", b"1"]])]


def test_a_full_coordinator_group_is_asked_again() -> None:
    shard = Shard()
    shard.service.holds = [(7, 3)]
    for _ in range(2):
        shard.unfinished.poll()
        assert shard.answer(NO_SPACE) == [(3, [[RESOLVE, b"7", b"1"]])]
        assert not shard.steps


def test_an_outcome_is_sent_to_all_participants_and_forgotten() -> None:
    shard = Shard()
    shard.service.outcomes = [(7, CommittedTransaction(0, [3, 4], {3: [(b"DEL", b"k")]}))]
    shard.unfinished.poll()
    assert shard.answer(UNKNOWN) == [(4, [[FINISH, b"7", b"1"]])]
    assert shard.answer() == [(3, [[FINISH, b"7", b"1"], [b"DEL", b"k"]])]
    shard.lanes.tick()
    assert shard.answer() == [(1, [[b"RAFTER.FORGET", b"7"]])]


def test_without_a_free_lane_it_is_tried_later() -> None:
    shard = Shard()
    lanes = [shard.lanes.take() for _ in range(LANES_MAX)]
    shard.service.holds = [(7, 3)]
    shard.service.outcomes = [
        (8, CommittedTransaction(0, [3], {})),
        (9, CommittedTransaction(0, [], {})),
    ]
    shard.unfinished.poll()
    assert not shard.steps
    assert shard.lanes.in_flight == LANES_MAX
    shard.lanes.give_back(lanes[0])
    assert shard.lanes.take() == lanes[0]
    assert not shard.lanes.take()

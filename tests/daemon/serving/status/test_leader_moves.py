"""RAFTER.LEAD: what is refused at once, what is waited for, and for how long."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, cast

import pytest

from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafterd.multiraft.shared import SharedState
from rafterd.serving.status.leader_moves import MOVES_MAX, LeaderMoves
from tests.daemon.shard_kit import make_config
from tests.kv.fake_front_end import FakeFrontEnd


class Bench:
    """One shard of node 1 of three; its timers run when the test says so."""

    def __init__(self, directory: Path) -> None:
        self.shared = SharedState(1, 2)
        self.asked: list[tuple[int, int]] = []
        self.is_reachable = True
        self.now_seconds = 0.0
        self.timers: list[Callable[[], None]] = []
        config = make_config(directory, nodes=3, groups=2, cluster__replication=2)
        self.moves = LeaderMoves(
            members=config.members,
            shared=self.shared,
            leadership=cast("Any", self),
            now_seconds=lambda: self.now_seconds,
            call_later=lambda _, action, *arguments: self.timers.append(lambda: action(*arguments)),
            schedule=lambda: None,
        )

    def request_takeover(self, node: int, group: int) -> bool:
        if self.is_reachable:
            self.asked.append((node, group))
        return self.is_reachable

    def move(self, group: int, node: int) -> ReplySlot:
        slot = ReplySlot(RespConnection(FakeFrontEnd()), 1, 0)
        self.moves.request(group, node, slot, 0)
        return slot

    def poll(self) -> None:
        timers, self.timers = self.timers, []
        for timer in timers:
            timer()


@pytest.fixture
def bench(tmp_path: Path) -> Bench:
    return Bench(tmp_path)


def answer(slot: ReplySlot) -> Any:
    return slot.replies[0] if not slot.waiting else None


def test_the_node_is_asked_once_and_the_reply_comes_when_it_leads(bench: Bench) -> None:
    bench.shared.set_route(1, 3, 4)
    slot = bench.move(1, 2)
    bench.poll()
    assert answer(slot) is None
    bench.shared.set_route(1, 2, 5)
    bench.poll()
    assert answer(slot) == "+OK"
    assert bench.asked == [(2, 1)]
    assert not bench.timers


def test_an_impossible_move_is_refused_at_once(bench: Bench) -> None:
    assert answer(bench.move(3, 1)).startswith("-ERR there is no group 3")
    assert answer(bench.move(0, 1)).startswith("-ERR there is no group 0")
    assert answer(bench.move(1, 1)).startswith("-ERR node 1 has no replica of group 1")
    assert not bench.asked


@pytest.mark.parametrize(
    ("seconds", "polls"), [(0.05, 80), (0.5, 80), (31.0, 4)], ids=["idle", "slow", "stalling"]
)
def test_a_timeout_says_whether_the_node_was_reached(
    bench: Bench, seconds: float, polls: int
) -> None:
    asked = bench.move(1, 2)
    bench.is_reachable = False
    unreachable = bench.move(1, 3)
    for _ in range(polls):
        bench.now_seconds += seconds
        assert (answer(asked), answer(unreachable)) == (None, None)
        bench.poll()
    assert answer(asked).startswith("-TIMEOUT Node 2 has not taken over group 1")
    assert answer(unreachable) == "-ERR node 3 cannot be reached"


def test_the_number_of_pending_moves_is_limited(bench: Bench) -> None:
    slots = [bench.move(1, 2) for _ in range(MOVES_MAX)]
    assert answer(bench.move(1, 2)).startswith("-BUSY")
    bench.shared.set_route(1, 2, 5)
    bench.poll()
    assert {answer(slot) for slot in slots} == {"+OK"}
    assert answer(bench.move(1, 2)) == "+OK"

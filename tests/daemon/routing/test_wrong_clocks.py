"""Transactions over groups whose logs tell different times: each client is told the time of day."""

from __future__ import annotations

from collections import deque
from typing import Any

import pytest

from rafter_core.slices import Slices
from rafter_kv.front_end.reply_slot import Replies, deliver
from rafter_kv.front_end.transaction_lanes import TransactionLanes
from rafter_kv.results import Result
from rafter_kv.several_groups.joint_commands import JointCommands
from rafter_kv.several_groups.transaction import GroupPart, execute_across
from rafter_kv.slots import group_by_slot, slot_of
from tests.daemon.fakes import FakeConnection, reraise
from tests.daemon.routing.test_group_service import Bench

TABLE = group_by_slot(2)
UNTIL = 1_060_000
"""A time of day; it is 1,000,000."""


class Lanes(TransactionLanes):
    """Leads to two groups. The time of the log of the first is an hour ahead."""

    def __init__(self) -> None:
        super().__init__()
        self.benches = {1: Bench(log_ms=4_600_000).lead(), 2: Bench().lead()}
        self.waiting: deque[tuple[int, list[list[bytes]], Replies]] = deque()
        self.steps = dict.fromkeys(self.benches, 0)

    def take(self) -> int:
        return 1

    def give_back(self, lane: int) -> None:
        assert lane == 1

    def new_number(self) -> int:
        return 7

    def now_ms(self) -> int:
        return 1_000_000

    def forget(self, home: int, number: int) -> None:
        assert (home, number) == (2, 7)

    def submit(self, lane: int, group: int, commands: list[list[bytes]], slot: Replies) -> None:
        assert lane == 1
        self.waiting.append((group, commands, slot))

    def run(self) -> None:
        """Have the groups execute the steps until there are none."""
        while self.waiting:
            group, commands, slot = self.waiting.popleft()
            bench, count = self.benches[group], len(commands)
            self.steps[group] += 1
            bench.put("step", commands, [*range(count)], sequence=self.steps[group])
            bench.scheduler.pass_time()
            bench.turn()
            bench.acknowledge()
            ((_, _, results),) = bench.taken()
            deliver([slot] * count, range(count), results)


class _Results(Replies):
    def complete(self) -> None:
        """Leave them where they are."""


def execute(lanes: Lanes, texts: list[str], *, is_joint: bool) -> list[Result]:
    """Execute commands of one key each as a transaction, and return their results."""
    words = [text.encode().split() for text in texts]
    slot, outcomes = _Results(FakeConnection(), len(words)), list[Result]()
    joint = JointCommands(TABLE) if is_joint else None
    parts = {1: GroupPart(), 2: GroupPart()}
    for position, command in enumerate(words):
        if joint is None:
            parts[TABLE[slot_of(command[1])]].add(command, True, slot, position)
        else:
            joint.add_key((0, command[1]))
            joint.add(command, slot, position)
    front: Any = FakeConnection()
    front.lanes, front.slices = lanes, Slices(lambda _: None, reraise)
    execute_across(front, parts, FakeConnection(), outcomes.append, joint)
    lanes.run()
    assert outcomes == ["+OK"]
    return slot.replies


@pytest.mark.parametrize("is_joint", [False, True])
def test_deadlines_are_the_same_times_of_day_in_all_groups(is_joint: bool) -> None:
    lanes, (first, second) = Lanes(), ("b", "a")
    assert [TABLE[slot_of(key.encode())] for key in (first, second)] == [1, 2]
    for key in (first, second):
        assert execute(lanes, [f"SET {key} v PXAT {UNTIL}", f"GET {key}"], is_joint=is_joint)
    questions = [
        f"{name} {key}" for name in ("PEXPIRETIME", "EXPIRETIME") for key in (first, second)
    ]
    assert execute(lanes, questions, is_joint=is_joint) == [
        UNTIL,
        UNTIL,
        UNTIL // 1000,
        UNTIL // 1000,
    ]
    lives = execute(lanes, [f"PTTL {first}", f"PTTL {second}"], is_joint=is_joint)
    assert all(isinstance(life, int) and abs(life - 60_000) < 100 for life in lives)

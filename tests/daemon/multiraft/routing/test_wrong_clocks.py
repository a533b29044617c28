"""Cross-group transactions report wall-clock times, even if the groups' clocks differ."""

from __future__ import annotations

from collections import deque

import pytest

from rafter_core.sessions.completion import deliver
from rafter_core.slices import finish
from rafter_kv.results import Result
from rafter_kv.server.front_end.in_flight.reply_slot import Replies
from rafter_kv.server.front_end.in_flight.transaction import Step, Transaction
from rafter_kv.server.front_end.in_flight.transaction_lanes import TransactionLanes
from rafter_kv.server.transactions.coordinator import Coordinator
from rafter_kv.server.transactions.division import Division
from rafter_kv.server.transactions.static_commit import StaticCommit
from rafter_kv.slots import group_by_slot, slot_of
from tests.daemon.fakes import FakeConnection, script_environment
from tests.daemon.script_bench import ScriptBench

TABLE = group_by_slot(2)
UNTIL = 1_060_000
"""A time of day; it is 1,000,000."""
PREFIXES = {"job": [], "scripts": [b"EVAL", b"return redis.call(unpack(ARGV))", b"2", b"a", b"b"]}


class Lanes(TransactionLanes):
    """Leads to two groups. The time of the log of the first is an hour ahead."""

    def __init__(self) -> None:
        super().__init__()
        self.benches = {1: ScriptBench(log_ms=4_600_000), 2: ScriptBench()}
        self.waiting: deque[tuple[int, list[list[bytes]], Replies, bool]] = deque()
        self.number = 0

    def take(self) -> int:
        return 1

    def give_back(self, lane: int) -> None:
        assert lane == 1

    def new_number(self) -> int:
        self.number += 1024
        return self.number + 7

    def now_ms(self) -> int:
        return 1_000_000

    def forget(self, home: int, number: int) -> None:
        assert number in self.benches[home].machine.outcomes

    def submit(self, lane: int, group: int, commands: list[list[bytes]], slot: Replies) -> None:
        assert lane == 1
        self.waiting.append((group, commands, slot, True))

    def call(self, lane: int, group: int, commands: list[list[bytes]], slot: Replies) -> None:
        assert lane == 1
        self.waiting.append((group, commands, slot, False))

    def run(self) -> None:
        """Have the groups execute the steps until there are none."""
        self.benches[1].run()  # its loop also runs the coordinator
        while self.waiting:
            group, commands, slot, is_write = self.waiting.popleft()
            bench, count = self.benches[group], len(commands)
            bench.send("step", *commands, sequence=None if is_write else 0)
            bench.scheduler.pass_time()
            bench.run()
            ((_, _, results),) = bench.taken()
            deliver([slot] * count, range(count), results)
            self.benches[1].run()


class _Results(Replies):
    def complete(self) -> None:
        """Leave them where they are."""


def execute(lanes: Lanes, texts: list[str], way: str) -> list[Result]:
    """Execute commands of one key each as a transaction, and return their results."""
    words = [text.encode().split() for text in texts]
    slot, outcomes = _Results(FakeConnection(), len(words)), list[Result]()
    environment = script_environment(lanes, lanes.benches[1].fibers, lambda: 0.0, 2)
    steps = [Step(0, [*PREFIXES.get(way, ()), *each], slot, at) for at, each in enumerate(words)]
    transaction = Transaction(slot.connection, steps, outcomes.append)
    transaction.is_interactive = way != "parts"
    if way == "parts":
        division = Division(environment.front_end, transaction)
        finish(division.dividing())
        StaticCommit(lanes, division.parts, lambda _: division.succeed(), float).begin()
    else:
        Coordinator(environment).submit(transaction)
    lanes.run()
    assert outcomes == ["+OK"]
    return slot.replies


@pytest.mark.parametrize("way", ["parts", *PREFIXES])
def test_deadlines_have_the_same_wall_clock_time_in_all_groups(way: str) -> None:
    lanes, (first, second) = Lanes(), ("b", "a")
    assert [TABLE[slot_of(key.encode())] for key in (first, second)] == [1, 2]
    assert (
        execute(lanes, [f"SET {key} v PXAT {UNTIL}" for key in (first, second)], way) == ["+OK"] * 2
    )
    questions = [
        f"{name} {key}" for name in ("PEXPIRETIME", "EXPIRETIME") for key in (first, second)
    ]
    assert execute(lanes, questions, way) == [
        UNTIL,
        UNTIL,
        UNTIL // 1000,
        UNTIL // 1000,
    ]
    lives = execute(lanes, [f"PTTL {first}", f"PTTL {second}"], way)
    assert all(isinstance(life, int) and abs(life - 60_000) < 100 for life in lives)

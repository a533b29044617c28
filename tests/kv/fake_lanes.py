"""The way of transactions to the groups of a FakeFrontEnd. Nobody else is ever in the way."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING

from rafter_kv.front_end.reply_slot import Replies, deliver
from rafter_kv.front_end.transaction_lanes import TransactionLanes
from rafter_kv.machine.steps import begin_batch, fit_results
from rafter_kv.results import CHANGED
from rafter_kv.state.transactions import Transactions

if TYPE_CHECKING:
    from tests.kv.fake_front_end import FakeFrontEnd


class FakeLanes(TransactionLanes):
    """Executes steps as the state machines do, at the loop's next turn."""

    def __init__(self, front: FakeFrontEnd) -> None:
        super().__init__()
        self._front = front
        self._number = 0
        self.transactions = {group: Transactions() for group in front.groups}

    def take(self) -> int:
        return 1

    def give_back(self, lane: int) -> None:
        assert lane == 1

    def new_number(self) -> int:
        self._number += 1
        return self._number << 32 | 1

    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000

    def submit(self, lane: int, group: int, commands: list[list[bytes]], slot: Replies) -> None:
        assert lane == 1
        asyncio.get_running_loop().call_soon(self._run, group, commands, slot)

    def _run(self, group: int, commands: list[list[bytes]], slot: Replies) -> None:
        front, now_ms, count = self._front, time.time_ns() // 1_000_000, len(commands)
        watched = commands[0][1:]
        if front.watched_keys.are_unchanged(front.databases[group], watched, now_ms):
            results, waiting = begin_batch(self.transactions[group], commands, now_ms)
            results += [front.execute(group, [*command], now_ms) for command in waiting]
        else:
            results = [CHANGED] * count
        deliver([slot] * count, range(count), fit_results(results, count))

    def forget(self, home: int, number: int) -> None:
        self.transactions[home].forget([number])

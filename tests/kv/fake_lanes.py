"""Routes transactions to the groups of a FakeFrontEnd, without contention."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING

from rafter_core.sessions.completion import deliver
from rafter_core.sessions.outcome import RequestOutcome, Status
from rafter_kv.data.lua_runtime.runtime import ScriptStopped
from rafter_kv.data.machine.batch_rules import check_commands
from rafter_kv.data.machine.direct_requests import Execute
from rafter_kv.data.machine.effects import pack_effects
from rafter_kv.data.machine.step_execution import begin_batch, fit_results
from rafter_kv.data.machine.steps import TOGETHER, step_of
from rafter_kv.data.script_requests import (
    CALL,
    CLOSE,
    CROSS_GROUP,
    EXECUTE,
    KILL,
    LOST,
    OPEN,
    PREPARED,
)
from rafter_kv.data.state.databases import split_database
from rafter_kv.data.state.transactions import Transactions
from rafter_kv.results import CHANGED, OK, Result
from rafter_kv.server.front_end.in_flight.reply_slot import Replies
from rafter_kv.server.front_end.in_flight.transaction_lanes import TransactionLanes
from rafter_kv.server.script_effects.evaluator import Evaluator
from rafter_kv.server.script_effects.fiber import Fiber
from tests.kv.fibers import run_in

if TYPE_CHECKING:
    from tests.kv.fake_front_end import FakeFrontEnd


def as_of_router(result: Result) -> Result:
    """Give the text of an outage the type that a router gives it."""
    statuses = {"-TIMEOUT": Status.UNKNOWN, "-CLUSTERDOWN": Status.UNAVAILABLE}
    status = statuses.get(str(result).partition(" ")[0])
    return result if status is None else RequestOutcome(status, str(result))


class FakeLanes(TransactionLanes):
    """Executes steps and direct requests as leaders do, at the loop's next turn, without locks."""

    def __init__(self, front: FakeFrontEnd) -> None:
        super().__init__()
        self._front = front
        self._number = 0
        self.transactions = {group: Transactions() for group in front.groups}
        self.workspaces: dict[tuple[int, int], Evaluator | None] = {}
        """By group and transaction; None until the first call."""
        self.taken = 0
        self.fixed_ms = 0
        """The time of all groups, unless it is 0."""
        self.refusals: dict[bytes, list[str]] = {}
        """By the name of a request or step: answers to the next ones, which are not executed."""
        self.traffic: list[tuple[int, list[list[bytes]], list[Result]]] = []
        """Group, commands and results of all that was answered."""

    def take(self) -> int:
        self.taken += 1
        return 1

    def give_back(self, lane: int) -> None:
        assert lane == 1
        self.taken -= 1

    def new_number(self) -> int:
        self._number += 1
        return self._number << 32 | 1

    def now_ms(self) -> int:
        return self.fixed_ms or time.time_ns() // 1_000_000

    def submit(self, lane: int, group: int, commands: list[list[bytes]], slot: Replies) -> None:
        assert lane == 1
        asyncio.get_running_loop().call_soon(self._run, group, commands, slot)

    def call(self, lane: int, group: int, commands: list[list[bytes]], slot: Replies) -> None:
        check_commands([*map(tuple, commands)], False)
        self.submit(lane, group, commands, slot)

    def _run(self, group: int, commands: list[list[bytes]], slot: Replies) -> None:
        count = len(commands)
        step, number = step_of(commands)
        refusals = self.refusals.get(step or commands[0][0])
        results: list[Result]
        if refusals:
            results = [as_of_router(refusals.pop(0))] * count
            if step or commands[0][0] == CLOSE:
                self._close(group, number or int(commands[0][1]))
        elif commands[0][0] == TOGETHER:
            results = fit_results(self._step(group, commands), count)
        elif self._front.failure_of(group) is not None:
            results = [as_of_router(self._front.failure)] * count
        elif commands[0][0] == EXECUTE:
            self.traffic.append((group, commands, []))
            execute = self._front.coordinator.environment.execute_here
            request = Execute(commands[0])
            execute(request, lambda report: deliver([slot], [0], [report]))
            return
        else:
            results = self._answer(group, commands)
        self.traffic.append((group, commands, results))
        deliver([slot] * count, range(count), results)
        self._front.key_waits.poll()

    def _step(self, group: int, commands: list[list[bytes]]) -> list[Result]:
        front, now_ms = self._front, self.now_ms()
        evaluator = self._close(group, step_of(commands)[1])
        if commands[-1][0] == PREPARED:
            check_commands([*map(tuple, commands)], True)
            if evaluator is None:
                return [LOST] * len(commands)
            overlay = evaluator.overlay
            effects = pack_effects(overlay.now_ms, None, OK, overlay.chunks_since(0))
            commands = [*commands[:-1], effects]
        if not front.watched_keys.are_unchanged(front.databases[group], commands[0][1:], now_ms):
            return [CHANGED] * len(commands)
        results, waiting = begin_batch(
            self.transactions[group], commands, now_ms, front.databases[group]
        )
        return results + [front.execute(group, [*command], now_ms) for command in waiting]

    def _close(self, group: int, number: int) -> Evaluator | None:
        evaluator = self.workspaces.pop((group, number), None)
        if evaluator is not None:
            evaluator.overlay.close()
        return evaluator

    def _answer(self, group: int, commands: list[list[bytes]]) -> list[Result]:
        front, header = self._front, commands[0]
        name, number = header[0], int(header[1])
        if name == KILL:
            return [front.coordinator.environment.kill(number)]
        if name == OPEN:
            self.workspaces[group, number] = None
            return [[1, self.now_ms(), int(group in front.full_groups)]]
        if (group, number) not in self.workspaces:
            return [LOST] * len(commands)
        if name == CLOSE:
            self._close(group, number)
        if name != CALL:
            return [OK]
        evaluator = self.workspaces[group, number] or front.evaluator(group, int(header[4]))
        self.workspaces[group, number] = evaluator
        fiber = evaluator.overlay.fiber = Fiber(front.slices)
        try:
            results = run_in(
                fiber, lambda: [self._execute(group, evaluator, each) for each in commands[1:]]
            )
        except ScriptStopped as stop:
            return [stop.line] * len(commands)
        if CROSS_GROUP in results:
            return [CROSS_GROUP] * len(commands)
        return [[1, int(evaluator.overlay.written_bytes > 0)], *results]

    def _execute(self, group: int, evaluator: Evaluator, marked: Sequence[bytes]) -> Result:
        front, overlay = self._front, evaluator.overlay
        if marked[0] == TOGETHER:
            databases = front.databases[group]
            is_same = front.watched_keys.are_unchanged(databases, marked[1:], overlay.now_ms)
            return OK if is_same else CHANGED
        result = overlay.whole(evaluator.execute(*split_database(marked)))
        evaluator.check_size()
        return result

    def forget(self, home: int, number: int) -> None:
        self.transactions[home].forget([number])

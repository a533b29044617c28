"""Runs a search that is not part of a transaction.

It begins when the connection's earlier commands are answered, and later ones wait for it. One group
needs one read. Several are asked twice, with tickets; if writes cancel those repeatedly, the search
locks all groups as an interactive transaction.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from rafter_core.sessions.completion import deliver
from rafter_core.slices import Incremental
from rafter_kv.data.search.coordination import Groups, searching
from rafter_kv.data.search.protocol import BUILDING, CROWDED, INTERRUPTED, LOADING, OUTDATED
from rafter_kv.results import CommandError, Result
from rafter_kv.server.front_end.connection_state import Stage
from rafter_kv.server.front_end.in_flight.reply_slot import Answers
from rafter_kv.server.front_end.in_flight.transaction import Step, Transaction
from rafter_kv.server.front_end.poll_deadline import PollDeadline
from rafter_kv.server.front_end.wait_reasons import WaitReason, reason_of_refusal
from rafter_kv.server.script_effects.fiber import Fiber
from rafter_kv.server.script_effects.searches import grants_of
from rafter_kv.slot_table import MOVED

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection
    from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot

ATTEMPTS_MAX: Final = 2
"""Attempts with tickets, before a search locks."""
LOCKS_MAX: Final = 3
"""A suspended search is lost with its leader, so even one with locks may have to begin again."""
POLL_SECONDS: Final = 0.05
WAIT_SECONDS: Final = {BUILDING: 4.0, CROWDED: 1.0, LOADING: 30.0}
"""For how long a search asks again after each of these errors."""


def submit_search(
    connection: ClientConnection, command: list[bytes], slot: ReplySlot, position: int
) -> None:
    """Execute a command whose routing is SEARCH, and deliver its result."""
    search = _Search(connection, Step(connection.database, command, slot, position))
    connection.when_first(search.start)


class _Round(Groups):
    """The groups of the present slot table. If that changes, they all answer MOVED."""

    def __init__(self, connection: ClientConnection, fiber: Fiber, step: Step) -> None:
        self._connection, self._fiber, self._step = connection, fiber, step
        self._table = connection.groups.table
        super().__init__(len(self._table.groups), False)
        self.may_approximate = not connection.front_end.limits.exact_vector_search

    def asking(self, requests: list[list[bytes]]) -> Incremental[list[Result]]:
        yield len(requests)
        groups, fiber = self._connection.groups, self._fiber
        if groups.table is not self._table:
            return [MOVED]
        answers = Answers(self._connection, self.count, lambda _: fiber.wake())
        for at, group in enumerate(self._table.groups):
            if requests[at]:
                groups.submit(group, requests[at], False, answers, at)
            else:
                deliver((answers,), (at,), (None,))
        while answers.waiting:
            fiber.wait()
        self._step.charge(sum(answers.times))
        return [MOVED] if MOVED in answers.replies else answers.replies


class _Search:
    def __init__(self, connection: ClientConnection, step: Step) -> None:
        self._connection, self._step = connection, step
        self._hold = connection.hold(WaitReason.COMMAND)
        self._attempts = 0
        self._deadlines: dict[str, PollDeadline] = {}

    def start(self) -> None:
        fiber = Fiber(self._connection.front_end.slices)
        fiber.start(partial(self._attempt, fiber))

    def _attempt(self, fiber: Fiber) -> None:
        connection, command, protocol = (
            self._connection,
            self._step.command,
            self._step.slot.protocol,
        )
        groups = _Round(connection, fiber, self._step)
        fiber.lap()
        try:
            work = searching(groups, command, grants_of(connection.user, command), protocol)
            result = fiber.finish(work)
        except CommandError as error:
            result = error.line
        self._step.charge(fiber.lap())
        # Leave the fiber first, since the connection goes on with its next commands.
        connection.front_end.slices.call_soon(partial(self._ended, result))

    def _lock(self) -> None:
        connection, step = self._connection, self._step
        connection.front_end.clients.searches_locked_total += 1
        answers = Answers(connection, 1, self._unlocked)
        answers.charge_to(step.slot, step.position)
        transaction = Transaction(connection, [Step(step.database, step.command, answers, 0)])
        transaction.user = connection.packed_rules
        connection.front_end.coordinator.submit(transaction)

    def _unlocked(self, results: list[Result]) -> None:
        result = OUTDATED if results[0] == INTERRUPTED else results[0]
        self._connection.front_end.slices.call_soon(partial(self._ended, result))

    def _may_wait(self, error: str) -> bool:
        now_seconds = self._connection.front_end.slices.now_seconds()
        if error not in self._deadlines:
            self._deadlines[error] = PollDeadline(WAIT_SECONDS[error], now_seconds)
        return not self._deadlines[error].has_passed(now_seconds)

    def _ended(self, result: Result) -> None:
        connection, step = self._connection, self._step
        is_awaited = connection.state.stage is not Stage.CLOSED
        line = result if isinstance(result, str) and is_awaited else ""
        self._attempts += line == OUTDATED
        if line == OUTDATED and self._attempts >= ATTEMPTS_MAX + LOCKS_MAX:
            self._ended(INTERRUPTED)
        elif line == OUTDATED and self._attempts >= ATTEMPTS_MAX:
            self._lock()
        elif line in (OUTDATED, MOVED):
            self.start()
        elif line in WAIT_SECONDS and connection.state.is_open and self._may_wait(line):
            self._hold.change_reason(reason_of_refusal(line) or WaitReason.COMMAND)
            connection.call_later(self._deadlines[line].pause(POLL_SECONDS), self.start)
        else:
            deliver((step.slot,), (step.position,), (result,))
            self._hold.end()

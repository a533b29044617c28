"""Runs a search that is not part of a transaction.

It begins when the connection's earlier commands are answered, and later ones wait for it. One group
needs one read. Several are asked twice, with tickets; if writes cancel those repeatedly, the search
locks all groups as an interactive transaction.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Final

from rafter_core.sessions.completion import deliver
from rafter_kv.costs import Incremental
from rafter_kv.data.search.coordination import Groups, searching
from rafter_kv.data.search.protocol import BUILDING, LOADING, OUTDATED
from rafter_kv.results import CommandError, Result
from rafter_kv.server.front_end.connection_state import HoldReason
from rafter_kv.server.front_end.in_flight.reply_slot import Answers
from rafter_kv.server.front_end.in_flight.transaction import Step, Transaction
from rafter_kv.server.script_effects.fiber import Fiber
from rafter_kv.server.script_effects.searches import grants_of
from rafter_kv.slot_table import MOVED

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection
    from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot

ATTEMPTS_MAX: Final = 2
"""Attempts with tickets, before a search locks."""
POLL_SECONDS: Final = 0.05
POLLS_MAX: Final = {BUILDING: 80, LOADING: 600}
"""How often a search asks again after each of these errors."""


def submit_search(
    connection: ClientConnection, command: list[bytes], slot: ReplySlot, position: int
) -> None:
    """Execute a command whose routing is SEARCH, and deliver its result."""
    search = _Search(connection, Step(connection.database, command, slot, position))
    connection.when_first(search.start)


class _Round(Groups):
    """The groups of the present slot table. If that changes, they all answer MOVED."""

    def __init__(self, connection: ClientConnection, fiber: Fiber) -> None:
        self._connection, self._fiber = connection, fiber
        self._table = connection.groups.table
        super().__init__(len(self._table.groups), False, connection.front_end.feature_level)

    def asking(self, requests: list[list[bytes]]) -> Incremental[list[Result]]:
        yield len(requests)
        groups, fiber = self._connection.groups, self._fiber
        if groups.table is not self._table:
            return [MOVED]
        answers = Answers(self._connection, self.count, lambda _: fiber.wake())
        for at, group in enumerate(self._table.groups):
            groups.submit(group, requests[at], False, answers, at)
        while answers.waiting:
            fiber.wait()
        return [MOVED] if MOVED in answers.replies else answers.replies


class _Search:
    def __init__(self, connection: ClientConnection, step: Step) -> None:
        self._connection, self._step = connection, step
        self._hold = connection.hold(HoldReason.COMMAND)
        self._attempts = 0
        self._polls: dict[str, int] = {}

    def start(self) -> None:
        fiber = Fiber(self._connection.front_end.slices)
        fiber.start(partial(self._attempt, fiber))

    def _attempt(self, fiber: Fiber) -> None:
        connection, step = self._connection, self._step
        grants = grants_of(connection.user, step.command)
        work = searching(_Round(connection, fiber), step.command, grants, step.slot.protocol)
        try:
            result = fiber.finish(work)
        except CommandError as error:
            result = error.line
        # Leave the fiber first, since the connection goes on with its next commands.
        connection.front_end.slices.call_soon(partial(self._ended, result))

    def _ended(self, result: Result) -> None:
        connection, step = self._connection, self._step
        line = result if isinstance(result, str) and connection.state.is_open else ""
        self._attempts += line == OUTDATED
        if line == OUTDATED and self._attempts >= ATTEMPTS_MAX:
            connection.front_end.clients.searches_locked_total += 1
            transaction = Transaction(connection, [step], lambda _: self._hold.end())
            transaction.user = connection.user.packed_rules
            connection.front_end.coordinator.submit(transaction)
        elif line in (OUTDATED, MOVED):
            self.start()
        elif self._polls.get(line, 0) < POLLS_MAX.get(line, 0):
            self._polls[line] = self._polls.get(line, 0) + 1
            connection.call_later(POLL_SECONDS, self.start)
        else:
            deliver((step.slot,), (step.position,), (result,))
            self._hold.end()

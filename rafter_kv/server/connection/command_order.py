"""Keeps the commands of one connection in order when they go to several groups.

The plain data commands of one reply slot are a *run*. A run for the same single group as the one
before it is submitted at once, since a group keeps the order. Any other waits until the earlier
slots are answered. The runs that have gathered by then are executed as one transaction.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from rafter_core.sessions.outcome import RequestOutcome, Status
from rafter_kv.results import Result
from rafter_kv.server.front_end.front_end import ClientConnection
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafter_kv.server.front_end.in_flight.transaction import Step, Transaction
from rafter_kv.server.transactions.contention import COMMIT_BYTES, size_of
from rafter_kv.server.transactions.planner import LOGGED, plan
from rafter_kv.server.transactions.single_group import as_block

AFTER_FAILURE: Final = RequestOutcome(
    Status.UNAVAILABLE,
    "-CLUSTERDOWN An earlier command of this connection has failed; nothing was executed",
)


def is_ordered(connection: ClientConnection) -> bool:
    """Return whether a connection's order has to hold across groups."""
    return connection.front_end.limits.orders_across_groups and not connection.answers_for_shard


def has_outage(replies: list[Result]) -> bool:
    """Return whether a command has failed because its group was not available."""
    return any(type(reply) is RequestOutcome and reply.is_outage for reply in replies)


class CommandOrder:
    """The runs of one connection. Its flow control bounds them; `slots` are its unsent replies."""

    def __init__(self, connection: ClientConnection, slots: list[ReplySlot]) -> None:
        self._connection = connection
        self._slots = slots
        self._recorded: list[Step] = []
        self._waiting: deque[tuple[ReplySlot, list[Step]]] = deque()
        # Where the unanswered commands went, if to one group, and by which slot table.
        self._group = self._epoch = 0
        self._is_advancing = False

    @property
    def is_idle(self) -> bool:
        """Whether no run waits."""
        return not self._waiting

    def add(self, command: list[bytes], hash_slot: int, slot: ReplySlot, position: int) -> None:
        """Add a command to the current run; see `Step`."""
        step = Step(self._connection.database, command, slot, position)
        step.hash_slot = hash_slot
        self._recorded.append(step)

    def add_transaction(self, transaction: Transaction) -> None:
        """Add a small MULTI to the current run."""
        self._recorded += as_block(transaction)

    def fence(self) -> None:
        """Make the next run wait for all earlier slots, since one has a command outside any run."""
        self._group = 0

    def end_run(self, slot: ReplySlot) -> None:
        """Execute the commands that were added for a slot, once earlier runs allow it."""
        run = self._recorded
        if not run:
            return
        self._recorded = []
        if self._waiting or not self._start(run, self._slots[0] is slot):
            self._waiting.append((slot, run))
            self.advance()

    def refuse_waiting(self) -> None:
        """Refuse the waiting runs that write: a command before them may still be executed."""
        refused = [run for _, run in self._waiting if _writes(run)]
        self._waiting = deque([each for each in self._waiting if not _writes(each[1])])
        for run in refused:
            Transaction(self._connection, run).finish(AFTER_FAILURE)

    def advance(self) -> None:
        """Start the waiting runs if all earlier slots are answered."""
        if self._is_advancing:
            return
        self._is_advancing = True
        while self._waiting and self._is_first(self._waiting[0][0]):
            _, run = self._waiting.popleft()
            size_bytes = _size(run) if self._waiting else 0
            while self._waiting:
                size_bytes += _size(self._waiting[0][1])
                if size_bytes > COMMIT_BYTES:
                    break
                run += self._waiting.popleft()[1]
            self._start(run, True)
        self._is_advancing = False

    def _is_first(self, own: ReplySlot) -> bool:
        return next((slot for slot in self._slots if slot.waiting), None) is own

    def _start(self, run: list[Step], is_first: bool) -> bool:
        """Submit a run unless it could overtake earlier commands; return whether it was."""
        front_end = self._connection.front_end
        transaction, table = Transaction(self._connection, run), front_end.table
        chosen = plan(transaction, table)
        group = chosen.group if chosen.is_plain else 0
        is_same = group == self._group and table.epoch == self._epoch
        if not (is_first or (group and is_same)):
            return False
        self._group, self._epoch = group, table.epoch
        front_end.coordinator.submit(transaction)
        return True


def _writes(run: list[Step]) -> bool:
    return any(step.command[0] in LOGGED for step in run)


def _size(run: list[Step]) -> int:
    return sum([size_of(step.command) for step in run])

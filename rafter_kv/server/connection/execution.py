"""Makes transactions of EXEC and of single commands that use several groups.

The data commands of a MULTI are its steps. The connection runs the others itself, after the commit.

An `_Execution` owns the replies to one MULTI's commands, and its connection's hold. Invariants:

- EXEC gets one reply: the array of all results, once the transaction has ended and every command
  has one, or else the transaction's failure.
- The connection's own commands run in their order, and only if the transaction was executed.
- If later commands could overtake a transaction, the connection is held until it has ended, unless
  `CommandOrder` keeps its place. That hold ends once, and never within the handler of EXEC.
"""

from __future__ import annotations

from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Final

from rafter_core.sessions.completion import deliver
from rafter_core.sessions.outcome import RequestOutcome, Status
from rafter_kv.data.command_spec import CommandSpec, Trait
from rafter_kv.data.commands.rename import parse_database
from rafter_kv.data.commands.scripts import RUNNING_SCRIPTS
from rafter_kv.data.commands.table import DATA_COMMANDS, names_with
from rafter_kv.data.machine.effects import MESSAGES
from rafter_kv.data.machine.stopwatch import TICKS_PER_MICROSECOND, ticks_of
from rafter_kv.resp.reply_encoding import Encoder
from rafter_kv.results import NO_ARRAY, CommandError, Result, is_error
from rafter_kv.server.commands.local_command import find_subcommand
from rafter_kv.server.commands.permissions import recheck, revoked_commands
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.connection.command_order import CommandOrder
from rafter_kv.server.connection.loading import loading_error
from rafter_kv.server.connection.sampled_commands import sample_transaction
from rafter_kv.server.connection.shown_commands import show_commands, shows_scripts, watch_scripts
from rafter_kv.server.connection.slot_rules import is_small
from rafter_kv.server.connection.tracked_commands import marks_writes, track_transaction
from rafter_kv.server.dispatch.splitter import ARGUMENTS_PER_PART_MAX
from rafter_kv.server.front_end.connection_state import ConnectionHold, Stage
from rafter_kv.server.front_end.front_end import ClientConnection
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING, Replies, ReplySlot
from rafter_kv.server.front_end.in_flight.transaction import Step, Transaction
from rafter_kv.server.front_end.message_hub import CHANNEL_KINDS
from rafter_kv.server.front_end.wait_reasons import WaitReason
from rafter_kv.server.transactions.outcomes import DONE
from rafter_kv.server.transactions.planner import (
    STEPS_AT_ONCE_MAX,
    STEPS_PER_PAGE,
    plan,
)

if TYPE_CHECKING:
    from rafter_core.slices import Work

_MONITOR: Final = "-ERR MONITOR isn't allowed for DENY BLOCKING client"
_MOVES: Final = frozenset(name for name in names_with(Trait.LIST_MOVE) if COMMANDS[name].blocking)
"""Blocking commands that return one value: without any, that is the null of a value."""
_FAST: Final = frozenset(name for name, spec in COMMANDS.items() if "fast" in spec.flags)
_SHORT_TICKS: Final = 20 * TICKS_PER_MICROSECOND
_TIMED_EVERY: Final = 16
"""In a pipeline of one short server command, such as PING, one measurement stands for so many."""
_MEMORY_USAGE: Final = b"MEMORY|USAGE"
"""It must not be logged. Unless the transaction is interactive anyway, it is executed afterward."""


def run_handler(
    connection: ClientConnection,
    spec: CommandSpec,
    command: list[bytes],
    slot: ReplySlot,
    position: int,
) -> Result:
    """Run a server command. Its result may be PENDING, and is then put into the slot later."""
    handler = spec.handler
    assert handler is not None, "the caller has looked"
    connection.current_slot, connection.current_position = slot, position
    ticks = slot.times[position - 1] if position % _TIMED_EVERY and slot.commands is None else 0
    if 0 < ticks < _SHORT_TICKS and spec.name in _FAST:
        result = handler(connection, command)
    else:
        began_seconds = monotonic()
        result = handler(connection, command)
        ticks = ticks_of(monotonic() - began_seconds)
    slot.times[position] += ticks
    connection.current_slot = None
    return result


def submit_held(connection: ClientConnection, steps: list[Step], is_tracked: bool = False) -> None:
    """Execute commands after the earlier ones are answered, and hold the connection meanwhile."""
    hold = connection.hold(WaitReason.COMMAND)
    transaction = Transaction(connection, steps, partial(_end_hold, hold))
    transaction.user = connection.packed_rules
    slot = steps[0].slot
    if is_tracked:
        track_transaction(connection, transaction)
    if shows_scripts(connection) and isinstance(slot, ReplySlot):
        watch_scripts(connection, transaction, slot)
    connection.when_first(partial(connection.front_end.coordinator.submit, transaction))


def _end_hold(hold: ConnectionHold, _outcome: RequestOutcome) -> None:
    hold.end()


def execute_alone(
    connection: ClientConnection, command: list[bytes], slot: ReplySlot, position: int
) -> None:
    """See `CommandSource.execute_alone`."""
    command[0] = _spec_of(command).name
    submit_held(connection, [Step(connection.database, command, slot, position)])


def execute_queued(connection: ClientConnection, order: CommandOrder | None) -> Result:
    """Answer EXEC for a client whose commands were all queued."""
    queued, watched, front_end = connection.queued, connection.watched, connection.front_end
    assert queued is not None, "see MULTI"
    connection.discard()
    commands = queued.commands
    forbidden = recheck(connection, [b"EXEC"], b"multi") if connection.is_checked else None
    if forbidden is not None:
        return f"-EXECABORT Transaction discarded because of: NOPERM {forbidden.text}"
    if connection.is_checked and (loading := loading_error(connection, commands)):
        return f"-EXECABORT Transaction discarded because of: {loading[1:]}"
    revoked = revoked_commands(connection, commands) if queued.needs_check else None
    if not commands and not watched:
        track_transaction(connection, Transaction(connection, []))
        return []
    sample_transaction(front_end.clients.statistics.sampler, commands, watched)
    fits_batch = not watched and is_small(queued) and not marks_writes(connection)
    execution = _Execution(connection, commands)
    transaction = Transaction(connection, [], execution.end)
    transaction.watched, transaction.is_atomic = watched, True
    if len(commands) > STEPS_AT_ONCE_MAX:
        execution.hold = connection.hold(WaitReason.COMMAND)
        front_end.slices.begin_soon(execution.submit_incrementally(transaction, revoked))
        return PENDING
    execution.sort_commands(transaction.steps, revoked, 0, len(commands))
    transaction.is_small = fits_batch and len(transaction.steps) > 0
    if transaction.is_small and order is not None:
        track_transaction(connection, transaction)
        order.add_transaction(transaction)
    else:
        execution.submit(transaction)
    return PENDING


def _spec_of(command: list[bytes]) -> CommandSpec:
    spec = COMMANDS[command[0]]
    found = find_subcommand(spec, command) if spec.subcommands else spec
    assert not isinstance(found, str), "it was checked before"
    return found


class _Arrival(Replies):
    """Keeps the reply to EXEC back until a script's message has arrived, as PUBLISH does."""

    __slots__ = ("_execution",)

    def __init__(self, execution: ReplySlot) -> None:
        super().__init__(execution.connection, 1)
        self._execution = execution

    def complete(self) -> None:
        self._execution.count_down()


class _Execution(ReplySlot):
    """Collects the replies to a MULTI's commands into the reply to EXEC."""

    __slots__ = (
        "_client",
        "_is_flat",
        "_is_interactive",
        "_large",
        "_messages",
        "_own",
        "_position",
        "_protocols",
        "_selected",
        "_slot",
        "hold",
    )

    def __init__(self, connection: ClientConnection, commands: list[list[bytes]]) -> None:
        super().__init__(connection, len(commands), 0)
        self._client = connection
        self._slot, self._position = connection.own_slot(), connection.current_position
        self._own: list[int] = []  # the commands that the connection answers
        self._large: list[int] = []  # the steps with many arguments
        self._is_flat = True  # whether no reply is an array
        self._protocols: list[int] = []  # of the replies, if HELLO has changed it
        self._messages: dict[int, list[list[bytes]]] | None = None
        self.hold: ConnectionHold | None = None
        self._selected, self._is_interactive = connection.database, -1  # see `sort_commands`
        self.waiting += 1  # until the transaction has ended
        self.requests = commands
        self.began_seconds = self._slot.began_seconds
        self.database = connection.database

    def sort_commands(
        self, steps: list[Step], revoked: dict[int, str] | None, begin: int, end: int
    ) -> None:
        """Append the next commands for the groups. Those in `revoked` get its errors instead."""
        database, is_interactive = self._selected, self._is_interactive
        for position in range(begin, end):
            command = self.requests[position]
            if revoked is not None and position in revoked:
                self.note(position, b"")
                deliver((self,), (position,), (revoked[position],))
                continue
            spec = _spec_of(command)
            self.note(position, spec.name)
            if spec.name == _MEMORY_USAGE and is_interactive < 0:
                is_needed = self._client.front_end.coordinator.is_needed
                is_interactive = int(any(map(is_needed, self.requests)))
            try:
                if spec.blocking is not None:
                    spec.blocking.timeout_seconds(command)
                elif spec.name == b"SELECT":
                    database = parse_database(command[1])
            except CommandError as error:
                deliver((self,), (position,), (error.line,))
                continue
            if self._is_own(spec, is_interactive > 0):
                self._own.append(position)
            else:
                command[0] = spec.name
                steps.append(Step(database, command, self, position))
                if len(command) > ARGUMENTS_PER_PART_MAX:
                    self._large.append(position)
        self._selected, self._is_interactive = database, is_interactive

    def _is_own(self, spec: CommandSpec, is_interactive: bool) -> bool:
        if spec.handler is None and spec.name != _MEMORY_USAGE:
            return False
        if spec.name not in DATA_COMMANDS:
            return True
        return spec.name == _MEMORY_USAGE and not is_interactive

    def submit(self, transaction: Transaction) -> None:
        """Start the transaction, and hold the connection if later commands could overtake it."""
        connection, front_end = self._client, self._client.front_end
        has_reports = self._prepare(transaction)
        is_plain = plan(transaction, front_end.table).is_plain
        if has_reports or self._own or not is_plain:
            self.hold = connection.hold(WaitReason.COMMAND)
        if self.hold is None or (is_plain and transaction.steps):
            front_end.coordinator.submit(transaction)
        else:
            connection.when_first(partial(front_end.coordinator.submit, transaction))

    def submit_incrementally(
        self, transaction: Transaction, revoked: dict[int, str] | None
    ) -> Work:
        """Sort many commands and start their transaction. The connection is held."""
        count = len(self.requests)
        for begin in range(0, count, STEPS_PER_PAGE):
            end = min(begin + STEPS_PER_PAGE, count)
            self.sort_commands(transaction.steps, revoked, begin, end)
            yield STEPS_PER_PAGE
        self._prepare(transaction)
        self._client.when_first(partial(self._client.front_end.coordinator.submit, transaction))

    def _prepare(self, transaction: Transaction) -> bool:
        """Complete the record of a transaction; return whether its scripts report their reads."""
        connection = self._client
        if not transaction.is_small:
            transaction.user = connection.packed_rules
            names = {*(self.commands or [self.command or b""])}
            if names & MESSAGES and names & RUNNING_SCRIPTS:
                # Only the messages that one shard sends stay in order.
                self._messages = {}
                transaction.messages, transaction.is_interactive = self._messages, True
            for position in self._large:
                self.shorten(position)
        own = [self.requests[position] for position in self._own]
        has_reports = track_transaction(connection, transaction, own)
        if shows_scripts(connection):
            watch_scripts(connection, transaction, self)
        return has_reports

    def end(self, outcome: RequestOutcome) -> None:
        """Take the outcome of the transaction."""
        connection = self._client
        # Within its handler, the commands after EXEC are not set aside yet.
        is_in_handler = connection.current_slot is self._slot
        if outcome is not DONE:
            reply: Result = [NO_ARRAY] if outcome.status is Status.WATCH_FAILED else outcome
            deliver((self._slot,), (self._position,), (reply,))
        elif self._messages:
            connection.front_end.slices.begin(self._end_incrementally(self._own, self._messages))
            return
        else:
            for at, position in enumerate(self._own):
                if connection.front_end.messages.turns.is_over():
                    connection.front_end.slices.begin_soon(
                        self._end_incrementally(self._own[at:], {})
                    )
                    return
                self._answer_own(position)
            self._count_end()
        if self.hold is not None and is_in_handler:
            connection.call_later(0.0, self.hold.end)
        elif self.hold is not None:
            self.hold.end()

    def _end_incrementally(self, own: list[int], messages: dict[int, list[list[bytes]]]) -> Work:
        """Run the connection's own commands, with the messages of each script in between."""
        hub = self._client.front_end.messages
        for position in sorted([*own, *messages]):
            if position not in messages:
                self._answer_own(position)
                yield 1
                continue
            for name, channel, message in messages.pop(position):
                arrival = _Arrival(self)
                if hub.publish(CHANNEL_KINDS[name], channel, message, arrival, 0) is PENDING:
                    self.waiting += 1
                yield 1
        self._count_end()
        if self.hold is not None:
            self.hold.end()

    def _count_end(self) -> None:
        self.waiting -= 1
        if not self.waiting:
            self.complete()

    def _answer_own(self, position: int) -> None:
        """Run a command that is about the connection. Only messages outlive a lost client."""
        connection, command = self._client, self.requests[position]
        result: Result = None
        if command[0] == b"MONITOR":
            result = _MONITOR
        elif connection.state.stage is not Stage.CLOSED or command[0] in MESSAGES:
            protocol, count = connection.protocol, len(self.replies)
            result = run_handler(connection, COMMANDS[command[0]], command, self, position)
            if connection.protocol != protocol:
                self._protocols = self._protocols or [protocol] * count
                self._protocols[position:] = [connection.protocol] * (count - position)
        if result is not PENDING:
            self.replies[position] = result
            self.waiting -= 1

    def complete(self) -> None:
        """Answer EXEC, and add its commands to the connection's statistics."""
        if len(self.requests) > STEPS_AT_ONCE_MAX:
            self._client.front_end.slices.begin_soon(self._complete_incrementally())
        else:
            self._inspect(0, len(self.replies))
            self._answer()

    def _complete_incrementally(self) -> Work:
        commands = self.requests
        for begin in range(0, len(commands), STEPS_PER_PAGE):
            self._inspect(begin, min(begin + STEPS_PER_PAGE, len(commands)))
            yield STEPS_PER_PAGE // 8
        self._answer()
        while commands:  # they stay whole, since batches may still have them
            del commands[-STEPS_PER_PAGE:]
            yield STEPS_PER_PAGE // 8

    def _inspect(self, begin: int, end: int) -> None:
        results = self.replies
        for position in range(begin, end):
            result = results[position]
            if isinstance(result, str):
                self.has_errors = self.has_errors or is_error(result)
            elif not (result is None or isinstance(result, (bytes, int))):
                self._is_flat = False
                if self.requests[position][0] in _MOVES and result == [NO_ARRAY]:
                    results[position] = None

    def _answer(self) -> None:
        connection, results, now_seconds = self._client, self.replies, monotonic()
        if connection.front_end.clients.statistics.count(self, now_seconds):
            show_commands(connection, self, now_seconds)
        self._slot.times[self._position] += self.total_ticks()
        reply: Result = results
        if self._own or not self._is_flat:
            protocols = self._protocols or [self.protocol] * len(results)
            reply = Encoder.of_array(len(results), results, protocols)
        deliver((self._slot,), (self._position,), (reply,))

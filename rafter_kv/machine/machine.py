"""The replicated state machine of a key-value group.

It turns committed entries into changes of a key space, once each however often a router repeats a
batch. The outcome is a function of the log: the time is the entry's stamp, and what the leader
attaches to an entry (its decoded batches) saves work and changes nothing.
"""

from collections.abc import Callable, Generator, Sequence
from typing import Any, Final

from mypy_extensions import mypyc_attr

from rafter_core.entries import new_tuple
from rafter_core.long_bytes import LongBytes
from rafter_core.sessions.batch import (
    Batch,
    BatchError,
    PayloadError,
    gather_pieces,
    unpack_commands,
    unpack_in_slices,
    unpack_payload,
    unpacking_commands,
)
from rafter_core.sessions.batch import BatchOutcome as BatchOutcome  # noqa: PLC0414 - re-exported
from rafter_core.sessions.session import BatchStatus, Session
from rafter_core.slices import slice_end
from rafter_core.state_machine import Update
from rafter_kv.data_commands.newer_payloads import NEWER_LEVEL
from rafter_kv.data_commands.table import OPERATIONS, READ_OPERATIONS
from rafter_kv.machine.admission import admitted, with_newer_payloads
from rafter_kv.machine.batch_rules import REFUSED
from rafter_kv.machine.effects import EFFECTS, MESSAGES, replay
from rafter_kv.machine.key_watch import KeyWatch
from rafter_kv.machine.machine_state import MachineState
from rafter_kv.machine.reply_budget import ReplyBudget
from rafter_kv.machine.steps import (
    HOLD,
    TOGETHER,
    TRANSACTION,
    VERSION,
    WATCH,
    begin_batch,
    fit_results,
    step_of,
)
from rafter_kv.machine.store_budget import StoreBudget
from rafter_kv.migration.commands import COPY, MIGRATION_COMMANDS, execute_migration
from rafter_kv.results import (
    OK,
    Arguments,
    CommandError,
    LongCommand,
    LongResult,
    PagedArray,
    Result,
    finish,
)
from rafter_kv.script_requests import RUN
from rafter_kv.state.databases import without_mark
from rafter_kv.state.expired_fields import remove_expired_fields
from rafter_kv.state.keyspace import KeySpace

DUE_KEYS_PER_UPDATE_MAX: Final = 64
"""Keys past their deadline that one entry removes. Those left are hidden, and go with the next."""

_HEAD_BYTES: Final = 32
"""Of a packed batch: its first command has its name here."""


@mypyc_attr(allow_interpreted_subclasses=True)
class KeyValueMachine(MachineState):
    """Implements `rafter_core.state_machine.StateMachine`."""

    def __init__(self) -> None:
        super().__init__()
        self._watch: KeyWatch | None = None
        self.publish: Callable[[Arguments], None] | None = None
        """Takes each PUBLISH and SPUBLISH of scripts, in entries that this replica has proposed."""
        self.feature_level: Callable[[], int] = lambda: NEWER_LEVEL
        """That of the cluster, for `admit`. Applying an entry must not depend on it."""
        self.is_mid_entry = False
        """Whether an entry is half applied."""
        self.may_stop = False
        """Whether `update` may leave an entry to `update_in_slices` when a command takes long."""
        self._replies = ReplyBudget()
        self._stores = StoreBudget()
        # A command that takes long, with the commands from it on that `_run` has left.
        self._long_command: LongResult | None = None
        self._left: Sequence[Arguments] = ()
        # What is left of the batch and of the entry with that command.
        self._batch_rest: Generator[int, None, None] | None = None
        self._entry_rest: Generator[int, None, list[BatchOutcome]] | None = None

    def watch_with(self, watch: KeyWatch) -> None:
        """Have a watch hear of the changes that entries make."""
        self._watch = watch

    def admit(self, batch: Batch, pending: Sequence[Batch]) -> Batch:
        """Return the batch to propose behind `pending`: see `rafter_kv.machine.admission`."""
        if self.feature_level() >= NEWER_LEVEL:
            batch = with_newer_payloads(batch)
        return admitted(batch, pending, self._databases, self._stamp_ms)

    def open(self) -> int:
        """Start from nothing: the log and the snapshot under it are the only copy on disk."""
        return 0

    def update(self, updates: list[Update]) -> list[object]:
        """Apply entries in order; for each, return the list of its batches' `BatchOutcome`.

        `Update.context`, if there is one, is the list of the entry's batches in their order.
        Raises PayloadError for an entry that cannot be read; the replica must then stop.

        If it `may_stop`, it does so within an entry that takes long: there are fewer outcomes then,
        and `update_in_slices` has to apply the rest of the first entry that has none.
        """
        results: list[object] = []
        for update in updates:
            outcomes = self._apply(update)
            if self._entry_rest is not None:
                if self.may_stop:
                    break
                outcomes = finish(self.update_in_slices(update))
            results.append(outcomes)
        return results

    def update_in_slices(self, update: Update) -> Generator[int, None, list[BatchOutcome]]:
        """Apply one entry as `update` does; each yield tells how many steps that took.

        Between two yields the state is in the middle of the entry: look up nothing, and prepare no
        snapshot, before the end.
        """
        rest, self._entry_rest = self._entry_rest, None
        if rest is not None:
            return (yield from rest)
        batches = _batches_of(update)
        return (yield from self._apply_in_slices(self._begin_entry(update, batches), batches))

    def _apply(self, update: Update) -> list[BatchOutcome]:
        outcomes: list[BatchOutcome] = []
        if not update.payload:
            return outcomes
        batches = _batches_of(update)
        items = self._begin_entry(update, batches)
        if items and isinstance(items[3], LongBytes):
            self._entry_rest = self._apply_in_slices(items, batches)
            return outcomes
        for at in range(len(items) // 4):
            outcomes.append(
                self._apply_batch(items[4 * at : 4 * at + 4], batches[at] if batches else None)
            )
            if self._batch_rest is not None:
                self._entry_rest = self._apply_rest(items, batches, outcomes)
                return outcomes
        self._end_entry(batches)
        return outcomes

    def _begin_entry(self, update: Update, batches: list[Batch] | None) -> list[Any]:
        """Let the time of an entry come, and return the fields of its batches."""
        stamp_ms, items, expiry_ms = unpack_payload(update.payload)
        self.is_mid_entry = True
        if self._pieces or (items and items[0] is None):
            items = gather_pieces(self._pieces, items)
        assert batches is None or 4 * len(batches) == len(items), "the batches are not the entry's"
        self._counted = None
        self.scripts.is_heard = batches is not None
        now_ms = self._stamp_ms = max(self._stamp_ms, stamp_ms)
        for keyspace in self._databases.used():
            keyspace.begin_entry(update.index)
        if self._watch is not None:
            self._watch.begin_entry(self._databases, now_ms, is_proposed_here=batches is not None)
        for keyspace in self._databases.used():
            keyspace.remove_due(min(now_ms, expiry_ms), DUE_KEYS_PER_UPDATE_MAX)
            remove_expired_fields(keyspace, min(now_ms, expiry_ms))
        self._sessions.evict(now_ms)
        return items

    def _apply_in_slices(
        self, items: list[Any], batches: list[Batch] | None
    ) -> Generator[int, None, list[BatchOutcome]]:
        outcomes: list[BatchOutcome] = []
        for at in range(len(items) // 4):
            fields = items[4 * at : 4 * at + 4]
            batch: Batch | None = batches[at] if batches else None
            identity, sequence, acknowledged_below, blob = fields
            status, session = self._sessions.admit(
                identity, sequence, acknowledged_below, self._stamp_ms
            )
            if session is None or status is not BatchStatus.RUN:
                # To admit it again changes nothing.
                outcomes.append(self._apply_batch(fields, batch))
                yield from self._end_batch()
                yield 1
                continue
            results: list[Result] = []
            self._begin_batch(batch)
            if batch is not None:
                yield from self._run_in_slices(batch.commands, results)
            elif isinstance(blob, bytes) and TOGETHER not in blob[:_HEAD_BYTES]:
                for commands in unpack_in_slices(blob):
                    yield from self._run_slice(commands, results)
            else:
                unpacked = yield from _unpacking(blob)
                yield from self._run_in_slices(unpacked, results)
            positions = None if batch is None else batch.write_positions
            yield from session.record_in_slices(sequence, _of_writes(results, positions))
            outcomes.append(BatchOutcome(status, results))
        self._end_entry(batches)
        return outcomes

    def _apply_rest(
        self, items: list[Any], batches: list[Batch] | None, outcomes: list[BatchOutcome]
    ) -> Generator[int, None, list[BatchOutcome]]:
        """Apply the rest of an entry, from within the last batch that has an outcome."""
        while True:
            yield from self._end_batch()
            at = len(outcomes)
            if 4 * at == len(items):
                break
            outcomes.append(
                self._apply_batch(items[4 * at : 4 * at + 4], batches[at] if batches else None)
            )
        self._end_entry(batches)
        return outcomes

    def _end_batch(self) -> Generator[int, None, None]:
        """Do what `_apply_batch` has left, if anything."""
        rest, self._batch_rest = self._batch_rest, None
        if rest is not None:
            yield from rest

    def _end_entry(self, batches: list[Batch] | None) -> None:
        self.is_mid_entry = False
        if self._watch is not None:
            self._watch.entry_ended(self._databases)
        if batches is None:
            self.take_counts()
        self._counted = None

    def _apply_batch(self, fields: list[Any], batch: Batch | None) -> BatchOutcome:
        identity, sequence, acknowledged_below, blob = fields
        status, session = self._sessions.admit(
            identity, sequence, acknowledged_below, self._stamp_ms
        )
        if session is None:
            return BatchOutcome(status, [])
        positions = None if batch is None else batch.write_positions
        if status is BatchStatus.DUPLICATE:
            written = self._written(session.results[sequence])
            if batch is None:
                return BatchOutcome(status, written)
            if len(batch.writes()) != len(written):
                # Its router used a number twice. What it asks about now was never applied.
                return BatchOutcome(BatchStatus.EXPIRED, [])
            if positions is None:
                return BatchOutcome(status, written)
            return BatchOutcome(status, self._answer_again(batch, positions, written))
        commands = _commands(blob) if batch is None else batch.commands
        is_together = len(commands) > 0 and commands[0][0] == TOGETHER
        self._begin_batch(batch)
        results = self._run_together(commands) if is_together else self._run(commands)
        if self._long_command is not None:
            count = len(commands) if is_together else 0
            self._batch_rest = self._run_rest(session, sequence, positions, results, count)
        else:
            session.record(sequence, _of_writes(results, positions))
        return new_tuple(BatchOutcome, (status, results))

    def _begin_batch(self, batch: Batch | None) -> None:
        self._replies.begin(_logged_positions(batch))
        self._stores.begin()
        self._transactions.timestamp_ms = 0

    def _written(self, results: list[Result]) -> list[Result]:
        """Return the results that a session has kept, to be sent once more."""
        self.has_long_results |= any(isinstance(result, PagedArray) for result in results)
        return results

    def _run_rest(
        self,
        session: Session,
        sequence: int,
        positions: list[int] | None,
        results: list[Result],
        together: int,
    ) -> Generator[int, None, None]:
        """Run the rest of a batch; `together` counts its commands if it is executed as one."""
        yield from self._run_left(results)
        if together:
            self._databases.repeat_reads(False)
            results[:] = fit_results(results, together)
        yield from session.record_in_slices(sequence, _of_writes(results, positions))

    def _begin_together(
        self, commands: Sequence[Arguments]
    ) -> tuple[list[Result], Sequence[Arguments]]:
        if step_of(commands)[0] == HOLD:
            self._replies.begin([])  # a coordinator would take a dropped value for a missing key
        return begin_batch(self._transactions, commands, self._stamp_ms, self._databases)

    def _run_together(self, commands: Sequence[Arguments]) -> list[Result]:
        """Run a transaction, or a step of one."""
        results, waiting = self._begin_together(commands)
        if waiting:
            self._databases.repeat_reads(True)
            results += self._run(waiting)
            if self._long_command is not None:
                return results
            self._databases.repeat_reads(False)
        return fit_results(results, len(commands))

    def _run_in_slices(
        self, commands: Sequence[Arguments], results: list[Result]
    ) -> Generator[int, None, None]:
        """Run all commands of a batch, and yield after some."""
        is_together = len(commands) > 0 and commands[0][0] == TOGETHER
        waiting = commands
        if is_together:
            known, waiting = self._begin_together(commands)
            results += known
            self._databases.repeat_reads(True)
        begin = 0
        while begin < len(waiting):
            end, _ = slice_end(waiting, begin)
            yield from self._run_slice(waiting[begin:end], results)
            begin = end
        if is_together:
            self._databases.repeat_reads(False)
            results[:] = fit_results(results, len(commands))
            yield 1
        self.let_go(commands)

    def _run(self, commands: Sequence[Arguments]) -> list[Result]:
        """Run commands at the log's time.

        Returns fewer results if it has come to a `_long_command`: `_run_left` goes on there.
        """
        results = self._execute(commands)
        self._replies.position += len(results)
        if self._watch is not None:
            self._watch.collect(self._databases)
        return results

    def _run_left(self, results: list[Result]) -> Generator[int, None, None]:
        """Go on in slices where `_run` has stopped, if it has, up to the end."""
        while self._long_command is not None:
            long_command, self._long_command = self._long_command, None
            commands, self._left = self._left, ()
            _, command = without_mark(commands[0])
            result: Result = long_command
            if isinstance(long_command, LongCommand):
                result = yield from long_command.executed()
            if isinstance(result, PagedArray) and not self._replies.drops(command[0], result):
                self.has_long_results = True
                if self._is_to_keep(command, result):
                    made = result
                    result = yield from made.stored()
                    self.let_go_of_source(made)
            results.append(self._replies.take(command[0], result, 0))
            self._replies.position += 1
            results += self._run(commands[1:])
            yield len(commands)

    def _execute(self, commands: Sequence[Arguments]) -> list[Result]:
        """Run commands, up to one that takes long. A plain SET looks nothing up: this is hot."""
        databases, now_ms = self._databases, self._transactions.timestamp_ms or self._stamp_ms
        results: list[Result] = []
        for marked in commands:
            keyspace = databases.first
            if _set_plainly(keyspace, marked):
                results.append(OK)
                continue
            command, name = marked, marked[0]
            operation = OPERATIONS.get(name)
            if operation is None:
                if name == REFUSED:
                    results.append(command[1].decode())
                    continue
                if name == TRANSACTION:
                    results.append(OK)
                    continue
                database, command = without_mark(marked)
                keyspace, operation = databases.open(database), OPERATIONS.get(command[0])
            try:
                if operation is not None:
                    keyspace.note_command(command, now_ms)
                    result = self._stores.execute(operation, keyspace, command, now_ms)
                else:
                    result = self._execute_internal(marked, command)
            except CommandError as error:
                result = error.line
            if isinstance(result, LongResult):
                if not isinstance(result, PagedArray) or self._is_to_keep(command, result):
                    self._long_command = result
                    self._left = commands[len(results) :]
                    return results
                self.has_long_results = True
            elif self.is_late():
                self._long_command = LongCommand(_after_a_turn(result))
                self._left = commands[len(results) :]
                return results
            results.append(self._replies.take(command[0], result, len(results)))
        return results

    def _execute_internal(self, marked: Arguments, command: Arguments) -> Result:
        """Execute a command that no client can send."""
        name = marked[0]
        if name == EFFECTS:
            return self._replay(command)
        if command[0] in (WATCH, VERSION, RUN):  # a read of the leader, between writes
            return self._read_for_router(marked, self._stamp_ms)
        if name not in MIGRATION_COMMANDS:
            raise PayloadError(f"an entry holds {name!r}, unknown to this version")
        if name == COPY:
            self._stamp_ms = max(self._stamp_ms, int(command[4]))
        return execute_migration(self._databases, self.holds, command, self._stamp_ms)

    def _replay(self, effects: Arguments) -> Result:
        """Apply the effects of a script; return its reply, or the rest of long work."""
        work = replay(self._databases, effects, self._effect_applied)
        try:
            next(work)
        except StopIteration as end:
            reply: Result = end.value
            return reply
        return LongCommand(work)

    def _effect_applied(self, command: Arguments) -> None:
        if command[0] in MESSAGES:
            if self.publish is not None and self.scripts.is_heard:
                self.publish(command)
        elif self._watch is not None:
            self._watch.collect(self._databases)

    def _is_to_keep(self, command: Arguments, result: PagedArray) -> bool:
        """Tell whether a long array has to be made now, since the session keeps it.

        That is so in a transaction, and for a write that has only read, such as SORT without STORE.
        """
        is_read = command[0] in READ_OPERATIONS
        return self._databases.first.repeats_reads or not (is_read or result.is_stored)

    def _run_slice(
        self, commands: Sequence[Arguments], results: list[Result]
    ) -> Generator[int, None, None]:
        """Run a few commands, some of which may take long."""
        before = len(results)
        results += self._run(commands)
        yield sum(map(len, commands[: len(results) - before]))
        yield from self._run_left(results)

    def _answer_again(
        self, batch: Batch, positions: list[int], written: list[Result]
    ) -> list[Result]:
        """Join the writes' results of the first time with the reads' of now."""
        by_position = dict(zip(positions, written, strict=True))
        reads = [command for at, command in enumerate(batch.commands) if at not in by_position]
        read = iter(self.lookup((reads, self._stamp_ms)))
        results = [
            by_position[at] if at in by_position else next(read)
            for at in range(len(batch.commands))
        ]
        if any(isinstance(result, LongCommand) for result in results):
            self._batch_rest = _executing(results)
        return results


def _executing(results: list[Result]) -> Generator[int, None, None]:
    """Execute the long commands among results in their places, before the state changes."""
    for at, result in enumerate(results):
        if isinstance(result, LongCommand):
            results[at] = yield from result.executed()


def _set_plainly(keyspace: KeySpace, command: Arguments) -> bool:
    """Execute a command if it is a SET without options; tell whether it is.

    Compiled code takes the items of a tuple or a list much faster than those of any sequence.
    """
    if isinstance(command, tuple):
        if len(command) == 3 and command[0] == b"SET":
            keyspace.put(command[1], command[2], b"set")
            return True
    elif isinstance(command, list) and len(command) == 3 and command[0] == b"SET":
        keyspace.put(command[1], command[2], b"set")
        return True
    return False


def _after_a_turn(result: Result) -> Generator[int, None, Result]:
    """Return the result of a command behind which the time was over; that ends the turn."""
    yield 1
    return result


def _logged_positions(batch: Batch | None) -> list[int] | None:
    """Return which commands all replicas execute; None for all, with those that a HOLD kept."""
    if batch is None or batch.write_positions is None:
        return None
    return batch.write_positions if len(batch.write_positions) < len(batch.commands) else None


def _of_writes(results: list[Result], positions: list[int] | None) -> list[Result]:
    """Return the results that a session keeps. Without positions all commands are writes."""
    return results if positions is None else [results[at] for at in positions]


def _batches_of(update: Update) -> list[Batch] | None:
    batches = update.context
    assert batches is None or isinstance(batches, list), "the context of an entry is its batches"
    return batches


def _unpacking(blob: object) -> Generator[int, None, Sequence[Arguments]]:
    """Do as `_commands`, in slices."""
    try:
        return (yield from unpacking_commands(blob))
    except BatchError as error:
        raise PayloadError(str(error)) from error


def _commands(blob: object) -> Sequence[Arguments]:
    """Unpack what the leader checked before it proposed it; a failure here is not a client's."""
    try:
        return unpack_commands(blob)
    except BatchError as error:
        raise PayloadError(str(error)) from error

"""The replicated state machine of a key-value group.

It turns committed entries into changes of a key space, once each however often a router repeats a
batch. The outcome is a function of the log: the time is the entry's stamp, and what the leader
attaches to an entry (its decoded batches) saves work and changes nothing.
"""

import secrets
from collections.abc import Callable, Generator, Iterable, Mapping, Sequence, Sized
from typing import Any, Final, NamedTuple

from mypy_extensions import mypyc_attr
from xxhash import xxh3_64_intdigest

from rafter_core.entries import new_tuple
from rafter_core.slices import STEPS_PER_TURN, slice_end
from rafter_core.state_machine import Update
from rafter_kv.data_commands.table import OPERATIONS, READ_OPERATIONS
from rafter_kv.machine.batch import (
    REFUSED,
    Batch,
    BatchError,
    PayloadError,
    pack_payload,
    unpack_commands,
    unpack_in_slices,
    unpack_payload,
)
from rafter_kv.machine.key_watch import KeyWatch
from rafter_kv.machine.served_machine import ServedMachine
from rafter_kv.machine.steps import TOGETHER, TRANSACTION, WATCH, begin_batch, fit_results
from rafter_kv.results import (
    CHANGED,
    OK,
    Arguments,
    CommandError,
    LongCommand,
    LongList,
    Portions,
    Result,
    finish,
)
from rafter_kv.scripting.engine import ScriptEngine
from rafter_kv.state.databases import Databases, without_mark
from rafter_kv.state.keyspace import KeySpace, type_name
from rafter_kv.state.removed import free
from rafter_kv.state.sessions import BatchStatus, Session, Sessions
from rafter_kv.state.snapshots import (
    ImageReader,
    PreparedSnapshot,
    collection_digest,
    script_frames,
    session_body,
    transaction_bodies,
    write_image,
)
from rafter_kv.state.transactions import Hold, Outcome, Transactions
from rafter_kv.state.watched_keys import WatchedKeys
from rafter_kv.values.collection import Collection

DUE_KEYS_PER_UPDATE_MAX: Final = 64
"""Keys past their deadline that one entry removes. Those left are hidden, and go with the next."""

LARGE_CHANGES_PER_TURN: Final = 128
"""Changes of large collections in a turn of the event loop. Each takes some ten times as long as a
SET: it walks or copies parts of the collection, which are in no cache of the processor."""

_HEAD_BYTES: Final = 32
"""Of a packed batch: its first command has its name here."""
_TIME: Final[Arguments] = (b"",)
"""Stands for the command that removes keys past their deadline."""
_HASH_MASK: Final = (1 << 64) - 1


class BatchOutcome(NamedTuple):
    """What became of one batch.

    With RUN and DUPLICATE, and a batch at hand, `results` has one value for each of its
    commands; without one it has those of the writes. Otherwise it is empty. The list may be the
    one that the session keeps: do not change it.
    """

    status: BatchStatus
    results: list[Result]


@mypyc_attr(allow_interpreted_subclasses=True)
class KeyValueMachine(ServedMachine):
    """Implements `rafter_core.state_machine.StateMachine`."""

    def __init__(self) -> None:
        self._databases = Databases()
        self.scripts = ScriptEngine()
        self._databases.script_host = self.scripts
        self.names_forgotten: Callable[[], bool] = _never
        """Whether images name forgotten sessions: only where all nodes know their format."""
        self._sessions = Sessions()
        self._transactions = Transactions()
        self._stamp_ms = 0
        # By database, the numbers of keys and of deadlines.
        self._counts: dict[int, tuple[int, int]] = {}
        # The databases that these are of, None once they may have changed.
        self._counted: Databases | None = None
        self._watch: KeyWatch | None = None
        self._watched_keys = WatchedKeys(secrets.randbits(64))
        self.may_stop = False
        """Whether `update` may leave an entry to `update_in_slices` when a command takes long."""
        # A command that takes long, with the commands from it on that `_run` has left.
        self._long_command: Portions | None = None
        self._left: Sequence[Arguments] = ()
        # What is left of the batch and of the entry with that command.
        self._batch_rest: Generator[int, None, None] | None = None
        self._entry_rest: Generator[int, None, list[BatchOutcome]] | None = None

    @property
    def stamp_ms(self) -> int:
        """The log's time: the latest stamp of an applied entry. It never goes back."""
        return self._stamp_ms

    @property
    def key_count(self) -> int:
        """The number of keys. Some 40 µs after a change, nothing if there was none."""
        return sum(keys for keys, _ in self.database_counts.values())

    @property
    def expires_count(self) -> int:
        """The number of keys that have a deadline. Takes as long as `key_count`."""
        return sum(expires for _, expires in self.database_counts.values())

    @property
    def database_counts(self) -> dict[int, tuple[int, int]]:
        """By database, the numbers of keys and of deadlines. Takes as long as `key_count`."""
        databases = self._databases
        if self._counted is not databases:
            self._counts = {
                number: (keyspace.key_count, keyspace.expires_count)
                for number, keyspace in databases.numbered()
            }
            self._counted = databases
        return self._counts

    @property
    def used_bytes(self) -> int:
        """The memory that keys, values and deadlines take, nearly."""
        return sum([keyspace.used_bytes for keyspace in self._databases.used()])

    @property
    def session_count(self) -> int:
        """Count the sessions that are remembered."""
        return len(self._sessions)

    @property
    def next_deadline_ms(self) -> int | None:
        """The earliest deadline of a key that is not removed yet; None without deadlines.

        When it has passed and nothing is being written, the leader proposes an entry without
        batches: its stamp is what removes the keys, on all replicas alike.
        """
        used = self._databases.used()
        if len(used) == 1:
            return used[0].deadlines.next_ms()
        times = [keyspace.deadlines.next_ms() for keyspace in used]
        return min([time for time in times if time is not None], default=None)

    def forgets(self, session: int, now_ms: int) -> bool:
        """Tell whether a session was forgotten lately, or is before a batch with this stamp runs.

        Its first batch must not be proposed again: it would run as that of a new session. This is
        for a leader to ask; what it answers is no part of the state.
        """
        return self._sessions.forgets(session, now_ms)

    def rest(self, live_bytes_max: int) -> bool:
        """Let what is no longer used take less memory, some at a time; tell if there may be more.

        To be called about ten times a second. `live_bytes_max` is what small collections may take
        that are in use, or a share of all data if that is more. Changes nothing of the state.
        """
        used = self._databases.used()
        for keyspace in used:
            keyspace.live_bytes_max = live_bytes_max // len(used)
        left = [keyspace.rest() for keyspace in used]
        return any(left)

    def free_with(self, let_go: Callable[[list[Sized]], None]) -> None:
        """Hand the parts of what is large to `let_go`, which drops one after the other."""
        self._databases.free_with(let_go)
        self._sessions.let_go = let_go

    def await_key(self, database: int, key: bytes) -> None:
        """Watch a key for commands that wait for it. No part of the state; for a leader."""
        self._databases.open(database).awaited.add(key)

    def forget_key(self, database: int, key: bytes) -> None:
        """Watch a key no longer."""
        self._databases.open(database).awaited.discard(key)

    def take_touched(self) -> list[tuple[int, bytes]]:
        """Return the watched keys whose members have changed since this was last asked."""
        touched: list[tuple[int, bytes]] = []
        for number, keyspace in self._databases.numbered():
            if keyspace.touched:
                touched += [(number, key) for key in keyspace.touched]
                keyspace.touched = {}
        return touched

    def kind_of_key(self, database: int, key: bytes) -> tuple[str, int]:
        """Return the type of a key's value and the number of its members; "" without the key."""
        value = self._databases.find(database).look_at(key, self._stamp_ms)
        return ("", 0) if value is None else (type_name(value), len(value))

    def has_news(self, database: int, key: bytes, seen: bytes) -> bool:
        """Return whether a stream has later entries than the id `seen`."""
        value = self._databases.find(database).look_at(key, self._stamp_ms)
        return isinstance(value, Collection) and value.has_news(seen)

    def are_unchanged(self, watched: Sequence[bytes], now_ms: int) -> bool:
        """See `ServedMachine`."""
        now_ms = max(now_ms, self._stamp_ms)
        return self._watched_keys.are_unchanged(self._databases, watched, now_ms)

    def watch_with(self, watch: KeyWatch) -> None:
        """Have a watch hear of the changes that entries make."""
        self._watch = watch

    def let_go_of_source(self, result: Portions) -> None:
        """Free what a long result was made from, if its key has gone meanwhile."""
        for source in result.take_sources():
            if isinstance(source, Collection) and source.is_dropped:
                self._databases.let_go([source])

    def let_go(self, commands: Sequence[Arguments]) -> None:
        """Free the commands of a large batch in parts, when they are no longer used."""
        self._databases.let_go([*commands])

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
        self._counted = None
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
        stamp_ms, items = unpack_payload(update.payload)
        batches = update.context
        assert batches is None or isinstance(batches, list), "see update"
        # What each entry does first, with none of its batches.
        context: list[Batch] | None = None if batches is None else []
        self.update([Update(update.index, pack_payload(stamp_ms, []), context)])
        watch = self._watch
        if watch is not None:
            self._begin_watch(watch, batches is not None)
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
                yield 1
                continue
            results: list[Result] = []
            together = _commands_together(blob, batch)
            if together:
                yield from self._run_together_in_slices(together, results)
            elif batch is None:
                for commands in unpack_in_slices(blob):
                    yield from self._run_slice(commands, results)
            else:
                while len(results) < len(batch.commands):
                    end, _ = slice_end(batch.commands, len(results))
                    yield from self._run_slice(batch.commands[len(results) : end], results)
                self.let_go(batch.commands)
            positions = None if batch is None else batch.write_positions
            session.record(
                sequence, results if positions is None else [results[at] for at in positions]
            )
            outcomes.append(BatchOutcome(status, results))
        self._end_entry(batches)
        return outcomes

    def lookup(self, query: object) -> list[Result]:
        """Evaluate reads: query is (commands, now_ms), the result one value per command.

        Keys that are past their deadline at `now_ms`, or at the log's time if that is later,
        are hidden. Raises ValueError for a command that is not a read.
        """
        assert isinstance(query, tuple), "a query is (commands, now_ms)"
        commands, now_ms = query
        now_ms = max(now_ms, self._stamp_ms)
        results: list[Result] = []
        for marked in commands:
            command, keyspace = marked, self._databases.first
            if marked[0][:1] == b"@":
                database, command = without_mark(marked)
                keyspace = self._databases.find(database)
            name = command[0]
            try:
                if name == b"GET":
                    results.append(keyspace.get(command[1], now_ms))
                    continue
                operation = READ_OPERATIONS.get(name)
                if operation is None:
                    results.append(self._look_for_transaction(marked, now_ms))
                    continue
                result = operation(keyspace, command, now_ms)
            except CommandError as error:
                result = error.line
            if isinstance(result, Portions):
                self.has_long_results = True
            results.append(result)
        return results

    def _look_for_transaction(self, marked: Arguments, now_ms: int) -> Result:
        database, command = without_mark(marked)
        name, *rest = command
        if name == TOGETHER:
            return OK if self.are_unchanged(rest, now_ms) else CHANGED
        if name == WATCH:
            return [*self._watched_keys.watch(self._databases.open(database), rest)]
        raise ValueError(f"{name!r} is not a read")

    @property
    def holds(self) -> Mapping[int, Hold]:
        """See `ServedMachine`."""
        return self._transactions.holds

    @property
    def outcomes(self) -> Mapping[int, Outcome]:
        """See `ServedMachine`."""
        return self._transactions.outcomes

    def take_counts(self) -> tuple[int, int, int]:
        """Return how many keys were found, not found and expired since this was last asked.

        Entries without a context count nothing: another replica led, or it was long ago.
        """
        hits = misses = expired = 0
        for keyspace in self._databases.counted():
            hits += keyspace.hits
            misses += keyspace.misses
            expired += keyspace.expired
            keyspace.hits = keyspace.misses = keyspace.expired = 0
        return hits, misses, expired

    def prepare_snapshot(self) -> PreparedSnapshot:
        """Hold the state still for one image. Updates go on; what they change is copied first.

        Takes no time that grows with the number of keys. One at a time: an earlier one that is
        still open is given up, and reading on in it raises. `save_snapshot` closes it.
        """
        return PreparedSnapshot(
            self._databases,
            self._sessions,
            self._stamp_ms,
            self._transactions,
            self.names_forgotten(),
        )

    def keep_images_with(self, keep: Callable[[bytes], None]) -> None:
        """Have `keep` called with the name of a backup at the moment that this is to be of.

        It is called while an entry is applied, and may call `prepare_image`.
        """
        self._databases.keep_image = keep

    def mark_with(self, mark: Callable[[bytes], None]) -> None:
        """Have `mark` called with the name of each mark in the log, as `keep` above."""
        self._databases.mark = mark

    def prepare_image(self) -> PreparedSnapshot:
        """Do as `prepare_snapshot` for keys and scripts alone, without what clients are owed."""
        return PreparedSnapshot(self._databases, Sessions(), self._stamp_ms)

    def save_snapshot(self, prepared: object) -> Generator[bytes, None, None]:
        """Yield the image in chunks. May run on another thread than the updates.

        When the iterator ends or is closed, `prepared` is closed with it. Raises RuntimeError
        if the state was prepared anew meanwhile.
        """
        assert isinstance(prepared, PreparedSnapshot), "that was not prepared here"
        try:
            yield from write_image(prepared)
        finally:
            prepared.close()

    def recover_from_snapshot(self, chunks: Iterable[bytes]) -> None:
        """Replace the state by that of an image. On SnapshotError it is left as it was.

        May run on another thread than the rest: counts and look-ups see the old state or the new.
        An image that is being made is given up, as by `prepare_snapshot`.
        """
        reader = ImageReader()
        try:
            reader.read(chunks)
        except BaseException:
            reader.databases.free_with(free)
            reader.databases.discard()
            raise
        reader.databases.free_with(self._databases.let_go)
        reader.sessions.let_go = self._sessions.let_go
        reader.databases.script_host = self.scripts
        reader.databases.keep_image = self._databases.keep_image
        reader.databases.mark = self._databases.mark
        parts = [part for keyspace in self._databases.used() for part in keyspace.release()]
        self._databases.close(reader.databases)
        self._databases, self._sessions = reader.databases, reader.sessions
        self._counted = None
        self._transactions = reader.transactions
        self._stamp_ms = reader.stamp_ms
        # One by one: to free millions of values at once would stop all other threads. A look-up
        # that is under way keeps what it still needs.
        free(parts)

    def close(self) -> None:
        """Do nothing: to free millions of keys takes long, and the process ends."""

    def discard(self) -> None:
        """Free the state in slices, when its replica is gone and the process goes on.

        Call it between two entries, and nothing afterwards. An image in the making stays whole.
        """
        self._databases.discard()
        self.scripts.changed = None

    def hash(self) -> int:
        """Digest keys, values, deadlines, sessions with their results, and the log's time.

        Equal on all replicas that applied the same entries, however they came by them. Walks all
        keys (about a second for a million): for tests and for checks on demand.
        """
        digest = xxh3_64_intdigest(b"%d" % self._stamp_ms)
        for database, keyspace in self._databases.numbered():
            digest += _digest(keyspace, database)
        for identity, session in self._sessions.items():
            digest += xxh3_64_intdigest(session_body(identity, session))
        digest += sum(map(xxh3_64_intdigest, transaction_bodies(self._transactions)))
        for kind, sources in script_frames(self._databases.scripts):
            digest += xxh3_64_intdigest(b"\0".join(sources), seed=kind)
        return digest & _HASH_MASK

    def _apply(self, update: Update) -> list[BatchOutcome]:
        if not update.payload:
            return []
        stamp_ms, items = unpack_payload(update.payload)
        batches = update.context
        if batches is not None:
            assert isinstance(batches, list), "the context of an entry is a list of batches"
            assert 4 * len(batches) == len(items), "the batches at hand are not the entry's"
        self.scripts.is_heard = batches is not None
        now_ms = self._stamp_ms = max(self._stamp_ms, stamp_ms)
        for keyspace in self._databases.used():
            keyspace.begin_entry(update.index)
        watch = self._watch
        if watch is not None:
            self._begin_watch(watch, batches is not None)
        for keyspace in self._databases.used():
            keyspace.remove_due(now_ms, DUE_KEYS_PER_UPDATE_MAX)
        if watch is not None:
            watch.command_ended(_TIME, self._databases)
        self._sessions.evict(now_ms)
        outcomes: list[BatchOutcome] = []
        for at in range(len(items) // 4):
            outcomes.append(
                self._apply_batch(items[4 * at : 4 * at + 4], batches[at] if batches else None)
            )
            if self._batch_rest is not None:
                self._entry_rest = self._apply_rest(items, batches, outcomes)
                return outcomes
        self._end_entry(batches)
        return outcomes

    def _apply_rest(
        self, items: list[Any], batches: list[Batch] | None, outcomes: list[BatchOutcome]
    ) -> Generator[int, None, list[BatchOutcome]]:
        """Apply the rest of an entry, from within the last batch that has an outcome."""
        while True:
            rest, self._batch_rest = self._batch_rest, None
            if rest is not None:
                yield from rest
            at = len(outcomes)
            if 4 * at == len(items):
                break
            outcomes.append(
                self._apply_batch(items[4 * at : 4 * at + 4], batches[at] if batches else None)
            )
        self._end_entry(batches)
        return outcomes

    def _end_entry(self, batches: list[Batch] | None) -> None:
        if self._watch is not None:
            self._watch.entry_ended()
        if batches is None:
            self.take_counts()
        self._counted = None

    def _begin_watch(self, watch: KeyWatch, is_proposed_here: bool) -> None:
        is_heard = watch.begin_entry(is_proposed_here=is_proposed_here)
        self.scripts.changed = self._script_changed if is_heard else None
        for keyspace in self._databases.used():
            keyspace.changes = [] if is_heard else None

    def _script_changed(self, command: Arguments) -> None:
        """Tell of what a command of a script has changed."""
        assert self._watch is not None, "changes are noted for it"
        self._watch.command_ended(command, self._databases)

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
        results = self._run_together(commands) if is_together else self._run(commands)
        if self._long_command is not None:
            count = len(commands) if is_together else 0
            self._batch_rest = self._run_rest(session, sequence, positions, results, count)
        else:
            session.record(
                sequence, results if positions is None else [results[at] for at in positions]
            )
        return new_tuple(BatchOutcome, (status, results))

    def _written(self, results: list[Result]) -> list[Result]:
        """Return the results that a session has kept, to be sent once more."""
        if not any(isinstance(result, LongList) for result in results):
            return results
        self.has_long_results = True
        return [result.again() if isinstance(result, LongList) else result for result in results]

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
        session.record(
            sequence, results if positions is None else [results[at] for at in positions]
        )

    def _run_together(self, commands: Sequence[Arguments]) -> list[Result]:
        """Run a transaction, or a step of one."""
        results, waiting = begin_batch(self._transactions, commands, self._stamp_ms)
        if waiting:
            self._databases.repeat_reads(True)
            results += self._run(waiting)
            if self._long_command is not None:
                return results
            self._databases.repeat_reads(False)
        return fit_results(results, len(commands))

    def _run_together_in_slices(
        self, commands: Sequence[Arguments], results: list[Result]
    ) -> Generator[int, None, None]:
        """Do as `_run_together`, and yield after some commands."""
        known, waiting = begin_batch(self._transactions, commands, self._stamp_ms)
        results += known
        begin = 0
        self._databases.repeat_reads(True)
        while begin < len(waiting):
            end, _ = slice_end(waiting, begin)
            yield from self._run_slice(waiting[begin:end], results)
            begin = end
        self._databases.repeat_reads(False)
        results[:] = fit_results(results, len(commands))
        self.let_go(commands)
        yield 1

    def _run(self, commands: Sequence[Arguments]) -> list[Result]:
        """Run commands at the log's time, and tell of what they change.

        Returns fewer results if it has come to a `_long_command`: `_run_left` goes on there.
        """
        if self._databases.first.changes is None:
            return self._execute(commands)
        assert self._watch is not None, "changes are noted for it"
        results: list[Result] = []
        for command in commands:
            results += self._execute([command])
            if self._long_command is not None:
                self._left = commands[len(results) :]
                break
            _, plain = without_mark(command)
            self._watch.command_ended(plain, self._databases)
        return results

    def _run_left(self, results: list[Result]) -> Generator[int, None, None]:
        """Go on in slices where `_run` has stopped, if it has, up to the end."""
        while self._long_command is not None:
            long_command, self._long_command = self._long_command, None
            commands, self._left = self._left, ()
            result: Result = long_command
            if isinstance(long_command, LongCommand):
                result = yield from long_command.executed()
            if isinstance(result, Portions):
                self.has_long_results = True
                if self._databases.first.repeats_reads:
                    result = yield from result.kept()
            results.append(result)
            if self._databases.first.changes is not None:
                assert self._watch is not None, "changes are noted for it"
                self._watch.command_ended(without_mark(commands[0])[1], self._databases)
            results += self._run(commands[1:])
            yield len(commands)

    def _execute(self, commands: Sequence[Arguments]) -> list[Result]:
        """Run commands, up to one that takes long. A plain SET looks nothing up: this is hot."""
        databases, now_ms = self._databases, self._stamp_ms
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
            if operation is None:
                if command[0] == WATCH:  # a read of the leader, between writes
                    results.append(self._look_for_transaction(marked, now_ms))
                    continue
                raise PayloadError(f"an entry holds {name!r}, unknown to this version")
            try:
                result = operation(keyspace, command, now_ms)
            except CommandError as error:
                result = error.line
            if isinstance(result, Portions):
                # In a transaction the next command may change what an array is read from.
                if keyspace.repeats_reads or isinstance(result, LongCommand):
                    self._long_command = result
                    self._left = commands[len(results) :]
                    return results
                self.has_long_results = True
            elif keyspace.large_changes >= LARGE_CHANGES_PER_TURN:
                keyspace.large_changes = 0
                self._long_command = LongCommand(_after_a_turn(result))
                self._left = commands[len(results) :]
                return results
            results.append(result)
        return results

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
        return [
            by_position[at] if at in by_position else next(read)
            for at in range(len(batch.commands))
        ]


def _set_plainly(keyspace: KeySpace, command: Arguments) -> bool:
    """Execute a command if it is a SET without options; tell whether it is.

    Compiled code takes the items of a tuple or a list much faster than those of any sequence.
    """
    if isinstance(command, tuple):
        if len(command) == 3 and command[0] == b"SET":
            keyspace.put(command[1], command[2])
            return True
    elif isinstance(command, list) and len(command) == 3 and command[0] == b"SET":
        keyspace.put(command[1], command[2])
        return True
    return False


def _after_a_turn(result: Result) -> Generator[int, None, Result]:
    yield STEPS_PER_TURN
    return result


def _never() -> bool:
    return False


def _digest(keyspace: KeySpace, database: int) -> int:
    deadlines = keyspace.deadlines.by_bucket
    digest = 0
    for number, bucket in enumerate(keyspace.buckets):
        for key, value in bucket.items():
            seed = xxh3_64_intdigest(
                key, seed=(deadlines[number].get(key, 0) + (database << 56)) & _HASH_MASK
            )
            if isinstance(value, bytes):
                digest += xxh3_64_intdigest(value, seed=seed)
            else:
                digest += collection_digest(value, seed)
    return digest


def _commands_together(blob: bytes, batch: Batch | None) -> Sequence[Arguments]:
    """Return the commands of a large batch if they are executed as one, otherwise none."""
    if batch is None and TOGETHER not in blob[:_HEAD_BYTES]:
        return ()
    commands = _commands(blob) if batch is None else batch.commands
    return commands if commands and commands[0][0] == TOGETHER else ()


def _commands(blob: bytes) -> Sequence[Arguments]:
    """Unpack what the leader checked before it proposed it; a failure here is not a client's."""
    try:
        return unpack_commands(blob)
    except BatchError as error:
        raise PayloadError(str(error)) from error

"""The adapter between a group's log and the application's state machine.

Routers repeat a batch of commands when its outcome is in doubt; sessions ensure that it is executed
once. Entries have the same format as in key-value groups, so both share routers and group services.
A command is `(kind, argument, …)`:

    (COMMAND, command)              for the machine of the user
    (WANT, node, address, role)     what a node is to be in this group
    (FOUND, members)                who bootstrapped the group
    (FOUND, "")                     compute a digest

At an entry without batches, a replicated class reports a hash of which calls have raised.

The result of a command is a packed value, or None if the state has it and the result is lost, as
after a restart of a machine on disk. All errors are strings.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Generator, Hashable, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeAlias

import msgpack
from xxhash import xxh3_64_intdigest

from rafter_core.log_event import LogEvent
from rafter_core.sessions.batch import (
    Batch,
    BatchError,
    BatchOutcome,
    unpack_commands,
    unpack_payload,
)
from rafter_core.sessions.served_machine import ServedMachine, SnapshotError
from rafter_core.sessions.session import BatchStatus, Session, Sessions
from rafter_core.state_machine import Update
from rafter_storage.errors import CorruptionError, Damage
from rafterd.library.api.errors import ProgramRefused
from rafterd.library.api.machine import DurableMachine, Machine, Observer
from rafterd.library.api.machine_image import MachineImage, Write
from rafterd.library.api.observer import MachineObserver
from rafterd.library.api.values import ValueRefused, pack_value, unpack_value
from rafterd.library.api.verifier import Digests, Verifier
from rafterd.multiraft.reconciler import NOTHING, VOTER
from rafterd.multiraft.snapshot.service import WrongProgram
from rafterd.multiraft.snapshot.taker import SnapshotAbandoned

logger = logging.getLogger(f"rafter.{__name__}")

COMMAND: Final = b"command"
WANT: Final = b"want"
FOUND: Final = b"found"
QUERY: Final = b"query"
WANTED: Final = b"wanted"
ROLE: Final = b"role"
CHECK: Final = (FOUND, b"")

FAILED: Final = "-MACHINE"
"""The prefix of errors from the application's machine, which a retry would not fix."""
CALL_AGE_SECONDS: Final = 5.0
REASON_LENGTH_MAX: Final = 1000

_WRITES: Final = {COMMAND: 2, WANT: 4, FOUND: 2}
_READS: Final = {QUERY: 2, WANTED: 1, ROLE: 2}

FORMAT: Final = "rafter-library"
FORMAT_VERSION: Final = 1
_LENGTH_BYTES: Final = 8
_Place: TypeAlias = tuple[list[Any], int]
"""The results of a batch, and a position in them."""
_EXITS: Final = (SystemExit, asyncio.CancelledError)
_ERRORS: Final = (Exception, *_EXITS)
"""The exceptions of a machine that do not stop the node."""


@contextlib.contextmanager
def contained() -> Iterator[None]:
    """Turn an exit of the user's code, which would end the event loop, into a RuntimeError."""
    try:
        yield
    except _EXITS as error:
        raise RuntimeError(f"the machine raised {error!r}") from error


class MachineError(CorruptionError):
    """The application's state machine has failed.

    As with a damaged log, this replica is out of service until the next start, and no other.
    """

    def __init__(self, group: int, reason: str) -> None:
        super().__init__(Damage(Path("state machine"), 0, reason), group)

    def __str__(self) -> str:
        return self.damage.reason


class Wanted(NamedTuple):
    """A node's desired role in the group: "voter", "learner", or "" for none."""

    address: str
    role: str


def check_commands(commands: Sequence[Sequence[bytes]], is_write: bool) -> None:
    """Refuse commands of another process that no router would send. Raises BatchError."""
    known = _WRITES if is_write else _READS
    for command in commands:
        if not command or known.get(command[0]) != len(command):
            raise BatchError(f"{command!r:.100} is not a command of a library group")


def pack_nodes(nodes: Iterable[int]) -> bytes:
    """Return the initial members of a group as the argument of FOUND."""
    return b",".join(b"%d" % node for node in sorted(nodes))


class SessionMachine(ServedMachine):
    """Implements `rafter_core.StateMachine` for the application's machine.

    `initial_members` are those configured on this node; a log entry fixes them for all. `on_wanted`
    receives each desired role, from entries and snapshots.
    """

    def __init__(
        self,
        group: int,
        machine: Machine | DurableMachine,
        initial_members: Iterable[int],
        on_wanted: Callable[[int, Wanted], object],
    ) -> None:
        self.group = group
        self.machine = machine
        self.wanted: dict[int, Wanted] = {}
        self.initial_members = b""
        """The initial members according to the log; empty until it has them."""
        self.configured_members = pack_nodes(initial_members)
        """The initial members according to this node's program."""
        self.snapshot_failure = ""
        """The error of the last snapshot; empty after a success."""
        self.snapshots_failed = 0
        self.is_snapshot_optional = False
        """Whether the next snapshot only spares a class from running calls again."""
        self.is_snapshot_demanded = False
        """Whether the program has asked for the next snapshot."""
        self.verifier: Verifier | None = None
        self._on_wanted = on_wanted
        self.read_members: Callable[[], list[Any]] = list
        """Returns the members as of the applied index, for WANTED."""
        self.on_digest: Callable[[int, int, int | None], object] = lambda *_: None
        """Takes the index, the digest and, if the machine has one, the hash of its outcomes."""
        self.observer = MachineObserver(group, lambda: (self._index, self._timestamp_ms / 1000))
        self._digests = Digests(group, self.observer)
        self.is_observed = type(getattr(machine, "observer", None)) is Observer
        """Whether it is a machine of `rafterd.objects`."""
        if self.is_observed:
            vars(machine)["observer"] = self.observer
        self.has_waiters = self.is_observed and vars(machine)["has_waiters"]
        """Whether callers wait at followers, which then must not learn of commits late."""
        self.refusal = ""
        """Why the program cannot apply the log, if that has stopped the machine."""
        self.is_within_entry = False
        """Whether the machine has paused within an entry, so that it must not be read."""
        self.has_digest = callable(getattr(machine, "digest", None))
        self.program: bytes | None = None
        """What a `PlanningMachine` says about its program; None for other machines."""
        if hasattr(machine, "describe_program") and hasattr(machine, "plan_command"):
            self.program = bytes(machine.describe_program())
        self.on_commands: Callable[[], object] = lambda: None
        """Called after the machine has applied commands, on its thread."""
        self._set_log_time = getattr(machine, "set_log_time", None)
        self._durable = machine if isinstance(machine, DurableMachine) else None
        self.check_index = 0
        """The last entry that asked for a digest."""
        self._sessions = Sessions()
        self._timestamp_ms = 0
        self._index = 0
        self._stored_index = 0 if self._durable is None else self._durable.applied_index()

    def roles(self) -> dict[int, str]:
        """Return the requested role of every node that has ever had one."""
        initial = dict.fromkeys(map(int, self.configured_members.split(b",")), VOTER)
        return initial | {node: each.role for node, each in self.wanted.copy().items()}

    # Applying ---------------------------------------------------------------------------------

    def open(self) -> int:
        """Start empty: sessions are in the snapshot and the log after it."""
        return 0

    def update(self, updates: list[Update]) -> list[object]:
        """Apply entries in order; for each, return the list of its batches' outcomes."""
        return [self._apply(update) for update in updates]

    def _apply(self, update: Update) -> list[BatchOutcome]:
        outcomes, commands, places = self._admit(update)
        if commands:
            with self._guarded():
                machine: Any = self.machine
                if self._durable is not None:
                    results = [*machine.apply_at(self._index, commands)]
                else:
                    results = [*machine.apply(commands)]
            self._keep(results, places)
        for _ in self._start_digest() if self.check_index == update.index else ():
            pass
        return self._finish(update, outcomes)

    def _admit(self, update: Update) -> tuple[list[BatchOutcome], list[bytes], list[_Place]]:
        """Return the outcomes of an entry, and the commands whose results these still lack."""
        self._index = update.index
        if not update.payload:
            return [], [], []
        content = unpack_payload(update.payload)
        timestamp_ms, items = content.timestamp_ms, content.items
        self._timestamp_ms = max(self._timestamp_ms, timestamp_ms)
        self._sessions.evict(self._timestamp_ms)
        if not items and self.verifier is not None:
            self.verifier.compare(self._index)
        outcomes: list[BatchOutcome] = []
        commands: list[bytes] = []
        places: list[_Place] = []
        for at in range(0, len(items), 4):
            identity, sequence, acknowledged_below, blob = items[at : at + 4]
            status, session = self._sessions.admit(
                identity, sequence, acknowledged_below, self._timestamp_ms
            )
            if session is None:
                outcomes.append(BatchOutcome(status, []))
                continue
            if status is BatchStatus.RUN:
                written = unpack_commands(blob)
                results: list[Any] = [None] * len(written)
                # Kept now and filled below: the machine gets all commands of an entry in one call.
                session.record_unmeasured(sequence, results)
                for position, command in enumerate(written):
                    if command[0] == COMMAND:
                        commands.append(command[1])
                        places.append((results, position))
                    else:
                        self._manage(command)
                        results[position] = pack_value(None)
            outcomes.append(BatchOutcome(status, session.results[sequence]))
        return outcomes, commands if update.index > self._stored_index else [], places

    @contextlib.contextmanager
    def _guarded(self) -> Iterator[None]:
        """Surround the execution of the commands of one entry."""
        try:
            if self._set_log_time is not None:
                self._set_log_time(self._timestamp_ms / 1000)
            yield
        except ProgramRefused as error:
            self.refusal = str(error)
            raise MachineError(self.group, self.refusal) from error
        except _ERRORS as error:
            logger.exception(LogEvent("state machine failed", group=self.group, index=self._index))
            raise MachineError(self.group, f"it raised {error!r} at entry {self._index}") from error

    def _keep(self, results: Sequence[Any], places: list[_Place]) -> None:
        if len(results) != len(places):
            raise MachineError(
                self.group,
                f"it returned {len(results)} results for {len(places)} commands at entry "
                f"{self._index}",
            )
        for (kept, position), result in zip(places, results, strict=True):
            try:
                kept[position] = pack_value(result)
            except ValueRefused as error:
                kept[position] = (
                    f"{FAILED} the command was executed, but its result cannot be sent: {error}"
                )
        if self.verifier is not None:
            with self._guarded():
                self.verifier.applied(self._index, self._timestamp_ms, self.observer.error_index)
        self.on_commands()

    def _finish(self, update: Update, outcomes: list[BatchOutcome]) -> list[BatchOutcome]:
        self.observer.finished(update.index)
        batches: Any = update.context
        if batches is None or not update.payload:
            return outcomes
        return [self._with_reads(*pair) for pair in zip(batches, outcomes, strict=True)]

    def plan(self, programs: dict[int, bytes | None]) -> tuple[float, bytes] | None:
        """Return the command that a `PlanningMachine` wants, and its time."""
        machine: Any = self.machine
        try:
            planned = machine.plan_command(programs)
            return None if planned is None else (float(planned[0]), bytes(planned[1]))
        except _ERRORS:
            logger.exception(LogEvent("command not planned", group=self.group, index=self._index))
            return None

    def accepts(self, program: bytes | None) -> bool:
        """Tell whether a learner may vote. One that would stop later could cost the quorum."""
        accepts = getattr(self.machine, "accepts_program", None)
        if accepts is None or self.program is None:
            return True
        try:
            return program is not None and bool(accepts(program))
        except _ERRORS:
            logger.exception(LogEvent("program not checked", group=self.group))
            return False

    def _start_digest(self) -> Iterator[None]:
        """Compute the digest. An object only freezes its state here, and is hashed later."""
        machine: Any = self.machine
        is_replay = self._index < self._stored_index or (self.verifier and self.verifier.expected)
        if is_replay or not self.has_digest or (self.is_observed and not machine.shares_digest()):
            return
        try:
            if self.is_observed:
                work = yield from machine.freeze_for_digest()
                self._digests.add(work, partial(self._tell_digest, self._index, machine.results()))
            else:
                self._tell_digest(self._index, None, machine.digest())
        except _ERRORS:
            logger.exception(LogEvent("digest not computed", group=self.group, index=self._index))

    def _tell_digest(self, index: int, outcomes: int | None, value: object) -> None:
        packed = pack_value(hex(value) if isinstance(value, int) else value)
        self.on_digest(index, xxh3_64_intdigest(packed), outcomes)

    def _manage(self, command: tuple[bytes, ...]) -> None:
        """Apply an internal command, which the user's machine does not see."""
        if command[0] == WANT:
            self._want(int(command[1]), Wanted(command[2].decode(), command[3].decode()))
        elif not command[1]:
            self.check_index = self._index
        elif not self.initial_members:
            self.initial_members = command[1]
            self._check_initial_members()

    def _want(self, node: int, wanted: Wanted) -> None:
        self.wanted[node] = wanted
        self._on_wanted(node, wanted)

    def _check_initial_members(self) -> None:
        if self.initial_members and self.initial_members != self.configured_members:
            raise MachineError(
                self.group,
                f"the group has the initial members {self.initial_members.decode()}, "
                "and was opened here "
                f"with members={self.configured_members.decode()}: must be the same on all nodes",
            )

    def _with_reads(self, batch: Batch, outcome: BatchOutcome) -> BatchOutcome:
        """Return the outcome with the read results inserted at their positions.

        All commands of a batch are in flight together, so reads may come after the writes.
        """
        positions = batch.write_positions
        if positions is None or outcome.status not in (BatchStatus.RUN, BatchStatus.DUPLICATE):
            return outcome
        results = self._read(batch.commands) if len(positions) < len(batch.commands) else []
        for position, result in zip(positions, outcome.results, strict=True):
            results[position] = result
        return BatchOutcome(outcome.status, results)

    # Reading ----------------------------------------------------------------------------------

    def lookup(self, query: object) -> list[Any]:
        """Answer reads: `query` is (commands, time), and the result has one value for each."""
        assert isinstance(query, tuple), "a query is (commands, time)"
        return self._read(query[0])

    def _read(self, commands: Sequence[Sequence[bytes]]) -> list[Any]:
        """Answer the reads among some commands; the positions of others stay empty."""
        results: list[Any] = [None] * len(commands)
        for position, command in enumerate(commands):
            if command[0] == QUERY:
                results[position] = self.answer(command[1])
            elif command[0] == WANTED:
                results[position] = pack_value(self.read_members())
            elif command[0] == ROLE:
                role = self.roles().get(int(command[1]), NOTHING)
                results[position] = pack_value([role, self.read_members()])
        return results

    def topic_of(self, question: object) -> Hashable:
        """Return the topic of the signals that concern a query, or None if any entry does."""
        machine: Any = self.machine
        return machine.topic_of(question) if self.is_observed else None

    def answer(self, question: bytes) -> bytes | str:
        """Answer a packed query by a packed value, or by the text of an error."""
        try:
            return pack_value(self.machine.query(unpack_value(question)))
        except ValueRefused as error:
            return f"{FAILED} the answer cannot be sent: {error}"
        except _ERRORS as error:
            return f"{FAILED} the machine raised {_reason(error)}"

    # What the service of the group asks ---------------------------------------------------------

    @property
    def timestamp_ms(self) -> int:
        """The log's time: the latest timestamp of an applied entry."""
        return self._timestamp_ms

    @property
    def session_count(self) -> int:
        """Count the sessions that are remembered."""
        return len(self._sessions)

    def has_executed(self, session: int, sequence: int) -> bool:
        """Return whether the state includes a batch that the group has answered."""
        is_reached = self._sessions.last_sequence(session) >= sequence
        return is_reached or self.forgets(session, self._timestamp_ms)

    def forgets(self, session: int, now_ms: int) -> bool:
        """Return whether a session was evicted recently; see `Sessions.forgets`."""
        return self._sessions.forgets(session, now_ms)

    # Snapshots --------------------------------------------------------------------------------

    @property
    def skips_replay(self) -> bool:
        """Whether the machine stores its state itself."""
        return self._durable is not None

    @property
    def snapshot_age_seconds(self) -> float:
        """How soon a class wants its calls in a snapshot, since its code may change; else 0."""
        return CALL_AGE_SECONDS if self.verifier and self.verifier.wants_snapshots() else 0.0

    def expect_early_snapshot(self) -> None:
        """Record that the log could stay instead of the next snapshot."""
        self.is_snapshot_optional = True

    def stream_snapshot(self, write: Write) -> object:
        """Do as `prepare_snapshot`. A machine in memory never makes the loop wait for the disk."""
        return self.prepare_snapshot(None if self._durable is None else write)

    def prepare_snapshot(self, write: Write | None = None) -> object:
        """Freeze the state, between two entries. The start of a large one may go to `write`."""
        sessions = [
            [
                identity,
                session.last_sequence,
                session.acknowledged_below,
                session.last_timestamp_ms,
                [session.results[sequence] for sequence in sorted(session.results)],
            ]
            for identity, session in self._sessions.items()
        ]
        wanted = [[node, *role] for node, role in self.wanted.items()]
        # A leader rejects retries from an evicted session, even a local one.
        forgotten = self._sessions.forgotten
        header = msgpack.packb(
            [
                FORMAT, FORMAT_VERSION, self._index, self._timestamp_ms, self.initial_members,
                wanted, sessions, forgotten,
            ]
        )  # fmt: skip
        image = MachineImage(_with_length(header))
        is_demanded = self.is_snapshot_demanded
        self.observer.needs_exact_snapshot = self.is_snapshot_optional and not is_demanded
        self.is_snapshot_optional = self.is_snapshot_demanded = False
        try:
            if self.verifier and self.verifier.expected and not is_demanded:
                raise RuntimeError("the calls that ran again at the start are not verified yet")
            with contained():
                image.take(self.machine.snapshot(), write)
        except Exception as error:  # noqa: BLE001 - it costs a snapshot, and not the node
            image.error = error
        return image

    def save_snapshot(self, prepared: object) -> Generator[bytes, None, None]:
        """Yield the length-prefixed header, then the chunks of the application's machine.

        The machine's exceptions propagate, and are kept in `snapshot_failure`.
        """
        assert isinstance(prepared, MachineImage), "that was not prepared here"
        if prepared.write_error is not None:
            raise prepared.write_error
        try:
            with contained():
                yield from prepared.rest()
        except Exception as error:
            self.snapshots_failed += 1
            if not isinstance(error, SnapshotAbandoned):
                self.snapshot_failure = _reason(error)
            raise
        self.snapshot_failure = ""

    def recover_from_snapshot(self, chunks: Iterable[bytes]) -> None:
        """Replace the state. An on-disk machine is replaced only by a newer snapshot."""
        header, rest = split_header(iter(chunks))
        name, version, *fields = msgpack.unpackb(header)
        if name == FORMAT and version > FORMAT_VERSION:
            raise WrongProgram(
                f"its snapshot has format {version}, this version of rafter reads format "
                f"{FORMAT_VERSION}: use a newer version"
            )
        if (name, version) != (FORMAT, FORMAT_VERSION):
            raise SnapshotError(f"the snapshot has the form {name} {version}, unknown here")
        index, timestamp_ms, initial_members, wanted, sessions, forgotten = fields
        machine = self.machine
        if not isinstance(machine, DurableMachine) or machine.applied_index() < index:
            try:
                with contained():
                    machine.restore(rest)
            except ProgramRefused as error:
                for _ in rest:
                    pass  # this raises if the cause is damage
                raise WrongProgram(str(error)) from error
        else:
            for _ in rest:
                pass  # its checksums are still to be seen
        self._index, self._timestamp_ms, self.initial_members = index, timestamp_ms, initial_members
        self.observer.restored(index)
        if self.verifier is not None:
            self.verifier.restored(index)
        self._sessions = Sessions()
        for identity, last_sequence, acknowledged_below, last_timestamp_ms, results in sessions:
            session = Session(last_sequence - len(results), acknowledged_below, last_timestamp_ms)
            for sequence, kept in enumerate(results, session.last_sequence + 1):
                session.record_unmeasured(sequence, kept)
            self._sessions.restore(identity, session)
        self._sessions.restore_forgotten(forgotten)
        self._check_initial_members()
        for node, address, role in wanted:
            self._want(node, Wanted(address, role))

    def close(self) -> None:
        """Let the machine of the user close its files, if it has a method for that."""
        self._digests.is_closed = True
        close = getattr(self.machine, "close", None)
        try:
            if close is not None:
                close()
        except _ERRORS:
            logger.exception(LogEvent("state machine not closed", group=self.group))

    def hash(self) -> int:
        """Return a digest of the snapshot: equal where the machine writes equal states equally."""
        prepared = self.prepare_snapshot()
        digest = 0
        for chunk in self.save_snapshot(prepared):
            digest = xxh3_64_intdigest(chunk, seed=digest)
        return digest


def _reason(error: BaseException) -> str:
    """Return an exception of the user's machine as text that can be sent."""
    return repr(error)[:REASON_LENGTH_MAX].encode(errors="backslashreplace").decode()


def _with_length(header: bytes) -> bytes:
    return len(header).to_bytes(_LENGTH_BYTES, "little") + header


def first_header(index: int, members: Iterable[int]) -> bytes:
    """Return the beginning of a snapshot with which a new group starts."""
    fields: list[object] = [FORMAT, FORMAT_VERSION, index, 0, pack_nodes(members), [], [], []]
    return _with_length(msgpack.packb(fields))


def split_header(chunks: Iterator[bytes]) -> tuple[bytes, Iterator[bytes]]:
    """Split a snapshot into its header and the application's state."""
    buffered = b""
    for chunk in chunks:
        buffered += chunk
        end = _LENGTH_BYTES + int.from_bytes(buffered[:_LENGTH_BYTES], "little")
        if len(buffered) >= _LENGTH_BYTES and len(buffered) >= end:
            rest = buffered[end:]
            return buffered[_LENGTH_BYTES:end], chain([rest] if rest else [], chunks)
    raise SnapshotError("the snapshot ends within its header")

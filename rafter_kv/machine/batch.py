"""Batches: what a router sends to a group in one piece, and how they lie in a log entry.

A batch holds commands of many connections in their order. Its writes are packed once, where the
batch is made; the same bytes (`blob`) travel to the leader, into the log and to the followers.
Its reads never enter the log: the leader evaluates them between the writes, at apply.

The payload of an entry is msgpack `[stamp_ms, [session, sequence, acknowledged_below, blob, …]]`.
From feature level 2 on it may have a third field, `expiry_ms`: the entry then removes only keys
that expired by that earlier time, since an open transaction still sees the others.

A blob of megabytes comes in *pieces*, each in an entry `[stamp_ms, [nil, nil, offset, piece]]`. The
entry behind them has its batch alone, with nil for the blob. Pieces that any other entry follows
were given up.
"""

from collections.abc import Callable, Generator, Sequence
from typing import Any, Final, NamedTuple

import msgpack
import msgspec

from rafter_core.entries import new_tuple
from rafter_core.long_bytes import LONG_BYTES_MIN, LongBytes, array_header, pack_array, pieces_of
from rafter_core.long_unpacking import unpacking
from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.data_commands.scripts import LOGGED_SCRIPTS, LOW_MEMORY
from rafter_kv.data_commands.table import DATA_COMMANDS
from rafter_kv.machine.effects import MESSAGES
from rafter_kv.machine.steps import (
    DECIDE,
    FINISH,
    HOLD,
    TOGETHER,
    TRANSACTION,
    TRANSACTION_COMMANDS_MAX,
    VERSION,
    WATCH,
    is_step,
    step_of,
)
from rafter_kv.migration.commands import COPY, MIGRATION_COMMANDS, is_well_formed
from rafter_kv.results import OUT_OF_MEMORY, Result
from rafter_kv.script_requests import CALL, DIRECT_REQUESTS, PREPARED, RUN, is_direct_request
from rafter_kv.state.databases import DATABASE_NUMBERS, MARKS, without_mark
from rafter_kv.state.sessions import BatchStatus

WORD_MAX: Final = (1 << 64) - 1
COMMANDS_MAX: Final = 1 << 17
"""Commands in one batch."""

REFUSED: Final = b"RAFTER.REFUSED"
"""What a leader puts in place of a command that it refuses; no client can send it. Its argument is
the result."""

_NO_LIMIT: Final = 1 << 61
_CHECKED_AT_ONCE: Final = 16
"""Commands between two yields, and arguments in a step."""
_PREFIXES: Final = frozenset(MARKS[1:])
_HEADS: Final = (TOGETHER, TRANSACTION, CALL)
_COUNTS: Final = frozenset(b"%d" % count for count in range(1, TRANSACTION_COMMANDS_MAX + 1))
_GROWING: Final = frozenset(
    name for name, spec in DATA_COMMANDS.items() if "denyoom" in spec.flags
) | {COPY}
_SCRIPTING: Final = {
    name: spec for name, spec in DATA_COMMANDS.items() if spec.group == "scripting"
}
_LOW_MEMORY_NAMES: Final = {name: other for other, name in LOW_MEMORY.items()}
_NO_MEMORY: Final = (REFUSED, OUT_OF_MEMORY.encode())
TRANSACTION_WITHOUT_MEMORY: Final = (
    f"-EXECABORT Transaction discarded because of: {OUT_OF_MEMORY[1:]}"
)

_encode: Final[Callable[[object], bytes]] = msgspec.msgpack.Encoder().encode
"""Writes the same bytes as msgpack's own packer, which takes ten times as long to get ready."""


CheckCommands = Callable[[Sequence[Sequence[bytes]], bool], None]
"""Refuses commands that a state machine does not expect; True: they are writes."""


class BatchError(ValueError):
    """A batch from another process is malformed. Refuse it; it must not reach the log."""


class PayloadError(Exception):
    """A committed entry cannot be read: a newer format, or a bug. The replica must stop."""


class Payload(NamedTuple):
    """An entry's content; `items` is flat, four fields for each batch, in the order above."""

    stamp_ms: int
    items: list[Any]
    expiry_ms: int


class BatchOutcome(NamedTuple):
    """What became of one batch.

    With RUN and DUPLICATE, and a batch at hand, `results` has one value for each of its
    commands; without one it has those of the writes. Otherwise it is empty. The list may be the
    one that the session keeps: do not change it.
    """

    status: BatchStatus
    results: list[Result]


class Batch:
    """Commands for one group, to be applied once however often they are sent.

    `session` and `sequence` identify it (see `rafter_kv.state.sessions`). `write_positions` says
    which of `commands` are writes, None that all are; `blob` is the msgpack of the writes alone,
    in pieces if it was packed here and has long arguments. A batch is never changed.
    """

    __slots__ = (
        "acknowledged_below",
        "blob",
        "commands",
        "group",
        "sequence",
        "session",
        "write_positions",
    )

    def __init__(
        self,
        group: int,
        session: int,
        sequence: int,
        acknowledged_below: int,
        commands: Sequence[Sequence[bytes]],
        write_positions: list[int] | None = None,
        blob: bytes | LongBytes | None = None,
    ) -> None:
        self.group = group
        self.session = session
        self.sequence = sequence
        self.acknowledged_below = acknowledged_below
        self.commands = commands
        self.write_positions = write_positions
        self.blob: bytes | LongBytes = pack_commands(self.writes()) if blob is None else blob

    def writes(self) -> Sequence[Sequence[bytes]]:
        """Return the writes in their order."""
        if self.write_positions is None:
            return self.commands
        return [self.commands[position] for position in self.write_positions]

    def to_wire(self) -> list[object]:
        """Return the batch as values for a link; the blob goes as it is."""
        positions = self.write_positions
        reads = b""
        if positions is not None:
            writes = set(positions)
            reads = pack_commands(
                [command for at, command in enumerate(self.commands) if at not in writes]
            )
        return [
            self.group,
            self.session,
            self.sequence,
            self.acknowledged_below,
            self.blob,
            positions,
            reads,
        ]

    @classmethod
    def from_wire(cls, item: object, check: "CheckCommands | None" = None) -> "Batch":
        """Rebuild a batch and check everything that apply relies on. Raises BatchError.

        `check` takes the place of `check_commands` for machines that have other commands.
        """
        if check is None:
            check = check_commands
        group, session, sequence, acknowledged_below, blob, positions, reads_blob = _fields(item)
        commands = unpack_commands(blob)
        check(commands, True)
        if positions is not None:
            reads = unpack_commands(reads_blob)
            check(reads, False)
            commands = _interleave(commands, positions, reads)
        return cls(group, session, sequence, acknowledged_below, commands, positions, blob)

    def with_commands(self, commands: Sequence[Sequence[bytes]]) -> "Batch":
        """Return the batch with others in place of its commands, each of the same kind."""
        positions = self.write_positions
        writes = [*commands] if positions is None else [commands[at] for at in positions]
        return Batch(
            self.group,
            self.session,
            self.sequence,
            self.acknowledged_below,
            commands,
            positions,
            blob_of(writes),
        )


def batch_in_slices(item: object, check: CheckCommands | None) -> Generator[int, None, Batch]:
    """Do as `Batch.from_wire`, in slices."""
    group, session, sequence, acknowledged_below, blob, positions, reads_blob = _fields(item)
    commands = yield from _checked(blob, True, check or check_commands)
    if positions is not None:
        reads = yield from _checked(reads_blob, False, check or check_commands)
        commands = _interleave(commands, positions, reads)
    return Batch(group, session, sequence, acknowledged_below, commands, positions, blob)


def _fields(item: object) -> list[Any]:
    if not isinstance(item, list) or len(item) != 7:
        raise BatchError("a batch has 7 fields")
    for word in item[:4]:
        if type(word) is not int or not 0 <= word <= WORD_MAX:
            raise BatchError("group, session, sequence and acknowledged_below are words")
    return item


def _checked(blob: object, is_write: bool, check: CheckCommands) -> Generator[int, None, list[Any]]:
    commands = yield from unpacking_commands(blob)
    if len(commands) > COMMANDS_MAX:
        raise BatchError(f"a batch has at most {COMMANDS_MAX} commands")
    # What begins a transaction: behind it reads may stand among the writes.
    heads: list[Any] = []
    for begin in range(0, len(commands), _CHECKED_AT_ONCE):
        part = commands[begin : begin + _CHECKED_AT_ONCE]
        check(heads + part, is_write)
        heads = heads or [each for each in part if each[0] in _HEADS][:1]
        yield sum(map(len, part)) // _CHECKED_AT_ONCE
    return commands


def without_growth(batch: Batch) -> Batch:
    """Return the batch with a refusal in place of each command that may take more memory.

    What is left runs, and the results are the same at all replicas: the refusals are in the log.
    Scripts are told by another name that they may not begin with such a command. What a transaction
    over several groups has decided is executed all the same.
    """
    names = [without_mark(command)[1][0] for command in batch.commands]
    if _GROWING.isdisjoint(names) and LOGGED_SCRIPTS.isdisjoint(names):
        return batch
    if batch.commands[0][0] == TOGETHER:
        is_decided = step_of(batch.commands)[0] == FINISH
        if is_decided or _GROWING.isdisjoint(names):
            return batch
        return refuse_all(batch, TRANSACTION_WITHOUT_MEMORY)
    commands = [
        _NO_MEMORY if name in _GROWING else _with_low_memory(command, name)
        for command, name in zip(batch.commands, names, strict=True)
    ]
    for position, name in enumerate(names):
        if name == TRANSACTION:
            end = position + 1 + int(batch.commands[position][1])
            if not _GROWING.isdisjoint(names[position:end]):
                commands[position:end] = [_refusal(TRANSACTION_WITHOUT_MEMORY)] * (end - position)
    return batch.with_commands(commands)


def _with_low_memory(command: Sequence[bytes], name: bytes) -> Sequence[bytes]:
    other = _LOW_MEMORY_NAMES.get(name)
    if other is None:
        return command
    at = command[0] in MARKS
    return [*command[:at], other, *command[at + 1 :]]


def refuse_all(batch: Batch, error: str) -> Batch:
    """Return the batch with a refusal in place of each command."""
    return batch.with_commands([_refusal(error)] * len(batch.commands))


def _refusal(error: str) -> Sequence[bytes]:
    return (REFUSED, error.encode())


def pack_commands(commands: Sequence[Sequence[bytes]]) -> bytes:
    """Pack commands into a blob."""
    return _encode(commands)


def blob_of(commands: list[Any]) -> bytes | LongBytes:
    """Pack the commands of a batch, without a copy of long arguments."""
    for command in commands:
        if isinstance(command, list):  # as clients send them; lists are looked through fastest
            for argument in command:
                if len(argument) >= LONG_BYTES_MIN:
                    return pack_array(commands, _encode)
    return _encode(commands)


def unpack_commands(blob: object) -> list[tuple[bytes, ...]]:
    """Unpack a blob, without looking into its commands. Raises BatchError unless it is a list.

    Commands become tuples, since the garbage collector stops looking at a tuple of bytes.
    """
    if type(blob) is not bytes:
        raise BatchError("a blob is bytes")
    try:
        commands = msgpack.unpackb(blob, use_list=False)
    except (ValueError, msgpack.UnpackException) as error:
        raise BatchError(f"a blob is not msgpack: {error}") from error
    if type(commands) is not tuple:
        raise BatchError("a blob holds a list of commands")
    return list(commands)


def unpacking_commands(blob: object) -> Generator[int, None, list[Any]]:
    """Do as `unpack_commands` in slices, also for a blob in pieces."""
    if not isinstance(blob, (bytes, LongBytes)):
        raise BatchError("a blob is bytes")
    try:
        commands = yield from unpacking(pieces_of(blob), use_list=False)
    except ValueError as error:
        raise BatchError(f"a blob is not msgpack: {error}") from error
    if type(commands) is not tuple:
        raise BatchError("a blob holds a list of commands")
    return list(commands)


def unpack_in_slices(blob: bytes) -> Generator[list[tuple[bytes, ...]], None, None]:
    """Unpack a blob as `unpack_commands` does, some commands at a time.

    Raises PayloadError: the leader has checked it before it proposed it.
    """
    unpacker = msgpack.Unpacker(use_list=False, max_buffer_size=len(blob))
    try:
        unpacker.feed(blob)
        missing = unpacker.read_array_header()
        while missing:
            commands: list[tuple[bytes, ...]] = []
            steps = 0
            while missing and steps < STEPS_PER_SLICE:
                command = unpacker.unpack()
                commands.append(command)
                steps += len(command)
                missing -= 1
            yield commands
    except (ValueError, TypeError, msgpack.UnpackException) as error:
        raise PayloadError(f"a blob of {len(blob)} bytes is unreadable: {error}") from error


def pack_payload(stamp_ms: int, batches: Sequence[Batch]) -> bytes:
    """Make the payload of one entry, on the leader."""
    items: list[int | bytes | LongBytes] = []
    has_long = False
    for batch in batches:
        blob = batch.blob
        has_long = has_long or isinstance(blob, LongBytes)
        items += (batch.session, batch.sequence, batch.acknowledged_below, blob)
    if has_long:
        return pack_array([stamp_ms, items], _encode).whole()
    return _encode([stamp_ms, items])


def pack_piece(stamp_ms: int, offset: int, piece: bytes) -> bytes:
    """Make the payload of an entry with a piece of a blob."""
    return _encode([stamp_ms, [None, None, offset, piece]])


def pack_behind_pieces(stamp_ms: int, batch: Batch) -> bytes:
    """Make the payload of the entry of a batch whose blob the entries before it have."""
    return _encode([stamp_ms, [batch.session, batch.sequence, batch.acknowledged_below, None]])


def with_expiry(payload: bytes, expiry_ms: int) -> bytes:
    """Return a payload of two fields with `expiry_ms` as the third."""
    return b"".join((array_header(3), memoryview(payload)[1:], _encode(expiry_ms)))


def is_in_pieces(items: list[Any]) -> bool:
    """Tell whether the items of a payload are those of a piece, or of the batch behind pieces."""
    return len(items) == 4 and (items[0] is None or items[3] is None)


def gather_pieces(pieces: list[bytes], items: list[Any]) -> list[Any]:
    """Take the items of an entry while there are `pieces`; return the fields of its batches.

    A piece is added to the list; any other entry empties it. Raises PayloadError.
    """
    if not is_in_pieces(items):
        pieces.clear()
        return items
    if items[0] is not None:
        blob = LongBytes(pieces.copy())
        pieces.clear()
        return [*items[:3], blob]
    offset, piece = items[2:]
    if offset == 0:
        pieces.clear()
    if type(piece) is not bytes or offset != sum(map(len, pieces)):
        raise PayloadError("a piece of a batch does not follow the one before")
    pieces.append(piece)
    return []


def unpack_payload(payload: bytes) -> Payload:
    """Read the payload of a committed entry. Raises PayloadError: then the replica must stop."""
    try:
        stamp_ms, items, *rest = msgpack.unpackb(payload)
    except (ValueError, TypeError, msgpack.UnpackException) as error:
        raise PayloadError(f"an entry of {len(payload)} bytes is unreadable: {error}") from error
    if type(stamp_ms) is not int or type(items) is not list or len(items) % 4:
        raise PayloadError("an entry holds something else than a stamp and batches")
    if rest and (len(rest) > 1 or type(rest[0]) is not int):
        raise PayloadError("an entry has unknown fields after its batches")
    return new_tuple(Payload, (stamp_ms, items, rest[0] if rest else _NO_LIMIT))


def check_commands(commands: Sequence[Sequence[bytes]], is_write: bool) -> None:
    """Refuse what operations do not expect: they trust names and arities. Raises BatchError.

    In a transaction there are reads among the writes, and in a CALL writes among the reads.
    """
    is_mixed = False
    if len(commands) > COMMANDS_MAX:
        raise BatchError(f"a batch has at most {COMMANDS_MAX} commands")
    for command in commands:
        if type(command) is not tuple or not command:
            raise BatchError("a command is a non-empty list")
        for argument in command:
            if type(argument) is not bytes:
                raise BatchError("arguments are bytes")
        spec = DATA_COMMANDS.get(command[0])
        size = len(command)
        if spec is None and is_write and is_step(command) and _is_in_place(commands, command):
            continue
        if spec is None and size > 1 and command[0] in _PREFIXES:
            spec, size = DATA_COMMANDS.get(command[1]), size - 1
        if spec is None and _is_internal(command, size, is_write, commands[0][0]):
            is_mixed = is_mixed or (is_write and command[0] in (TOGETHER, TRANSACTION))
            continue
        if spec is None and not is_write and _is_direct(commands, command):
            is_mixed = True
            continue
        if spec is None and size > 2 and command[-size] == RUN:
            spec, size = _SCRIPTING.get(command[2 - size]), size - 2
            is_right = spec is not None and (is_write or not spec.is_write)
        else:
            is_right = spec is not None and spec.is_write == is_write
            if is_mixed and not is_write and command[-size] in _SCRIPTING:
                spec = None  # a workspace runs them only inside RUN
        if spec is None or not (is_right or is_mixed):
            raise BatchError(f"{command[0][:32]!r} is no {'write' if is_write else 'read'}")
        if not spec.accepts(size):
            raise BatchError(f"{spec.name!r} does not take {size - 1} arguments")


def _is_in_place(commands: Sequence[Sequence[bytes]], command: Sequence[bytes]) -> bool:
    """Tell whether a command is not a stray PREPARED, which would enter the log unreplaced."""
    return command[0] != PREPARED or (
        len(commands) == 3 and command is commands[2] and step_of(commands)[0] in (HOLD, DECIDE)
    )


def _is_direct(commands: Sequence[Sequence[bytes]], command: Sequence[bytes]) -> bool:
    """Tell whether a command heads a direct request, or is a message in a CALL."""
    if command is commands[0]:
        return is_direct_request(command) and (len(commands) == 1 or command[0] == CALL)
    return commands[0][0] == CALL and command[0] in MESSAGES and len(command) == 3


def _is_internal(command: Sequence[bytes], size: int, is_write: bool, head: bytes) -> bool:
    """Tell whether a command, of so many words without its mark, is one that routers add."""
    if command[0] == TRANSACTION:
        return is_write and size == 2 and command[1] in _COUNTS
    if command[0] in MIGRATION_COMMANDS:
        return is_write and head == TOGETHER and is_well_formed(command)
    if command[0] == TOGETHER:
        return size % 3 == 1 and all(number in DATABASE_NUMBERS for number in command[1::3])
    return command[-size] in (WATCH, VERSION) and size > 1 and not is_write and head != CALL


def _interleave(
    writes: list[tuple[bytes, ...]], positions: object, reads: list[tuple[bytes, ...]]
) -> list[tuple[bytes, ...]]:
    """Put writes and reads back in the order in which their connections sent them."""
    if writes and reads and reads[0][0] in DIRECT_REQUESTS:
        raise BatchError("a direct request has no writes")
    count = len(writes) + len(reads)
    if (
        type(positions) is not list
        or len(positions) != len(writes)
        or any(type(position) is not int for position in positions)
        or sorted(set(positions)) != positions
        or (positions and not 0 <= positions[0] <= positions[-1] < count)
    ):
        raise BatchError("write positions must be distinct, ascending and as many as the writes")
    written = dict(zip(positions, writes, strict=True))
    remaining = iter(reads)
    return [written[at] if at in written else next(remaining) for at in range(count)]

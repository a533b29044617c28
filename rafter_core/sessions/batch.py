"""Batches: the commands that a router sends to a group together, and their format in the log.

A batch holds the commands of many connections in order. Its writes are packed once, by the router,
and the same bytes (`blob`) go to the leader, the log and the followers. Its reads never enter the
log: the leader evaluates them between the writes when it applies the entry. A read that a router
wants logged counts as a write here.

The payload of an entry is msgpack `[timestamp_ms, [session, sequence, acknowledged_below, blob,
…]]`. Optional fields follow, which feature levels 2 to 9 have added: see `Payload`.

A blob of megabytes is split into chunks, each in an entry `[timestamp_ms, [nil, nil, offset,
chunk]]`. The entry after them has its batch alone, with nil for the blob. Any other entry discards
them.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Sequence
from typing import Any, Final, NamedTuple, final

import msgpack

from rafter_core.features import FEATURE_LEVEL
from rafter_core.long_bytes import LONG_BYTES_MIN, LongBytes, array_header, chunks_of, pack_array
from rafter_core.long_unpacking import unpacking
from rafter_core.newer_data import level_too_high, mark_newer
from rafter_core.sessions.served_machine import NO_OFFSET, ClockOffset
from rafter_core.sessions.session import BatchStatus
from rafter_core.slices import Incremental, as_list

WORD_MAX: Final = (1 << 64) - 1
COMMANDS_MAX: Final = 1 << 20
"""Commands in one batch."""
_NO_EXPIRY_MS: Final = 1 << 61
_TRAILER_TYPES: Final = [int, list, int, int, list, int, int, int, list]
_unpackb: Final[Any] = msgpack.unpackb
_CHECKED_AT_ONCE: Final = 16
"""Commands between two yields, and arguments in a step."""


Encode = Callable[[object], bytes]
"""A msgpack encoder. Hot paths pass a faster one than the core has."""
Decode = Callable[[bytes], object]
"""Likewise a decoder."""


def _encode(value: object) -> bytes:
    packed: bytes = msgpack.Packer(buf_size=4096).pack(value)  # the default is slow to allocate
    return packed


class CommandRules(NamedTuple):
    """Validates the commands that a state machine receives from other processes."""

    check: Callable[[Sequence[Sequence[bytes]], bool], None]
    """Raises BatchError for unexpected commands; the flag says that they are writes."""
    headers: Container[bytes] = ()
    """Commands that change what may follow. `check` sees the first again before each page."""
    read_only_headers: Container[bytes] = ()
    """Reads that must not begin a batch that has writes."""


class BatchError(ValueError):
    """A batch from another process is malformed. Refuse it; it must not reach the log."""


class PayloadError(Exception):
    """A committed entry cannot be read: a newer format, or a bug. The replica must stop."""


@final
class Payload:
    """An entry's content, from the checked fields of its payload."""

    __slots__ = (
        "clock_offset", "early_tries", "expiry_ms", "items", "level", "paused", "removals",
        "resumed", "string_bytes_max", "timestamp_ms",
    )  # fmt: skip

    def __init__(self, fields: list[Any]) -> None:
        count = len(fields)
        self.timestamp_ms: int = fields[0]
        self.items: list[Any] = fields[1]
        """Four fields for each batch, in the order above."""
        self.expiry_ms: int = fields[2] if count > 2 else _NO_EXPIRY_MS
        """Keys that expire later than this are not removed, since an open transaction sees them."""
        self.paused: Sequence[bytes] = fields[3] if count > 3 else ()
        """Keys that only the entry's commands may change."""
        self.level: int = fields[4] if count > 4 else 0
        """The feature level whose rules apply to the entry, or 0 if that was below 4."""
        self.removals: int = fields[5] if count > 5 else 0
        """How many expired keys the entry may remove; 0 for the fixed number of older levels."""
        self.resumed: Sequence[bytes] = fields[6] if count > 6 else ()
        """The `paused` keys whose pause ends after the entry's commands, if all its batches ran."""
        self.string_bytes_max: int = fields[7] if count > 7 else 0
        """The length to which its commands may extend a string; 0 for the default of its level."""
        self.clock_offset: ClockOffset = ClockOffset(*fields[8:10]) if count > 8 else NO_OFFSET
        """Two fields, from level 8 on. They are left out while both are 0."""
        self.early_tries: Sequence[list[int]] = fields[10] if count > 10 else ()
        """From level 9 on: two writes each, as batch and position among its writes. The second is
        a blocking command, which is tried just before the first unless it has been served."""


@final
class BatchOutcome:  # noqa: PLW1641 - its results cannot be hashed
    """The outcome of one batch.

    With RUN and DUPLICATE, and a batch at hand, `results` has one value for each of its
    commands; without one it has those of the writes. Otherwise it is empty. The list may be the
    one that the session keeps: do not change it.
    """

    __slots__ = ("results", "status", "times")

    def __init__(
        self, status: BatchStatus, results: list[Any], times: list[int] | None = None
    ) -> None:
        self.status = status
        self.results = results
        self.times = times
        """The execution time of each command, if the leader has measured it."""

    def __eq__(self, other: object) -> bool:
        return isinstance(other, BatchOutcome) and (
            (self.status, self.results, self.times) == (other.status, other.results, other.times)
        )

    def __repr__(self) -> str:
        return f"BatchOutcome({self.status.name}, {self.results!r}, {self.times})"


class Batch:
    """Commands for one group, to be applied once however often they are sent.

    `session` and `sequence` identify it (see `rafter_core.sessions.session`). `write_positions`
    says which of `commands` are writes, None that all are; `blob` is the msgpack of the writes
    alone, in chunks if it was packed here and has long arguments. A batch is never changed.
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

    @property
    def is_read(self) -> bool:
        """Whether it has no writes."""
        return self.write_positions is not None and not self.write_positions

    def writes(self) -> Sequence[Sequence[bytes]]:
        """Return the writes in their order."""
        if self.write_positions is None:
            return self.commands
        return [self.commands[position] for position in self.write_positions]

    def to_wire(self, encode: Encode = _encode) -> list[object]:
        """Return the wire form of the batch, without copying the blob."""
        positions = self.write_positions
        reads = b""
        if positions == []:
            reads = encode(self.commands)
        elif positions is not None:
            writes = set(positions)
            reads = encode(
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
    def from_wire(cls, item: object, rules: CommandRules) -> Batch:
        """Rebuild a batch and check everything that apply relies on. Raises BatchError."""
        group, session, sequence, acknowledged_below, blob, positions, reads_blob = _fields(item)
        commands = unpack_commands(blob)
        rules.check(commands, True)
        if positions is not None:
            reads = unpack_commands(reads_blob)
            rules.check(reads, False)
            commands = _interleave(commands, positions, reads, rules)
        return cls(group, session, sequence, acknowledged_below, commands, positions, blob)

    def with_commands(self, commands: Sequence[Sequence[bytes]]) -> Batch:
        """Return a copy with replaced commands. Reads must stay reads, and writes writes."""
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


def read_batch_incrementally(item: object, rules: CommandRules) -> Incremental[Batch]:
    """Like `Batch.from_wire`, but incremental."""
    group, session, sequence, acknowledged_below, blob, positions, reads_blob = _fields(item)
    commands = yield from _checked(blob, True, rules)
    if positions is not None:
        reads = yield from _checked(reads_blob, False, rules)
        commands = _interleave(commands, positions, reads, rules)
    return Batch(group, session, sequence, acknowledged_below, commands, positions, blob)


def _fields(item: object) -> list[Any]:
    if not isinstance(item, list) or len(item) != 7:
        raise BatchError("a batch has 7 fields")
    for word in item[:4]:
        if type(word) is not int or not 0 <= word <= WORD_MAX:
            raise BatchError("group, session, sequence and acknowledged_below are words")
    return item


def _checked(blob: object, is_write: bool, rules: CommandRules) -> Incremental[list[Any]]:
    commands = yield from unpacking_commands(blob)
    if len(commands) > COMMANDS_MAX:
        raise BatchError(f"a batch has at most {COMMANDS_MAX} commands")
    heads: list[Any] = []
    for begin in range(0, len(commands), _CHECKED_AT_ONCE):
        part = commands[begin : begin + _CHECKED_AT_ONCE]
        rules.check(heads + part, is_write)
        heads = heads or [each for each in part if each[0] in rules.headers][:1]
        yield sum(map(len, part)) // _CHECKED_AT_ONCE
    return commands


def pack_commands(commands: Sequence[Sequence[bytes]]) -> bytes:
    """Pack commands into a blob."""
    return _encode(commands)


def blob_of(commands: list[Any], encode: Encode = _encode) -> bytes | LongBytes:
    """Pack the commands of a batch, without a copy of long arguments."""
    for command in commands:
        if isinstance(command, list):  # as clients send them; lists are looked through fastest
            arguments: list[bytes] = command
            for argument in arguments:
                if len(argument) >= LONG_BYTES_MIN:
                    return pack_array(commands, encode)
    return encode(commands)


def unpack_commands(blob: object) -> list[tuple[bytes, ...]]:
    """Unpack a blob, without looking into its commands. Raises BatchError unless it is a list.

    Commands become tuples, since the garbage collector stops looking at a tuple of bytes.
    """
    if type(blob) is not bytes:
        raise BatchError("a blob is bytes")
    try:
        commands = _unpackb(blob, use_list=False)
    except (ValueError, msgpack.UnpackException) as error:
        raise BatchError(f"a blob is not msgpack: {error}") from error
    if type(commands) is not tuple:
        raise BatchError("a blob holds a list of commands")
    return list(commands)


def unpacking_commands(blob: object) -> Incremental[list[Any]]:
    """Like `unpack_commands`, but incremental. The blob may be chunked."""
    if not isinstance(blob, (bytes, LongBytes)):
        raise BatchError("a blob is bytes")
    try:
        commands = yield from unpacking(chunks_of(blob), use_list=False)
    except ValueError as error:
        raise BatchError(f"a blob is not msgpack: {error}") from error
    if type(commands) is not tuple:
        raise BatchError("a blob holds a list of commands")
    return list(commands)


def pack_payload(timestamp_ms: int, batches: Sequence[Batch], encode: Encode = _encode) -> bytes:
    """Encode the payload of one entry, at the leader."""
    items: list[int | bytes | LongBytes] = []
    has_long = False
    for batch in as_list(batches):
        blob = batch.blob
        has_long = has_long or isinstance(blob, LongBytes)
        items += [batch.session, batch.sequence, batch.acknowledged_below, blob]
    if has_long:
        return pack_array([timestamp_ms, items], encode).whole()
    return encode([timestamp_ms, items])


def pack_chunk(timestamp_ms: int, offset: int, chunk: bytes) -> bytes:
    """Encode the payload of an entry that holds one chunk of a blob."""
    return _encode([timestamp_ms, [None, None, offset, chunk]])


def pack_after_chunks(timestamp_ms: int, batch: Batch) -> bytes:
    """Encode the final entry of a batch whose blob is in the preceding entries."""
    return _encode([timestamp_ms, [batch.session, batch.sequence, batch.acknowledged_below, None]])


def with_trailer(payload: bytes, fields: list[object], encode: Encode = _encode) -> bytes:
    """Return a payload of two fields with the optional fields of `Payload` after them, in order."""
    rest = memoryview(payload)[1:] if len(payload) >= LONG_BYTES_MIN else payload[1:]
    return b"".join([array_header(2 + len(fields)), rest, encode(fields)[1:]])


def is_chunked(items: list[Any]) -> bool:
    """Return whether a payload holds a chunk, or the batch that follows its chunks."""
    return len(items) == 4 and (items[0] is None or items[3] is None)


def gather_chunks(chunks: list[bytes], items: list[Any]) -> list[Any]:
    """Process an entry while `chunks` are pending; return the fields of its batches.

    A chunk is added to the list; any other entry empties it. Raises PayloadError.
    """
    if not is_chunked(items):
        chunks.clear()
        return items
    if items[0] is not None:
        blob = LongBytes(chunks.copy())
        chunks.clear()
        return [*items[:3], blob]
    offset, chunk = items[2:]
    if offset == 0:
        chunks.clear()
    if type(chunk) is not bytes or offset != sum(map(len, chunks)):
        raise PayloadError("a chunk of a batch does not follow the one before")
    chunks.append(chunk)
    return []


def unpack_payload(payload: bytes, decode: Decode = _unpackb) -> Payload:
    """Read the payload of a committed entry. Raises PayloadError: then the replica must stop."""
    try:
        decoded = decode(payload)
    except (ValueError, TypeError, msgpack.UnpackException) as error:
        raise PayloadError(f"an entry of {len(payload)} bytes is unreadable: {error}") from error
    fields: list[Any] = decoded if type(decoded) is list else []
    if len(fields) < 2:
        raise PayloadError(f"an entry of {len(payload)} bytes is unreadable: it lacks fields")
    if type(fields[0]) is not int or type(fields[1]) is not list or len(fields[1]) % 4:
        raise PayloadError("an entry must hold a timestamp and batches")
    # First, since an entry of a higher level may also have unknown fields.
    if len(fields) > 4 and type(fields[4]) is int and fields[4] > FEATURE_LEVEL:
        raise mark_newer(PayloadError(level_too_high("an entry", fields[4])))
    for at in range(len(fields) - 2):
        if at >= len(_TRAILER_TYPES) or type(fields[2 + at]) is not _TRAILER_TYPES[at]:
            raise PayloadError("an entry has unknown fields after its batches")
    return Payload(fields)


def _interleave(
    writes: list[tuple[bytes, ...]],
    positions: object,
    reads: list[tuple[bytes, ...]],
    rules: CommandRules,
) -> list[tuple[bytes, ...]]:
    """Put writes and reads back in the order in which their connections sent them."""
    if not writes and positions == []:
        return reads
    if writes and reads and reads[0][0] in rules.read_only_headers:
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

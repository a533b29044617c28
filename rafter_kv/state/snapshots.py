"""The image of a key-value group: a stream of checksummed frames, readable in any pieces.

Every frame is `length u64 · checksum u64 · body`, little endian; the checksum is xxh3_64 of the
body, seeded with the frame's number, so that frames cannot be lost, repeated or swapped. A body
is msgpack `[kind, …]`:

- HEADER `[0, "rafter-kv", format version, stamp_ms]`, first;
- SESSION `[1, identity, last_sequence, acknowledged_below, last_stamp_ms, [results, …]]`, in
  the order of eviction, with the results of one batch after the other;
- KEYS `[2, [key, value, deadline_ms or nil, key, value, …]]`, keys with strings;
- COLLECTION `[4, kind, key, deadline_ms or nil, part, is_last]` and MORE `[5, part, is_last]`, a
  key with another value in as many parts as it needs (`Collection.image_parts`);
- DATABASE `[6, number]`, before the keys of a database that is not 0;
- FORGOTTEN `[7, [identity, …]]`, sessions that were forgotten lately;
- TRANSACTION `[8, record]`, one of `Transactions.records`;
- SCRIPTS `[9, [source, …]]` in the order in which they are forgotten, and LIBRARIES
  `[10, [name, source, …]]`, of functions;
- END `[3, sessions, keys, deadlines]`, the counts, last.

Format versions: 1 (strings in database 0), 2 (any value in any database, and scripts). An image has
the oldest version that can hold it. A build reads every older version and refuses newer ones.

An image is made and read beside an event loop, which waits whenever a single step of the
interpreter takes long. So nothing here handles more than some CHUNK_BYTES at once: a value that is
larger has a frame of its own, which is put together and taken apart piece by piece.
"""

import io
import struct
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from typing import Any, Final

import msgpack
from xxhash import xxh3_64, xxh3_64_intdigest

from rafter_kv.results import LongList
from rafter_kv.state.databases import DATABASES, Databases
from rafter_kv.state.giving_way import give_way
from rafter_kv.state.keyspace import BUCKET_COUNT, Value
from rafter_kv.state.removed import dropped, free
from rafter_kv.state.scripts import ScriptStore, script_name
from rafter_kv.state.sessions import Session, Sessions
from rafter_kv.state.transactions import Transactions
from rafter_kv.values.collection import Collection
from rafter_kv.values.kinds import KINDS, NUMBERS
from rafter_kv.values.long_string import LongString
from rafter_kv.values.packed_collection import PackedCollection, pack

FORMAT_NAME: Final = "rafter-kv"
FORMAT_VERSION: Final = 2
CHUNK_BYTES: Final = 256 << 10
"""Bytes in one chunk of the stream, at most."""

_PREFIX: Final = struct.Struct("<QQ")
_LARGE_FRAME_BYTES: Final = 2 * CHUNK_BYTES
"""Longer frames may be of one large value."""
_MAPPED_BYTES: Final = 33 << 20
"""glibc always maps blocks of this size, so they are zero without being written."""
_BIN_32: Final = struct.Struct(">BI")
_BIN_32_MARK: Final = 0xC6
_ARRAY_OF_2, _ARRAY_OF_3, _ARRAY_OF_6 = b"\x92", b"\x93", b"\x96"
_FIELDS: Final = 3
"""Of a key in a frame: key, value and deadline."""

Body = Sequence[bytes | memoryview]
"""The body of a frame in pieces, none of them much longer than a chunk."""


class FrameKind(IntEnum):
    """The first element of a frame's body."""

    HEADER = 0
    SESSION = 1
    KEYS = 2
    END = 3
    COLLECTION = 4
    MORE = 5
    DATABASE = 6
    FORGOTTEN = 7
    TRANSACTION = 8
    SCRIPTS = 9
    LIBRARIES = 10


class SnapshotError(Exception):
    """An image is corrupt, cut short, or in a format that this build cannot read."""


class PreparedSnapshot:
    """A group's state, held still for one image. Close it when the image is made or given up."""

    __slots__ = (
        "_forgotten",
        "_scripts",
        "_sessions",
        "_transactions",
        "databases",
        "stamp_ms",
    )

    def __init__(
        self,
        databases: Databases,
        sessions: Sessions,
        stamp_ms: int,
        transactions: Transactions | None = None,
        names_forgotten: bool = False,
    ) -> None:
        """With `names_forgotten` the image may need format 2 for the forgotten sessions alone."""
        self.databases = [(number, keys.freeze()) for number, keys in databases.numbered()]
        self.stamp_ms = stamp_ms
        self._forgotten = sessions.forgotten if names_forgotten else []
        self._scripts = script_frames(databases.scripts)
        # Packed at once: few and small, one for each router that is about.
        self._sessions = [session_body(identity, session) for identity, session in sessions.items()]
        self._transactions = [] if transactions is None else transaction_bodies(transactions)

    def bodies(self) -> Iterator[Body]:
        """Yield the bodies of all frames."""
        is_plain = not (self._forgotten or self._transactions or self._scripts) and all(
            not keys.collection_count and not (number and keys.key_count)
            for number, keys in self.databases
        )
        version = 1 if is_plain else FORMAT_VERSION
        yield [msgpack.packb([FrameKind.HEADER, FORMAT_NAME, version, self.stamp_ms])]
        for session in self._sessions:
            yield [session]
        if self._forgotten:
            yield [msgpack.packb([FrameKind.FORGOTTEN, self._forgotten])]
        for transaction in self._transactions:
            yield [transaction]
        for kind, sources in self._scripts:
            yield [msgpack.packb([kind, sources])]
        keys_count = expires_count = 0
        for database, keys in self.databases:
            if database and not keys.key_count:
                continue
            if database:
                yield [msgpack.packb([FrameKind.DATABASE, database])]
            for number in range(BUCKET_COUNT):
                values, deadlines = keys.bucket(number)
                yield from _keys_bodies(values, deadlines)
                # This may be the last to hold what was removed meanwhile.
                large = dropped(values.values())
                values.clear()
                free(large)
            keys_count += keys.key_count
            expires_count += keys.expires_count
        counts = len(self._sessions), keys_count, expires_count
        yield [msgpack.packb([FrameKind.END, *counts])]

    def close(self) -> None:
        """Let go of the state. Closing twice is harmless."""
        for _, keys in self.databases:
            keys.close()


def session_body(identity: int, session: Session) -> bytes:
    """Return a session in the form in which images hold it and digests are made of it."""
    words = identity, session.last_sequence, session.acknowledged_below, session.last_stamp_ms
    results = [session.results[sequence] for sequence in sorted(session.results)]
    body: bytes = msgpack.packb([FrameKind.SESSION, *words, results], default=_whole)
    return body


def _whole(result: Any) -> Any:  # noqa: ANN401 - as msgpack has it
    """Return a long result of a write as the list that shorter ones are."""
    assert isinstance(result, LongList), f"a session keeps {result!r}"
    return result.again().whole()


def transaction_bodies(transactions: Transactions) -> list[bytes]:
    """Return transactions in the form in which images hold them and digests are made of them."""
    return [msgpack.packb([FrameKind.TRANSACTION, record]) for record in transactions.records()]


def script_frames(scripts: ScriptStore) -> list[tuple[int, list[bytes]]]:
    """Return the scripts and the libraries as frames, none of them much longer than a chunk."""
    frames: list[tuple[int, list[bytes]]] = []
    size = CHUNK_BYTES
    for source in scripts.sources():
        if size >= CHUNK_BYTES:
            frames.append((FrameKind.SCRIPTS, []))
            size = 0
        frames[-1][1].append(source)
        size += len(source)
    frames += [(FrameKind.LIBRARIES, [*library]) for library in scripts.libraries.items()]
    return frames


def collection_digest(value: Collection, seed: int) -> int:
    """Return a checksum of what an image would hold of a collection."""
    if isinstance(value, LongString):
        return value.digest(seed)
    if isinstance(value, PackedCollection):
        return xxh3_64_intdigest(_ARRAY_OF_2 + msgpack.packb(value.number) + value.data, seed=seed)
    digest = seed
    for part in value.image_parts():
        digest = xxh3_64_intdigest(msgpack.packb([NUMBERS[type(value)], part]), seed=digest)
    return digest


def write_image(prepared: PreparedSnapshot) -> Iterator[bytes]:
    """Yield the image in chunks of up to CHUNK_BYTES."""
    buffered = bytearray()
    for number, body in enumerate(prepared.bodies()):
        buffered += _PREFIX.pack(sum(map(len, body)), _checksum(body, number))
        for piece in body:
            buffered += piece
            while len(buffered) >= CHUNK_BYTES:
                yield bytes(buffered[:CHUNK_BYTES])
                del buffered[:CHUNK_BYTES]
    yield bytes(buffered)


def read_frames(chunks: Iterable[bytes]) -> Iterator[list[Any]]:
    """Yield the frames of an image as `[kind, …]`, without building a state.

    Raises SnapshotError if the image is not whole and sound, perhaps after some frames.
    """
    kind = None
    for number, body in enumerate(_bodies(chunks)):
        try:
            frame = _unpacked(body)
            kind = frame[0]
        except (ValueError, TypeError, LookupError, msgpack.UnpackException) as error:
            raise SnapshotError(f"frame {number} is malformed: {error}") from error
        yield frame
    if kind != FrameKind.END:
        raise SnapshotError("the image ends before its end")


class ImageReader:
    """Builds a group's state out of an image. The state is good only once `finish` returned."""

    def __init__(self) -> None:
        self.databases = Databases()
        self._keyspace = self.databases.first
        self.sessions = Sessions()
        self.transactions = Transactions()
        self.stamp_ms = 0
        self._frames = 0
        # The key, value and deadline whose parts are coming.
        self._collection: tuple[bytes, Collection, int | None] | None = None
        self._is_complete = False

    def read(self, chunks: Iterable[bytes]) -> None:
        """Read a whole image. Raises SnapshotError if it is not whole and sound."""
        for body in _bodies(chunks):
            if self._is_complete:
                raise SnapshotError("something follows the end of the image")
            try:
                kind, *fields = _unpacked(body)
                self._take(kind, fields)
            except (ValueError, TypeError, msgpack.UnpackException) as error:
                raise SnapshotError(f"frame {self._frames} is malformed: {error}") from error
            self._frames += 1
        if not self._is_complete:
            raise SnapshotError(f"the image ends after {self._frames} frames, before its end")

    def _take(self, kind: int, fields: list[Any]) -> None:
        if (self._frames == 0) != (kind == FrameKind.HEADER):
            raise SnapshotError("an image begins with its one header")
        if kind == FrameKind.HEADER:
            self._take_header(*fields)
        elif kind == FrameKind.SESSION:
            self._take_session(*fields)
        elif kind == FrameKind.KEYS:
            self._take_keys(*fields)
        elif kind == FrameKind.COLLECTION:
            self._take_collection(*fields)
        elif kind == FrameKind.MORE:
            self._take_part(*fields)
            give_way()
        elif kind == FrameKind.DATABASE:
            self._take_database(*fields)
        elif kind == FrameKind.FORGOTTEN:
            self.sessions.restore_forgotten(*fields)
        elif kind == FrameKind.TRANSACTION:
            self.transactions.restore(*fields)
        elif kind == FrameKind.SCRIPTS:
            self._take_scripts(*fields)
        elif kind == FrameKind.LIBRARIES:
            self._take_libraries(*fields)
        elif kind == FrameKind.END:
            self._take_end(*fields)
        else:
            raise SnapshotError(f"frame {self._frames} is of an unknown kind {kind!r}")

    def _take_header(self, name: str, version: int, *fields: int) -> None:
        if name != FORMAT_NAME:
            raise SnapshotError(f"this is no image of a key-value group: {name!r}")
        if version > FORMAT_VERSION:
            raise SnapshotError(
                f"the image has format {version}, this build reads up to {FORMAT_VERSION}"
            )
        (self.stamp_ms,) = fields

    def _take_session(
        self,
        identity: int,
        last_sequence: int,
        acknowledged_below: int,
        last_stamp_ms: int,
        results: list[Any],
    ) -> None:
        if acknowledged_below + len(results) != last_sequence + 1:
            raise SnapshotError(f"session {identity} lacks results")
        session = Session(acknowledged_below - 1, acknowledged_below, last_stamp_ms)
        for sequence, result in enumerate(results, acknowledged_below):
            session.record(sequence, result)
        self.sessions.restore(identity, session)

    def _take_keys(self, items: list[Any]) -> None:
        for key, value, deadline_ms in zip(
            items[::_FIELDS], items[1::_FIELDS], items[2::_FIELDS], strict=True
        ):
            if type(key) is not bytes or type(value) is not bytes:
                raise SnapshotError("keys and values are bytes")
            self._keyspace.put(key, value)
            if deadline_ms is not None:
                self._keyspace.set_deadline(key, deadline_ms)

    def _take_collection(
        self, number: int, key: bytes, deadline_ms: int | None, part: list[Any], is_last: bool
    ) -> None:
        make = KINDS.get(number)
        if make is None or type(key) is not bytes:
            raise SnapshotError(f"a key has a value of the unknown type {number!r}")
        self._collection = key, make(), deadline_ms
        self._take_part(part, is_last)

    def _take_part(self, part: list[Any], is_last: bool) -> None:
        if self._collection is None:
            raise SnapshotError(f"frame {self._frames} goes on with a value that has not begun")
        key, value, deadline_ms = self._collection
        value.take_part(part)
        if is_last:
            self._collection = None
            self._keyspace.put(key, pack(value) or value)
            if deadline_ms is not None:
                self._keyspace.set_deadline(key, deadline_ms)

    def _take_database(self, number: int) -> None:
        if type(number) is not int or not 0 < number < DATABASES:
            raise SnapshotError(f"there is no database {number!r}")
        self._keyspace = self.databases.open(number)

    def _take_scripts(self, sources: list[Any]) -> None:
        for source in sources:
            if type(source) is not bytes:
                raise SnapshotError("scripts are bytes")
            self.databases.scripts.use(script_name(source), source)

    def _take_libraries(self, items: list[Any]) -> None:
        if not all(type(item) is bytes for item in items):
            raise SnapshotError("libraries are bytes")
        libraries = dict(zip(items[::2], items[1::2], strict=True))
        self.databases.scripts.set_libraries({**self.databases.scripts.libraries, **libraries})

    def _take_end(self, *expected: int) -> None:
        used = self.databases.used()
        keys_count = sum(keyspace.key_count for keyspace in used)
        found = len(self.sessions), keys_count, sum(keyspace.expires_count for keyspace in used)
        if found != expected:
            raise SnapshotError(f"sessions, keys, deadlines: {expected} announced, {found} found")
        self._is_complete = True


def _keys_bodies(values: dict[bytes, Value], deadlines: dict[bytes, int]) -> Iterator[Body]:
    """Pack one bucket, split where it is large: a packed frame exceeds a chunk by one value."""
    items: list[bytes | int | None] = []
    size = 0
    for key, value in values.items():
        if isinstance(value, LongString):
            yield _large_body(key, value.blocks(), deadlines.get(key))
            continue
        if isinstance(value, Collection):
            yield from _collection_bodies(key, value, deadlines.get(key))
            continue
        if len(value) > CHUNK_BYTES:
            yield _large_body(key, _pieces(value), deadlines.get(key))
            continue
        items += (key, value, deadlines.get(key))
        size += len(key) + len(value)
        if size >= CHUNK_BYTES:
            yield [msgpack.packb([FrameKind.KEYS, items])]
            items, size = [], 0
    if items:
        yield [msgpack.packb([FrameKind.KEYS, items])]


def _collection_bodies(key: bytes, value: Collection, deadline_ms: int | None) -> Iterator[Body]:
    if isinstance(value, PackedCollection):
        fields = (FrameKind.COLLECTION, value.number, key, deadline_ms)
        yield [_ARRAY_OF_6, *map(msgpack.packb, fields), value.data, msgpack.packb(True)]
        return
    parts = value.image_parts()
    part = next(parts)
    head: list[object] = [FrameKind.COLLECTION, NUMBERS[type(value)], key, deadline_ms]
    while True:
        following = next(parts, None)
        yield [msgpack.packb([*head, part, following is None])]
        if following is None:
            return
        head, part = [FrameKind.MORE], following
        give_way()


def _pieces(value: bytes) -> Body:
    view = memoryview(value)
    return [view[start : start + CHUNK_BYTES] for start in range(0, len(value), CHUNK_BYTES)]


def _large_body(key: bytes, pieces: Body, deadline_ms: int | None) -> Body:
    """Pack `[KEYS, [key, value, deadline]]` without a copy of the value, which is in pieces."""
    return [
        _ARRAY_OF_2 + msgpack.packb(FrameKind.KEYS) + _ARRAY_OF_3 + msgpack.packb(key),
        _BIN_32.pack(_BIN_32_MARK, sum(map(len, pieces))),
        *pieces,
        msgpack.packb(deadline_ms),
    ]


def _checksum(body: Body, number: int) -> int:
    checksum = xxh3_64(seed=number)
    for piece in body:
        checksum.update(piece)
    return checksum.intdigest()


def _bodies(chunks: Iterable[bytes]) -> Iterator[Body]:
    """Cut a stream into the bodies of its frames, each checked against its checksum."""
    stream = _Stream(chunks)
    number = 0
    while prefix := b"".join(stream.take(_PREFIX.size)):
        if len(prefix) < _PREFIX.size:
            raise SnapshotError(f"frame {number} is cut short")
        length, checksum = _PREFIX.unpack(prefix)
        body = stream.take(length)
        if sum(map(len, body)) < length:
            raise SnapshotError(f"frame {number} is cut short")
        if _checksum(body, number) != checksum:
            raise SnapshotError(f"frame {number} does not match its checksum")
        yield body
        number += 1


class _Stream:
    """Bytes that come in chunks."""

    __slots__ = ("_chunks", "_rest")

    def __init__(self, chunks: Iterable[bytes | memoryview]) -> None:
        self._chunks = iter(chunks)
        self._rest = memoryview(b"")

    def take(self, length: int) -> list[memoryview]:
        """Return the next bytes as pieces of the chunks; fewer than that at the end."""
        pieces = []
        while length:
            if not self._rest:
                chunk = next(self._chunks, None)
                if chunk is None:
                    break
                self._rest = memoryview(chunk)
            piece, self._rest = self._rest[:length], self._rest[length:]
            length -= len(piece)
            pieces.append(piece)
        return pieces


def _unpacked(body: Body) -> Any:  # noqa: ANN401 - judged by who asked for it
    """Decode a body. Raises what msgpack raises, and TypeError and ValueError."""
    if sum(map(len, body)) > _LARGE_FRAME_BYTES:
        items = _unpacked_large(body)
        if items is not None:
            return [FrameKind.KEYS, items]
    return msgpack.unpackb(body[0] if len(body) == 1 else b"".join(body))


def _unpacked_large(body: Body) -> list[Any] | None:
    """Decode the items that `_large_body` has packed; None for anything else."""
    head = msgpack.Unpacker()
    head.feed(b"".join(_Stream(body).take(CHUNK_BYTES)))
    try:
        if (head.read_array_header(), head.unpack()) != (2, FrameKind.KEYS):
            return None
        if head.read_array_header() != _FIELDS:
            return None
        key = head.unpack()
    except (ValueError, msgpack.UnpackException):
        return None
    rest = _Stream(body)
    rest.take(head.tell())
    mark, length = _BIN_32.unpack(b"".join(rest.take(_BIN_32.size)))
    if mark != _BIN_32_MARK or length > sum(map(len, body)):
        return None
    # Large enough from the beginning: to grow it would copy all of it again and again. It hands out
    # what it holds as it is.
    value = io.BytesIO(bytes(max(length, _MAPPED_BYTES)))
    for piece in rest.take(length):
        value.write(piece)
    value.truncate()
    return [key, value.getvalue(), msgpack.unpackb(b"".join(rest.take(CHUNK_BYTES)))]

"""Write an RDB file sequentially, with one part of one value in memory at a time."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from itertools import chain
from typing import Final, cast

from rafter_core.slices import finish
from rafter_kv.data.rdb.checksum import crc64
from rafter_kv.data.rdb.expiring_hashes import redis_fields, redis_head, valkey_fields
from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.data.rdb.modules import DOCUMENT_END, document_head
from rafter_kv.data.rdb.primitives import read_length, write_length
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.spool import Spool, spooled
from rafter_kv.data.rdb.stream_writer import NodeWriter, write_stream
from rafter_kv.data.rdb.types import REDIS_7_0, VALKEY_9, Record, ValueType
from rafter_kv.data.rdb.values import (
    BloomData,
    HashData,
    JsonData,
    StreamData,
    Value,
    before_redis_8,
)
from rafter_kv.data.types.registry import write_value

_BUFFER_BYTES: Final = 64 << 10


class RdbWriter:
    """Hands the bytes of a file to `write`. The file is complete after `finish`.

    The header is written before the content is known, and names the format of Redis 7.0. Redis
    loads every type that it knows whatever the header says, so only a file with expiring hash
    fields needs 7.4, and one with the state of XADD IDMP or XNACK needs 8.8. With `for_valkey`, the
    file is for Valkey 9, which encodes such fields differently and lacks that state.
    """

    def __init__(self, write: Callable[[bytes], object], *, for_valkey: bool = False) -> None:
        self.size_bytes = 0
        self._write = write
        self._for_valkey = for_valkey
        self._buffer = bytearray(
            b"VALKEY%03d" % VALKEY_9 if for_valkey else b"REDIS%04d" % REDIS_7_0
        )
        self._checksum = 0
        self._database = -1

    def add_library(self, source: bytes) -> None:
        """Write a library of functions."""
        self._put(b"%c%b%b" % (Record.FUNCTION, write_length(len(source)), source))

    def add(self, entry: Entry) -> None:
        """Write a key, taking all of its parts."""
        if entry.database != self._database:
            self._database = entry.database
            self._put(b"%c%b" % (Record.DATABASE, write_length(entry.database)))
        if entry.expires_ms is not None:
            self._put(b"%c%b" % (Record.EXPIRY_MS, entry.expires_ms.to_bytes(8, "little")))
        if self._for_valkey and isinstance(entry.value, StreamData):
            more = map(before_redis_8, entry.more)
            entry = replace(entry, value=before_redis_8(entry.value), more=more)
        first, second = entry.value, next(entry.more, None)
        if second is None and not (isinstance(first, HashData) and first.deadlines):
            kind, chunks = write_value(first)
            self._begin(kind, entry.key, b"".join(chunks))
            return
        parts = chain([first] if second is None else [first, second], entry.more)
        if isinstance(first, BloomData):
            self._begin(ValueType.MODULE, entry.key, b"")
            for part in parts:
                self._put(b"".join(write_value(part)[1]))
            return
        with spooled() as spool:  # the number of members comes before them
            if isinstance(first, HashData):
                self._add_hash(entry.key, cast("Iterator[HashData]", parts), spool)
            elif isinstance(first, StreamData):
                self._add_stream(entry.key, cast("Iterator[StreamData]", parts), spool)
            elif isinstance(first, JsonData):
                self._add_document(entry.key, cast("Iterator[JsonData]", parts), spool)
            else:
                self._add_members(entry.key, parts, spool)

    def finish(self) -> None:
        """Write the end and the checksum."""
        self._buffer.append(Record.END)
        self._flush()
        self._buffer += self._checksum.to_bytes(8, "little")
        self._flush()

    def _add_members(self, key: bytes, parts: Iterator[Value], spool: Spool) -> None:
        count = kind = 0
        for part in parts:
            kind, (length, *chunks) = write_value(part)
            count += read_length(Source(length))
            spool.append(b"".join(chunks))
        self._begin(kind, key, write_length(count))
        for chunk in spool:
            self._put(chunk)

    def _add_document(self, key: bytes, parts: Iterator[JsonData], spool: Spool) -> None:
        size_bytes = 0
        for part in parts:
            size_bytes += len(part.text)
            spool.append(part.text)
        self._begin(ValueType.MODULE, key, document_head(size_bytes))
        for chunk in chain(spool, [DOCUMENT_END]):
            self._put(chunk)

    def _add_stream(self, key: bytes, parts: Iterator[StreamData], spool: Spool) -> None:
        kind, (count, *rest) = finish(write_stream(parts, NodeWriter(spool.append)))
        self._begin(kind, key, count)
        for chunk in chain(spool, rest):
            self._put(chunk)

    def _add_hash(self, key: bytes, parts: Iterator[HashData], spool: Spool) -> None:
        count = earliest_ms = 0
        for part in parts:
            count += len(part.fields)
            earliest_ms = min(filter(None, [earliest_ms, *part.deadlines.values()]), default=0)
            spool.append((part.fields, part.deadlines))
        again = (HashData(*record) for record in spool)
        if not earliest_ms:
            self._begin(ValueType.HASH, key, write_length(count))
            chunks = (b"".join(write_value(part)[1][1:]) for part in again)
        elif self._for_valkey:
            self._begin(ValueType.VALKEY_EXPIRING_HASH, key, write_length(count))
            chunks = (valkey_fields(part) for part in again)
        else:
            self._begin(ValueType.EXPIRING_HASH, key, redis_head(count, earliest_ms))
            chunks = (redis_fields(part, earliest_ms) for part in again)
        for chunk in chunks:
            self._put(chunk)

    def _begin(self, kind: int, key: bytes, data: bytes) -> None:
        self._buffer += b"%c%b%b" % (kind, write_length(len(key)), key)
        self._put(data)

    def _put(self, data: bytes) -> None:
        self._buffer += data
        if len(self._buffer) >= _BUFFER_BYTES:
            self._flush()

    def _flush(self) -> None:
        data = bytes(self._buffer)
        self._buffer.clear()
        self._checksum = crc64(data, self._checksum)
        self.size_bytes += len(data)
        self._write(data)

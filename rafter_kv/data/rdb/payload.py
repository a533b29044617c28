"""The payload of DUMP and RESTORE: a value, its format version and a checksum."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from typing import Final

from rafter_core.features import NEWER_PAYLOADS_LEVEL
from rafter_core.long_bytes import views_of
from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.data.rdb.checksum import crc64
from rafter_kv.data.rdb.errors import FooterError, RdbError
from rafter_kv.data.rdb.expiring_hashes import redis_fields, redis_head
from rafter_kv.data.rdb.modules import DOCUMENT_END, document_head, module_type_of
from rafter_kv.data.rdb.packed import unpack_listpack
from rafter_kv.data.rdb.primitives import read_count, read_string, write_length
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.stream_writer import NodeWriter, write_stream
from rafter_kv.data.rdb.types import REDIS_7_2, REDIS_7_4, REDIS_NEWEST, VALKEY_9, ValueType
from rafter_kv.data.rdb.value_reader import check_dialect, read_value, unread_kind
from rafter_kv.data.rdb.values import BloomData, HashData, JsonData, StreamData, Value
from rafter_kv.data.types.registry import BY_MODULE_TYPE, BY_RDB_TYPE, is_empty, write_value
from rafter_kv.results import joining

INFLATED_BYTES_MAX: Final = 256 << 20
"""The total decompressed size of a payload's strings. All replicas must agree on it."""

_FOOTER_BYTES: Final = 10
_CHECKED_BYTES: Final = 256 << 10
_CHUNKS_PER_SLICE: Final = 16
"""Chunks of a stream, of some kilobytes each, at most 64."""
_VERSIONS: Final[dict[int, int]] = {
    ValueType.STRING: 6,
    ValueType.LIST: 6,
    ValueType.SET: 6,
    ValueType.HASH: 6,
    ValueType.SORTED_SET_2: 8,
    ValueType.MODULE: 8,
    ValueType.STREAM: 9,
    ValueType.STREAM_2: 10,
    ValueType.EXPIRING_HASH: REDIS_7_4,
    ValueType.STREAM_4: 13,
    ValueType.STREAM_5: 14,
}
"""The first format version with RESTORE that has an RDB type. Others get the newest."""
_PLAIN_HASHES: Final = bytes((ValueType.HASH, ValueType.HASH_LISTPACK))
_JOINED_BYTES_MAX: Final = 1 << 20


def version_of(payload: bytes) -> int:
    """Return the format version in the footer of a payload."""
    if len(payload) < _FOOTER_BYTES:
        return int.from_bytes(payload[:-8])
    return payload[-_FOOTER_BYTES] | (payload[1 - _FOOTER_BYTES] << 8)


def is_known(version: int) -> bool:
    """Return whether payloads of a format version are read."""
    return version <= REDIS_NEWEST or version == VALKEY_9


def format_level(payload: bytes) -> int:
    """Return the feature level that the format version of a payload needs."""
    version = version_of(payload)
    return NEWER_PAYLOADS_LEVEL if version > REDIS_7_2 and is_known(version) else 1


def level_of(payload: bytes) -> int:
    """Return the feature level at which all nodes treat the payload of a value alike."""
    level = format_level(payload)
    if payload and payload[0] == ValueType.MODULE:
        data_type = BY_MODULE_TYPE.get(module_type_of(payload))
    else:
        data_type = BY_RDB_TYPE.get(payload[0]) if level > 1 else None
    return level if data_type is None else max(level, data_type.level)


def dump(value: Value) -> bytes:
    """Return the payload that stands for `value`.

    Redis restores it from version 2.6 on, sorted sets from 4.0 and streams from 5.0 on; a stream
    from which entries were removed, or that counts more, needs 7.0, and expiring fields need 7.4.
    The state of XADD IDMP needs 8.6, and entries that XNACK has released need 8.8. A JSON
    document needs RedisJSON 2 or Valkey's JSON module, and a Bloom filter needs RedisBloom.
    """
    kind, chunks = write_value(value)
    version = _VERSIONS.get(kind, REDIS_NEWEST)
    payload = b"".join([bytes((kind,)), *chunks, version.to_bytes(2, "little")])
    return payload + crc64(payload).to_bytes(8, "little")


def dump_incrementally(
    count: int, parts: Iterable[Value], earliest_ms: int = 0
) -> Incremental[bytes]:
    """Like `dump`, for a value in chunks. Streams are not supported.

    `count` is the number of its members, or of the bytes of a string or document. For a hash with
    expiring fields, `earliest_ms` is the earliest of their deadlines.
    """
    chunks: list[bytes] = []
    checksum = kind = 0
    end = b""
    for part in parts:
        if earliest_ms and isinstance(part, HashData):
            kind, head = ValueType.EXPIRING_HASH, redis_head(count, earliest_ms)
            strings = [redis_fields(part, earliest_ms)]
        elif isinstance(part, JsonData):
            kind, head, strings = ValueType.MODULE, document_head(count), [part.text]
            end = DOCUMENT_END
        elif isinstance(part, BloomData):
            kind, strings = write_value(part)
            head = b""
        else:
            kind, (_, *strings) = write_value(part)
            head = write_length(count)
        if not chunks:
            strings.insert(0, bytes((kind,)) + head)
        is_long = sum(map(len, strings)) > _JOINED_BYTES_MAX
        for chunk in strings if is_long else [b"".join(strings)]:
            chunks.append(chunk)
            for view in views_of(chunk):
                checksum = crc64(view, checksum)
                yield STEPS_PER_SLICE
    end += _VERSIONS.get(kind, REDIS_NEWEST).to_bytes(2, "little")
    chunks += (end, crc64(end, checksum).to_bytes(8, "little"))
    return (yield from joining(chunks))


def dump_stream_incrementally(
    parts: Iterator[StreamData], writer: NodeWriter
) -> Incremental[bytes]:
    """Like `dump`, for a stream in parts: see `write_stream`."""
    kind, chunks = yield from write_stream(parts, writer)
    chunks.insert(0, bytes((kind,)))
    chunks.append(_VERSIONS[kind].to_bytes(2, "little"))
    checksum = 0
    for begin in range(0, len(chunks), _CHUNKS_PER_SLICE):
        checksum = crc64(b"".join(chunks[begin : begin + _CHUNKS_PER_SLICE]), checksum)
        yield STEPS_PER_SLICE
    chunks.append(checksum.to_bytes(8, "little"))
    return (yield from joining(chunks))


def load(payload: bytes, inflated_bytes_max: int = INFLATED_BYTES_MAX) -> Value:
    """Return the value of a payload of Redis or Valkey. An empty collection is refused.

    Raises FooterError, or RdbError for a checksum that is right on data that are not.
    """
    _check_version(payload)
    value = next(_read(payload, crc64(payload[:-8]), sys.maxsize, inflated_bytes_max))
    if is_empty(value):
        raise RdbError("it has no members")
    return value


def load_pairs(payload: bytes) -> list[bytes]:
    """Return the fields and values of a hash without deadlines, unchecked; [] for another type.

    Raises as `load` does.
    """
    if not payload or payload[0] not in _PLAIN_HASHES:
        return []
    _check_version(payload)
    source = _body(payload, crc64(payload[:-8]))
    if source.take_byte() == ValueType.HASH_LISTPACK:
        return unpack_listpack(read_string(source))
    return [read_string(source) for _ in range(2 * read_count(source))]


def load_incrementally(payload: bytes, part_bytes: int) -> Incremental[Iterator[Value]]:
    """Check a payload in slices; return an iterator over its value, as `read_value` does.

    Raises FooterError, or RdbError for a type that the version of the payload does not have.
    """
    _check_version(payload)
    checksum = 0
    checked = memoryview(payload)[:-8]
    for begin in range(0, len(checked), _CHECKED_BYTES):
        checksum = crc64(checked[begin : begin + _CHECKED_BYTES], checksum)
        yield STEPS_PER_SLICE
    return _read(payload, checksum, part_bytes, INFLATED_BYTES_MAX)


def _check_version(payload: bytes) -> None:
    if len(payload) < _FOOTER_BYTES:
        raise FooterError("it is too short")
    if not is_known(version_of(payload)):
        raise FooterError("it is of a newer version")


def _body(payload: bytes, checksum: int, inflated_bytes_max: int = INFLATED_BYTES_MAX) -> Source:
    if checksum != int.from_bytes(payload[-8:], "little"):
        raise FooterError("its checksum is wrong")
    body_bytes = len(payload) - _FOOTER_BYTES
    return Source(payload, size_bytes=body_bytes, inflated_bytes_max=inflated_bytes_max)


def _read(
    payload: bytes, checksum: int, part_bytes: int, inflated_bytes_max: int
) -> Iterator[Value]:
    source, version = _body(payload, checksum, inflated_bytes_max), version_of(payload)
    kind = source.take_byte()
    if kind > ValueType.STREAM_3 and version <= REDIS_7_2:
        raise RdbError(unread_kind(kind))
    check_dialect(kind, version)
    return read_value(kind, source, part_bytes)

"""Hashes with expiring fields, in the encodings of Redis 7.4 and of Valkey 9.

Redis stores the earliest deadline, and then either a listpack of (field, value, deadline or 0), or
a count and (1 + distance from the earliest deadline or 0, field, value). Valkey stores a count and
(field, value, deadline or -1).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.packed import unpack_listpack
from rafter_kv.data.rdb.primitives import (
    read_count,
    read_integer,
    read_length,
    read_string,
    write_length,
)
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.types import ValueType
from rafter_kv.data.rdb.values import HashData

EXPIRING_HASHES: Final = (
    ValueType.VALKEY_EXPIRING_HASH,
    ValueType.EXPIRING_HASH,
    ValueType.EXPIRING_HASH_LISTPACK,
)
DEADLINE_MS_MAX: Final = (1 << 46) - 1
"""The latest deadline that Redis accepts, in the year 4199. Later ones are moved to it."""

_FIELD_BYTES: Final = 192
"""The memory overhead of a field."""
_DIGITS_MAX: Final = 19


def read_expiring_hash(kind: int, source: Source, part_bytes: int) -> Iterator[HashData]:
    """Yield a hash in parts, as `read_value` does. Expired fields are included."""
    part, size_bytes = HashData({}), 0
    for field, value, deadline_ms in _read_fields(kind, source):
        if size_bytes > part_bytes:
            yield part
            part, size_bytes = HashData({}), 0
        if field in part.fields:
            raise RdbError("a hash has a field twice")
        part.fields[field] = value
        if deadline_ms is not None:
            part.deadlines[field] = min(max(deadline_ms, 1), DEADLINE_MS_MAX)
        size_bytes += len(field) + len(value) + _FIELD_BYTES
    yield part


def _read_fields(kind: int, source: Source) -> Iterator[tuple[bytes, bytes, int | None]]:
    if kind == ValueType.VALKEY_EXPIRING_HASH:
        for _ in range(read_count(source)):
            field, value, ms = read_string(source), read_string(source), read_integer(source, 8)
            yield field, value, None if ms == -1 else ms
        return
    earliest_ms = read_integer(source, 8)
    if kind == ValueType.EXPIRING_HASH:
        for _ in range(read_count(source)):
            ms, field, value = read_length(source), read_string(source), read_string(source)
            yield field, value, earliest_ms + ms - 1 if ms else None
        return
    items = unpack_listpack(read_string(source))
    if len(items) % 3:
        raise RdbError("the last field of a hash has no deadline")
    for field, value, digits in zip(items[::3], items[1::3], items[2::3], strict=True):
        if not digits.isdigit() or len(digits) > _DIGITS_MAX:
            raise RdbError("the deadline of a field is not a number")
        yield field, value, int(digits) or None


def redis_head(count: int, earliest_ms: int) -> bytes:
    """Return the header that precedes the fields of an EXPIRING_HASH."""
    return earliest_ms.to_bytes(8, "little") + write_length(count)


def redis_fields(part: HashData, earliest_ms: int) -> bytes:
    """Encode fields of an EXPIRING_HASH; none expires before `earliest_ms`."""
    chunks: list[bytes] = []
    for field, value in part.fields.items():
        distance = write_length(part.deadlines.get(field, earliest_ms - 1) - earliest_ms + 1)
        chunks += (distance, write_length(len(field)), field, write_length(len(value)), value)
    return b"".join(chunks)


def valkey_fields(part: HashData) -> bytes:
    """Encode fields of a VALKEY_EXPIRING_HASH."""
    chunks: list[bytes] = []
    for field, value in part.fields.items():
        deadline = part.deadlines.get(field, -1).to_bytes(8, "little", signed=True)
        chunks += (write_length(len(field)), field, write_length(len(value)), value, deadline)
    return b"".join(chunks)

"""The value of a key, in any form that Redis 2 to 8 or Valkey has written.

A large value is yielded in consecutive parts of about PART_BYTES, all of the same type. So a list
of many GB needs the memory of only one part. Values that Redis stores as one packed string are
yielded whole.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.modules import next_module_type
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.types import VALKEY_9, ValueType
from rafter_kv.data.rdb.values import Value
from rafter_kv.data.types.registry import BY_MODULE_TYPE, BY_RDB_TYPE

PART_BYTES: Final = 1 << 20


def read_value(kind: int, source: Source, part_bytes: int = PART_BYTES) -> Iterator[Value]:
    """Return the value that is next in `source`, in one or more parts.

    `kind` is its type byte. Raises RdbError for damaged data or an unsupported type; the caller
    must then discard the earlier parts.
    """
    data_type = BY_RDB_TYPE.get(kind)
    if data_type is None and kind == ValueType.MODULE:
        name = next_module_type(source) or "nameless type"
        data_type = BY_MODULE_TYPE.get(name)
        if data_type is None:
            raise RdbError(
                f"values of modules are not read, except JSON and Bloom filters; this is a {name}"
            )
    if data_type is None:
        raise RdbError(unread_kind(kind))
    return data_type.load(kind, source, part_bytes)


def check_dialect(kind: int, version: int) -> None:
    """Raise RdbError if a format version gives `kind` another meaning than `read_value` does."""
    is_of_valkey = kind == ValueType.VALKEY_EXPIRING_HASH
    if kind > ValueType.STREAM_3 and is_of_valkey != (version >= VALKEY_9):
        raise RdbError(unread_kind(kind))


def unread_kind(kind: int) -> str:
    """Describe an unsupported kind of value."""
    name = _UNREAD_KINDS.get(kind)
    return f"{name} are not read" if name else f"unknown kind of value or record: {kind}"


_UNREAD_KINDS: Final = {
    6: "values of modules from before Redis 4",
    22: "hashes with expiring fields, of a pre-release of Redis 7.4,",
    23: "hashes with expiring fields, of a pre-release of Redis 7.4,",
    28: "arrays of Redis 8.8",
    246: "functions of a pre-release of Redis 7.0",
}

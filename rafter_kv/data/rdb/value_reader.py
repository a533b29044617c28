"""The value of a key, in any form that Redis 2 to 8 or Valkey has written.

A large value is yielded in consecutive parts of about PART_BYTES, all of the same type. So a list
of many GB needs the memory of only one part. Values that Redis stores as one packed string are
yielded whole.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from typing import Final

from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.expiring_hashes import EXPIRING_HASHES, read_expiring_hash
from rafter_kv.data.rdb.packed import unpack_intset, unpack_listpack, unpack_ziplist, unpack_zipmap
from rafter_kv.data.rdb.primitives import (
    parse_double,
    read_count,
    read_double,
    read_double_text,
    read_length,
    read_string,
)
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.stream_reader import read_stream
from rafter_kv.data.rdb.types import VALKEY_9, ValueType
from rafter_kv.data.rdb.values import HashData, ListData, SetData, SortedSetData, Value

PART_BYTES: Final = 1 << 20
_MEMBER_BYTES: Final = 64
"""The memory overhead per member."""

_PLAIN_NODE: Final = 1


def read_value(kind: int, source: Source, part_bytes: int = PART_BYTES) -> Iterator[Value]:
    """Yield the value that is next in `source`, in one or more parts.

    `kind` is its type byte. Raises RdbError for damaged data or an unsupported type; the caller
    must then discard the earlier parts.
    """
    if kind == ValueType.STRING:
        yield read_string(source)
    elif kind in STREAMS:
        yield from read_stream(kind, source, part_bytes)
    elif kind in EXPIRING_HASHES:
        yield from read_expiring_hash(kind, source, part_bytes)
    elif kind in (ValueType.SORTED_SET, ValueType.SORTED_SET_2):
        yield from _read_sorted_set(kind, source, part_bytes)
    else:
        make = _MAKERS.get(kind)
        if make is None:
            raise RdbError(unread_kind(kind))
        for members in _read_members(kind, source, part_bytes):
            yield make(members)


def check_dialect(kind: int, version: int) -> None:
    """Raise RdbError if a format version gives `kind` another meaning than `read_value` does."""
    is_of_valkey = kind == ValueType.VALKEY_EXPIRING_HASH
    if kind > ValueType.STREAM_3 and is_of_valkey != (version >= VALKEY_9):
        raise RdbError(unread_kind(kind))


def unread_kind(kind: int) -> str:
    """Describe an unsupported kind of value."""
    name = _UNREAD_KINDS.get(kind)
    return f"{name} are not read" if name else f"unknown kind of value or record: {kind}"


STREAMS: Final = (
    ValueType.STREAM,
    ValueType.STREAM_2,
    ValueType.STREAM_3,
    ValueType.STREAM_4,
    ValueType.STREAM_5,
)

_UNREAD_KINDS: Final = {
    6: "values of modules from before Redis 4",
    7: "values of modules",
    22: "hashes with expiring fields, of a pre-release of Redis 7.4,",
    23: "hashes with expiring fields, of a pre-release of Redis 7.4,",
    28: "arrays of Redis 8.8",
    246: "functions of a pre-release of Redis 7.0",
}


def _read_members(kind: int, source: Source, part_bytes: int) -> Iterator[list[bytes]]:
    """Yield pages of members. For a hash, fields and values alternate."""
    unpack = _UNPACKERS.get(kind)
    if unpack is not None:
        yield unpack(read_string(source))
    elif kind in (ValueType.QUICKLIST, ValueType.QUICKLIST_2):
        yield from _read_nodes(kind == ValueType.QUICKLIST_2, source, part_bytes)
    else:
        yield from _read_strings(2 if kind == ValueType.HASH else 1, source, part_bytes)


def _read_strings(step: int, source: Source, part_bytes: int) -> Iterator[list[bytes]]:
    """Yield `step` strings for each member."""
    part: list[bytes] = []
    size_bytes = 0
    for left in range(read_count(source) - 1, -1, -1):
        for _ in range(step):
            text = read_string(source)
            part.append(text)
            size_bytes += len(text) + _MEMBER_BYTES
        if size_bytes > part_bytes and left:
            yield part
            part, size_bytes = [], 0
    yield part


def _read_nodes(has_forms: bool, source: Source, part_bytes: int) -> Iterator[list[bytes]]:
    """Yield the elements of a list, which is kept in nodes; from Redis 7 on these have a form."""
    part: list[bytes] = []
    size_bytes = 0
    for left in range(read_count(source) - 1, -1, -1):
        is_plain = has_forms and read_length(source) == _PLAIN_NODE
        node = read_string(source)
        if is_plain:
            part.append(node)
        else:
            part += unpack_listpack(node) if has_forms else unpack_ziplist(node)
        size_bytes += len(node) + _MEMBER_BYTES
        if size_bytes > part_bytes and left:
            yield part
            part, size_bytes = [], 0
    yield part


def _read_sorted_set(kind: int, source: Source, part_bytes: int) -> Iterator[SortedSetData]:
    read_score = read_double if kind == ValueType.SORTED_SET_2 else read_double_text
    pairs: list[tuple[bytes, float]] = []
    size_bytes = 0
    for left in range(read_count(source) - 1, -1, -1):
        member = read_string(source)
        pairs.append((member, read_score(source)))
        size_bytes += len(member) + _MEMBER_BYTES
        if size_bytes > part_bytes and left:
            yield _sorted_set(pairs)
            pairs, size_bytes = [], 0
    yield _sorted_set(pairs)


def _sorted_set(pairs: list[tuple[bytes, float]]) -> SortedSetData:
    scores = dict(pairs)
    if len(scores) != len(pairs):
        raise RdbError("a sorted set has a member twice")
    if any(map(math.isnan, scores.values())):
        raise RdbError("a score is not a number")
    return SortedSetData(scores)


def _list_of(members: list[bytes]) -> Value:
    return ListData(members)


def _set_of(members: list[bytes]) -> Value:
    if len(set(members)) != len(members):
        raise RdbError("a set has a member twice")
    return SetData(members)


def _hash_of(members: list[bytes]) -> Value:
    if len(members) % 2:
        raise RdbError("the last field of a hash has no value")
    fields = dict(zip(members[::2], members[1::2], strict=True))
    if len(fields) * 2 != len(members):
        raise RdbError("a hash has a field twice")
    return HashData(fields)


def _sorted_set_of(members: list[bytes]) -> Value:
    if len(members) % 2:
        raise RdbError("the last member of a sorted set has no score")
    scores = map(parse_double, members[1::2])
    return _sorted_set(list(zip(members[::2], scores, strict=True)))


_UNPACKERS: Final[dict[int, Callable[[bytes], list[bytes]]]] = {
    ValueType.HASH_ZIPMAP: unpack_zipmap,
    ValueType.LIST_ZIPLIST: unpack_ziplist,
    ValueType.SET_INTSET: unpack_intset,
    ValueType.SORTED_SET_ZIPLIST: unpack_ziplist,
    ValueType.HASH_ZIPLIST: unpack_ziplist,
    ValueType.HASH_LISTPACK: unpack_listpack,
    ValueType.SORTED_SET_LISTPACK: unpack_listpack,
    ValueType.SET_LISTPACK: unpack_listpack,
}

_MAKERS: Final[dict[int, Callable[[list[bytes]], Value]]] = {
    ValueType.LIST: _list_of,
    ValueType.SET: _set_of,
    ValueType.HASH: _hash_of,
    ValueType.HASH_ZIPMAP: _hash_of,
    ValueType.LIST_ZIPLIST: _list_of,
    ValueType.SET_INTSET: _set_of,
    ValueType.SORTED_SET_ZIPLIST: _sorted_set_of,
    ValueType.HASH_ZIPLIST: _hash_of,
    ValueType.QUICKLIST: _list_of,
    ValueType.HASH_LISTPACK: _hash_of,
    ValueType.SORTED_SET_LISTPACK: _sorted_set_of,
    ValueType.QUICKLIST_2: _list_of,
    ValueType.SET_LISTPACK: _set_of,
}

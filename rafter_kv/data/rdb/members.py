"""Strings, lists, sets, hashes and sorted sets in the encodings of Redis.

The functions that read are those of `DataType.load`; `value_reader` describes their parts.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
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
    write_length,
)
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.types import ValueType
from rafter_kv.data.rdb.values import HashData, ListData, SetData, SortedSetData

_MEMBER_BYTES: Final = 64
"""The memory overhead per member."""

_PLAIN_NODE: Final = 1


def write_strings(count: int, strings: Iterable[bytes]) -> list[bytes]:
    """Return the encoded count of members, and the chunks of their strings."""
    chunks = [write_length(count)]
    for string in strings:
        chunks.append(write_length(len(string)))
        chunks.append(string)
    return chunks


def read_text(_kind: int, source: Source, _part_bytes: int) -> Iterator[bytes]:
    """Yield a string, in one part."""
    yield read_string(source)


def read_list(kind: int, source: Source, part_bytes: int) -> Iterator[ListData]:
    """Yield the parts of a list."""
    for elements in read_members(kind, source, part_bytes):
        yield ListData(elements)


def read_set(kind: int, source: Source, part_bytes: int) -> Iterator[SetData]:
    """Yield the parts of a set."""
    for members in read_members(kind, source, part_bytes):
        if len(set(members)) != len(members):
            raise RdbError("a set has a member twice")
        yield SetData(members)


def read_hash(kind: int, source: Source, part_bytes: int) -> Iterator[HashData]:
    """Yield the parts of a hash."""
    if kind in EXPIRING_HASHES:
        yield from read_expiring_hash(kind, source, part_bytes)
        return
    for members in read_members(kind, source, part_bytes):
        if len(members) % 2:
            raise RdbError("the last field of a hash has no value")
        fields = dict(zip(members[::2], members[1::2], strict=True))
        if len(fields) * 2 != len(members):
            raise RdbError("a hash has a field twice")
        yield HashData(fields)


def read_sorted_set(kind: int, source: Source, part_bytes: int) -> Iterator[SortedSetData]:
    """Yield the parts of a sorted set."""
    if kind in _UNPACKERS:
        members = _UNPACKERS[kind](read_string(source))
        if len(members) % 2:
            raise RdbError("the last member of a sorted set has no score")
        yield _sorted_set([*zip(members[::2], map(parse_double, members[1::2]), strict=True)])
        return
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


def read_members(kind: int, source: Source, part_bytes: int) -> Iterator[list[bytes]]:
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

"""Values of keys as plain data, and back: what DUMP writes and RESTORE reads."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain
from typing import Final

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.costs import Incremental, pages_of
from rafter_kv.data.commands.plain_streams import keep_stream, plain_stream
from rafter_kv.data.rdb import values as plain
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.state.keyspace import type_name
from rafter_kv.data.values.collection import Collection, Value
from rafter_kv.data.values.expiring_hash import DEADLINE_MAX, ExpiringHash, as_expiring
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.list_value import ListValue
from rafter_kv.data.values.long_string import BLOCK_BYTES, LongString
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.sorted_set import SortedSet
from rafter_kv.data.values.stream import Stream
from rafter_kv.results import CommandError

_INVALID: Final = "it has no members, or one of them twice"
_KINDS: Final[dict[str, Callable[[], Collection]]] = {
    "hash": HashValue, "list": ListValue, "set": SetValue, "zset": SortedSet,
}  # fmt: skip


def plain_value(value: Value) -> plain.Value:
    """Return a copy of a value as plain data."""
    match value:
        case bytes():
            return value
        case LongString():
            return value.whole()
        case HashValue():
            return _plain_hash(value, dict(value.table.items()))
        case SortedSet():
            return plain.SortedSetData(dict(value.table.items()))
        case ListValue():
            return plain.ListData(value.range(0, len(value)))
        case SetValue():
            return plain.SetData(list(value.table.members()))
        case Stream():
            return plain_stream(value)
        case _:
            raise CommandError(f"-ERR values of type {type_name(value)} cannot be dumped")


def _plain_hash(value: HashValue, fields: dict[bytes, bytes]) -> plain.HashData:
    if not isinstance(value, ExpiringHash):
        return plain.HashData(fields)
    deadlines = {field: value.deadline_ms(field) for field in fields}
    return plain.HashData(fields, {field: ms for field, ms in deadlines.items() if ms})


def with_moved_deadlines(data: plain.Value, by_ms: int) -> plain.Value:
    """Return a value or chunk with its hash field deadlines shifted by an offset."""
    if not by_ms or not isinstance(data, plain.HashData):
        return data
    return plain.HashData(
        data.fields, {field: _in_range(ms + by_ms) for field, ms in data.deadlines.items()}
    )


def _with_deadlines(fields: HashValue, deadlines: dict[bytes, int]) -> HashValue:
    if not deadlines:
        return fields
    expiring = as_expiring(fields)
    for field, deadline_ms in deadlines.items():
        expiring.set_deadline(field, _in_range(deadline_ms))
    return expiring


def _in_range(deadline_ms: int) -> int:
    return min(max(1, deadline_ms), DEADLINE_MAX)


def plain_parts(value: Value) -> Iterator[plain.Value] | None:
    """Return copies of some hundred members each, or of some kilobytes of a string.

    Returns None if the value cannot be split.
    """
    match value:
        case bytes():
            return _blocks(value)
        case LongString():
            return iter(value.blocks())
        case HashValue():
            return map(partial(_plain_hash, value), map(dict, pages_of(value.table.items())))
        case SortedSet():
            return map(plain.SortedSetData, map(dict, pages_of(value.table.items())))
        case ListValue():
            return map(plain.ListData, pages_of(value.between(0, len(value))))
        case SetValue():
            return map(plain.SetData, pages_of(value.table.members()))
        case _:
            return None


def _blocks(text: bytes) -> Iterator[bytes]:
    for at in range(0, len(text), BLOCK_BYTES):
        yield text[at : at + BLOCK_BYTES]


def keep_parts(parts: Iterator[plain.Value], *, is_converted: bool = False) -> Incremental[Value]:
    """Build a value from pages of plain data. Equal data give the same order of members.

    With `is_converted` a sorted set is not compact. Raises RdbError if a member comes twice.
    """
    first = next(parts, None)
    if first is None:
        raise RdbError(_INVALID)
    if isinstance(first, bytes):
        return first
    if isinstance(first, plain.StreamData):
        return (yield from keep_stream(chain((first,), _streams(parts))))
    value: Collection = _KINDS[plain.type_name(first)]()
    count = 0
    for part in chain((first,), parts):
        if isinstance(part, plain.HashData) and isinstance(value, HashValue):
            for field, text in part.fields.items():
                value.put(field, text)
            value, count = _with_deadlines(value, part.deadlines), count + len(part.fields)
        else:
            count += _add_members(value, part)
        yield STEPS_PER_SLICE
    if isinstance(value, SortedSet):
        value.is_compact = not is_converted
        yield from value.adopt(value.table)
        value.settle_zeros()
    if not 0 < count == len(value):
        raise RdbError(_INVALID)
    return value


def _add_members(value: Collection, part: plain.Value) -> int:
    """Return how many members a part has. A sorted set gets them only in its table."""
    if isinstance(part, plain.SortedSetData) and isinstance(value, SortedSet):
        for member, score in part.scores.items():
            value.table.put(member, score)
        return len(part.scores)
    if isinstance(part, plain.SetData) and isinstance(value, SetValue):
        for member in part.members:
            value.add(member)
        return len(part.members)
    assert isinstance(part, plain.ListData), "all parts are of one type"
    assert isinstance(value, ListValue), "all parts are of one type"
    for element in part.elements:
        value.push(element, at_left=False)
    return len(part.elements)


def _streams(parts: Iterator[plain.Value]) -> Iterator[plain.StreamData]:
    for part in parts:
        assert isinstance(part, plain.StreamData), "all parts are of one type"
        yield part

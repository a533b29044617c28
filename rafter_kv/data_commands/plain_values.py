"""Values of keys as plain data, and back: what DUMP writes and RESTORE reads."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.costs import Incremental, pages_of
from rafter_kv.data_commands.plain_streams import keep_stream, plain_stream
from rafter_kv.rdb import values as plain
from rafter_kv.rdb.errors import RdbError
from rafter_kv.results import CommandError
from rafter_kv.state.keyspace import type_name
from rafter_kv.values.collection import Collection, Value
from rafter_kv.values.expiring_hash import DEADLINE_MAX, ExpiringHash, as_expiring
from rafter_kv.values.hash_value import HashValue
from rafter_kv.values.list_value import ListValue
from rafter_kv.values.long_string import BLOCK_BYTES, LongString
from rafter_kv.values.set_value import SetValue
from rafter_kv.values.sorted_set import SortedSet
from rafter_kv.values.stream import Stream
from rafter_kv.values.table import Table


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
            return (value[at : at + BLOCK_BYTES] for at in range(0, len(value), BLOCK_BYTES))
        case LongString():
            return iter(value.blocks())
        case HashValue():
            return (_plain_hash(value, dict(items)) for items in pages_of(value.table.items()))
        case SortedSet():
            return (plain.SortedSetData(dict(items)) for items in pages_of(value.table.items()))
        case ListValue():
            return map(plain.ListData, pages_of(value.between(0, len(value))))
        case SetValue():
            return map(plain.SetData, pages_of(value.table.members()))
        case _:
            return None


def keep_parts(parts: Iterator[plain.Value], *, is_converted: bool = False) -> Incremental[Value]:
    """Build a value from pages of plain data. Equal data give the same order of members.

    With `is_converted` a sorted set is not compact. Raises RdbError if a member comes twice.
    """
    fields, scores, members, elements = HashValue(), Table(), SetValue(), ListValue()
    is_valid = True
    for part in parts:
        match part:
            case plain.HashData(texts):
                for field, text in texts.items():
                    is_valid &= fields.put(field, text)
                fields = _with_deadlines(fields, part.deadlines)
            case plain.SortedSetData(numbers):
                for member, score in numbers.items():
                    is_valid &= scores.put(member, score)
            case plain.SetData(each):
                for member in each:
                    is_valid &= members.add(member)
            case plain.ListData(each):
                for member in each:
                    elements.push(member, at_left=False)
            case plain.StreamData():
                return (yield from keep_stream(chain((part,), _streams(parts))))
            case bytes():
                return part
        yield STEPS_PER_SLICE
    ordered = SortedSet()
    ordered.is_compact = not is_converted
    yield from ordered.adopt(scores)
    ordered.settle_zeros()
    found: list[Collection] = [each for each in (fields, ordered, members, elements) if len(each)]
    if not found or not is_valid:
        raise RdbError("it has no members, or one of them twice")
    return found[0]


def _streams(parts: Iterator[plain.Value]) -> Iterator[plain.StreamData]:
    for part in parts:
        assert isinstance(part, plain.StreamData), "all parts are of one type"
        yield part

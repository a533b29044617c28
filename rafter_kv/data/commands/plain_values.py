"""Values of keys as plain data, and back: what DUMP writes and RESTORE reads."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import chain
from typing import Any, Final

from rafter_core.slices import Incremental
from rafter_kv.data.rdb import values as plain
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.types.basic import SORTED_SET, build_sorted_set, in_range
from rafter_kv.data.types.documents import JSON
from rafter_kv.data.types.registry import BY_CLASS
from rafter_kv.data.values.collection import Value

_INVALID: Final = "it has no members, or one of them twice"


def plain_value(value: Value) -> plain.Value:
    """Return a copy of an unpacked value as plain data."""
    whole: plain.Value = BY_CLASS[type(value)].whole(value)
    return whole


def plain_parts(value: Value) -> Iterator[plain.Value]:
    """Return copies of some hundred members each, or of some kilobytes of a string."""
    return BY_CLASS[type(value)].parts(value)


def with_moved_deadlines(data: plain.Value, by_ms: int) -> plain.Value:
    """Return a value or chunk with its hash field deadlines shifted by an offset."""
    if not by_ms or not isinstance(data, plain.HashData):
        return data
    return plain.HashData(
        data.fields, {field: in_range(ms + by_ms) for field, ms in data.deadlines.items()}
    )


def keep_parts(parts: Iterator[plain.Value], *, is_converted: bool = False) -> Incremental[Value]:
    """Build a value from pages of plain data. Equal data give the same order of members.

    With `is_converted` a sorted set is not compact. Raises RdbError if a member comes twice.
    """
    first = next(parts, None)
    if first is None:
        raise RdbError(_INVALID)
    data_type = BY_CLASS[type(first)]
    lengths: list[int] = []
    counted = _counted(data_type.length, first, parts, lengths)
    work: Incremental[Value]
    if is_converted and data_type is SORTED_SET:
        work = build_sorted_set(counted, True)
    else:
        work = data_type.build(counted)
    value = yield from work
    has_repeats = len(value) != sum(lengths) and data_type is not JSON  # which is printed anew
    if has_repeats or not (len(value) or data_type.may_be_empty):
        raise RdbError(_INVALID)
    return value


def _counted(
    length: Callable[[Any], int], first: object, others: Iterator[object], lengths: list[int]
) -> Iterator[Any]:
    for part in chain((first,), others):
        lengths.append(length(part))
        yield part

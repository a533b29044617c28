"""The values in the rows of an aggregation, and how they convert and compare."""

from __future__ import annotations

import math
from typing import Any, Final, TypeAlias

from rafter_kv.data.search.language.arguments import error, number_of, shown

Value: TypeAlias = "float | bytes | tuple[Value, ...] | None"
"""None stands for a missing property."""
Row: TypeAlias = "dict[bytes, Value]"

NAN: Final[Any] = float("nan")
"""The only NaN in keys, since each equals just itself. Compiled, `math.nan` makes a new one."""
_INTEGER_MAX: Final = 2.0**63


def number_text(number: float) -> bytes:
    """Format a number as the search replies of Redis do."""
    is_integer = abs(number) < _INTEGER_MAX and number == float(int(number))
    return b"%d" % int(number) if is_integer else b"%.12g" % number


def as_text(value: Value) -> bytes:
    """Return a value as a string."""
    if isinstance(value, bytes):
        return value
    if isinstance(value, tuple):
        return b",".join(map(as_text, value))
    return b"" if value is None else number_text(value)


def maybe_number(value: Value) -> float | None:
    """Return a number, or a string as the number that it spells; None for anything else."""
    if isinstance(value, bytes):
        return number_of(value)
    return None if value is None or isinstance(value, tuple) else value


def as_number(value: Value) -> float:
    """Return a value as a number. Raises CommandError."""
    number = maybe_number(value)
    if number is None:
        raise error(f"Could not convert `{shown(as_text(value))}` to a number")
    return number


def is_true(value: Value) -> bool:
    """Return whether a value passes a FILTER."""
    return bool(value) and value == value


def rank_of(value: Value) -> tuple[int, Any]:
    """Return a key by which any values can be sorted and grouped."""
    if isinstance(value, bytes):
        return 2, value
    if isinstance(value, tuple):
        return 3, tuple(map(rank_of, value))
    if value is None:
        return 4, 0
    return (1, 0) if math.isnan(value) else (0, value)


def size_of(value: Value) -> int:
    """Return the bytes in the strings of a value."""
    if isinstance(value, tuple):
        return sum(size_of(each) for each in value) + 8 * len(value)
    return len(value) if isinstance(value, bytes) else 0

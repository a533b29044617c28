"""Parses floating-point arguments as Redis does, with C's `strtod`."""

import re
from math import isinf, isnan
from typing import Final

from mypy_extensions import i64

# Possessive quantifiers: backtracking over digits that end in a letter takes quadratic time.
_DECIMAL: Final = re.compile(rb"[+-]?(?:[0-9]++\.?[0-9]*+|\.[0-9]+)(?:[eE][+-]?[0-9]+)?")
_HEXADECIMAL: Final = re.compile(
    rb"[+-]?0[xX](?:[0-9a-fA-F]++\.?[0-9a-fA-F]*+|\.[0-9a-fA-F]+)(?:[pP][+-]?[0-9]+)?"
)
_NAMED: Final = re.compile(rb"[+-]?inf(?:inity)?", re.IGNORECASE)
_NOT_ZERO: Final = re.compile(rb"[+-]?(?:0[xX][0.]*+[1-9a-fA-F]|[0.]*+[1-9])")
DIGITS_MAX: Final = 300
"""A number with at most this many digits cannot overflow or underflow."""
_ZERO: Final = 48
_NAN: Final = float("nan")
_MINUS: Final = 45
_POINT: Final = 46
_EXACT_MAX: Final = 1 << 53
_SPACES: Final = b" \t\n\v\f\r"


def parse_double(text: bytes) -> float | None:
    """Parse all of `text` as a double. Return None if it is invalid, NaN, or out of range."""
    short = short_decimal(text)
    if not isnan(short):
        return short
    value = _read(text)
    if value is None:
        return None
    if not value and _NOT_ZERO.match(text):
        return None
    if isinf(value) and not _NAMED.fullmatch(text):
        return None
    return value


def parse_bound(text: bytes) -> float | None:
    """Parse a bound of a score range; return None if it is invalid.

    As in Redis, an empty string is 0, leading spaces are allowed, overflow gives infinity, and a
    zero byte ends the text.
    """
    short = short_decimal(text)
    if not isnan(short):
        return short
    text = text.partition(b"\0")[0]
    return _read(text.lstrip(_SPACES)) if text else 0.0


def short_decimal(text: bytes) -> float:
    """Return the value of a short number such as -12.5, in native arithmetic; otherwise NaN.

    The digits and the power of ten are exact doubles, so their quotient is rounded correctly.
    """
    size: i64 = len(text)
    if not 0 < size <= 18:
        return _NAN
    first: i64 = 1 if text[0] == _MINUS else 0
    digits: i64 = 0
    scale: i64 = 0  # 0 before the point
    for at in range(first, size):
        byte: i64 = text[at]
        if _ZERO <= byte <= _ZERO + 9:
            digits, scale = 10 * digits + byte - _ZERO, 10 * scale
        elif byte == _POINT and not scale and at > first:
            scale = 1
        else:
            return _NAN
    if first == size or (scale and digits > _EXACT_MAX):
        return _NAN
    value = float(digits) / float(scale) if scale else float(digits)
    return -value if first else value


def _read(text: bytes) -> float | None:
    if _DECIMAL.fullmatch(text) or _NAMED.fullmatch(text):
        return float(text)
    if not _HEXADECIMAL.fullmatch(text):
        return None
    try:
        return float.fromhex(text.decode())
    except OverflowError:
        return float("-inf" if text[:1] == b"-" else "inf")

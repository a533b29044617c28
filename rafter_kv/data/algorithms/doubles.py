"""Parses floating-point arguments as Redis does, with C's `strtod`."""

import re
from math import isinf
from typing import Final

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
_SPACES: Final = b" \t\n\v\f\r"


def parse_double(text: bytes) -> float | None:
    """Parse all of `text` as a double. Return None if it is invalid, NaN, or out of range."""
    whole = _short_number(text)
    if whole >= 0:
        return float(whole)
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
    whole = _short_number(text)
    if whole >= 0:
        return float(whole)
    text = text.partition(b"\0")[0]
    return _read(text.lstrip(_SPACES)) if text else 0.0


def _short_number(text: bytes) -> int:
    """Return the value of up to 18 digits, which compiled code adds up natively; otherwise -1."""
    if not 0 < len(text) <= 18:
        return -1
    value = 0
    for at in range(len(text)):
        digit = text[at] - _ZERO
        if not 0 <= digit <= 9:
            return -1
        value = (value << 3) + (value << 1) + digit
    return value


def _read(text: bytes) -> float | None:
    if _DECIMAL.fullmatch(text) or _NAMED.fullmatch(text):
        return float(text)
    if not _HEXADECIMAL.fullmatch(text):
        return None
    try:
        return float.fromhex(text.decode())
    except OverflowError:
        return float("-inf" if text[:1] == b"-" else "inf")

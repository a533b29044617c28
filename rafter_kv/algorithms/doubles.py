"""Doubles in arguments, read as Redis reads them: with C's `strtod`, in two manners."""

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
"""No number of so many digits is too large, or too small."""
_SPACES: Final = b" \t\n\v\f\r"


def parse_double(text: bytes) -> float | None:
    """Return the double that all of `text` spells, None if there is none.

    Numbers that are too large, or so small that zero would be left, are none either; nor is NaN.
    """
    if len(text) <= DIGITS_MAX and text.isdigit():
        return float(text)
    value = _read(text)
    if value is None:
        return None
    if not value and _NOT_ZERO.match(text):
        return None
    if isinf(value) and not _NAMED.fullmatch(text):
        return None
    return value


def parse_bound(text: bytes) -> float | None:
    """Return a bound of a range of scores, None for what is none.

    Here Redis is generous: nothing is 0, spaces may lead, what is too large is infinite, and a
    zero byte ends the text.
    """
    if text.isdigit():
        return float(text)
    text = text.partition(b"\0")[0]
    return _read(text.lstrip(_SPACES)) if text else 0.0


def _read(text: bytes) -> float | None:
    if _DECIMAL.fullmatch(text) or _NAMED.fullmatch(text):
        return float(text)
    if not _HEXADECIMAL.fullmatch(text):
        return None
    try:
        return float.fromhex(text.decode())
    except OverflowError:
        return float("-inf" if text[:1] == b"-" else "inf")

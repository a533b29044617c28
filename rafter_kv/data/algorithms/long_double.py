"""Decimal numbers as INCRBYFLOAT adds them: 80-bit extended precision, in exact integers.

Redis computes with the C type `long double`, which on x86-64 has 64 bits of significand, and
prints 17 digits after the point. Doing it in integers gives the same digits there, and gives
them on every other machine too: replicas of one group may not disagree about a sum.
"""

import re
from fractions import Fraction
from typing import Final, TypeAlias

Ratio: TypeAlias = tuple[int, int]
"""A numerator and a positive denominator. Each operation on a `Fraction` takes microseconds."""

_SIGNIFICAND_BITS: Final = 64
_EXPONENT_MIN: Final = -16445  # of the smallest subnormal number
_FINITE_BITS: Final = 16384
_TEXT_BYTES_MAX: Final = 5 * 1024 - 1
_DIGITS_AFTER_POINT: Final = 17
_SCALE: Final[int] = 10**_DIGITS_AFTER_POINT

# A larger exponent overflows, or vanishes, whatever the digits before it can make up for.
_EXPONENT_MAX: Final = 40_000

_DECIMAL: Final = re.compile(rb"([+-]?)(\d*)(?:\.(\d*))?(?:[eE]([+-]?\d+))?")
_HEXADECIMAL: Final = re.compile(
    rb"([+-]?)0[xX]([0-9a-fA-F]*)(?:\.([0-9a-fA-F]*))?(?:[pP]([+-]?\d+))?"
)
_INFINITE: Final = re.compile(rb"[+-]?inf(inity)?", re.IGNORECASE)


class NotFiniteError(ValueError):
    """The number or the sum is infinite."""


def parse(text: bytes) -> Fraction | None:
    """Like `parse_ratio`, as a fraction."""
    ratio = parse_ratio(text)
    return None if ratio is None else Fraction(ratio[0], ratio[1])


def parse_ratio(text: bytes) -> Ratio | None:
    """Return the number that strtold reads from all of `text`; None if it is not one.

    Numbers that overflow or vanish are not accepted either. Raises NotFiniteError for infinities
    that are spelled out.
    """
    if len(text) > _TEXT_BYTES_MAX:
        return None
    if len(text) < 20 and text.isdigit():  # below 2**64, so exact
        return int(text), 1
    whole, _, fraction = text.partition(b".")
    if len(text) < 60 and fraction.isdigit() and whole.removeprefix(b"-").isdigit():
        return _round(int(whole + fraction), 10 ** len(fraction))
    if _INFINITE.fullmatch(text):
        raise NotFiniteError
    for pattern, base, exponent_base in ((_DECIMAL, 10, 10), (_HEXADECIMAL, 16, 2)):
        match = pattern.fullmatch(text)
        if match is not None and (match[2] or match[3]):
            return _value(match, base, exponent_base)
    return None


def add(augend: Ratio, addend: Ratio) -> Ratio:
    """Add as the processor does: the exact sum, rounded once. Raises NotFiniteError."""
    (a, b), (c, d) = augend, addend
    total = _round(a * d + c * b, b * d)
    if total is None:
        raise NotFiniteError
    return total


def render(value: Ratio) -> bytes:
    """Print with at most 17 digits after the point and no trailing zeros."""
    numerator, denominator = value
    whole, fraction = divmod(_nearest(abs(numerator) * _SCALE, denominator), _SCALE)
    text = _decimal(whole)
    if fraction:
        text += b"." + (b"%d" % (_SCALE + fraction))[1:].rstrip(b"0")
    return b"-" + text if numerator < 0 and text != b"0" else text


def _value(match: re.Match[bytes], base: int, exponent_base: int) -> Ratio | None:
    sign, whole, fraction, exponent = match[1], match[2], match[3] or b"", match[4] or b"0"
    digits = _integer(whole + fraction, base)
    if not digits:
        return 0, 1
    if len(exponent) > 8 or abs(int(exponent)) > _EXPONENT_MAX:
        return None
    power = int(exponent)
    numerator = digits * exponent_base ** max(power, 0)
    denominator = base ** len(fraction) * exponent_base ** max(-power, 0)
    ratio = _round(-numerator if sign == b"-" else numerator, denominator)
    return ratio if ratio is not None and ratio[0] else None


def _round(numerator: int, denominator: int) -> Ratio | None:
    """Round a quotient to 64 bits of significand, ties to even; None if that overflows."""
    size = abs(numerator)
    exponent = size.bit_length() - denominator.bit_length()
    if denominator << max(exponent, 0) > size << max(-exponent, 0):
        exponent -= 1
    unit = max(exponent - (_SIGNIFICAND_BITS - 1), _EXPONENT_MIN)
    up, down = max(unit, 0), max(-unit, 0)
    significand = _nearest(numerator << down, denominator << up)
    if significand.bit_length() + unit > _FINITE_BITS:
        return None
    return significand << up, 1 << down


def _nearest(numerator: int, denominator: int) -> int:
    """Divide, and round ties to even."""
    quotient, rest = divmod(numerator, denominator)
    return quotient + (2 * rest + (quotient & 1) > denominator)


# CPython refuses to convert more than 4300 digits at once, as a guard against quadratic time.
# Here both ends are bounded: a text to 5 KiB, a number to 2**16384 (4933 digits).
_CHUNK_DIGITS: Final = 4000
_CHUNK_END: Final[int] = 10**_CHUNK_DIGITS


def _integer(digits: bytes, base: int) -> int:
    value = 0
    for start in range(0, len(digits), _CHUNK_DIGITS):
        chunk = digits[start : start + _CHUNK_DIGITS]
        value = value * base ** len(chunk) + int(chunk, base)
    return value


def _decimal(whole: int) -> bytes:
    if whole < _CHUNK_END:
        return b"%d" % whole
    head, tail = divmod(whole, _CHUNK_END)
    return b"%d" % head + (b"%d" % tail).zfill(_CHUNK_DIGITS)

"""Decimal numbers as INCRBYFLOAT adds them: 80-bit extended precision, in exact integers.

Redis computes with the C type `long double`, which on x86-64 has 64 bits of significand, and
prints 17 digits after the point. Doing it in integers gives the same digits there, and gives
them on every other machine too: replicas of one group may not disagree about a sum.
"""

import re
from fractions import Fraction

_SIGNIFICAND_BITS = 64
_EXPONENT_MIN = -16445  # of the smallest subnormal number
_FINITE_BITS = 16384
_TEXT_BYTES_MAX = 5 * 1024 - 1
_DIGITS_AFTER_POINT = 17
_SCALE = 10**_DIGITS_AFTER_POINT

# A larger exponent overflows, or vanishes, whatever the digits before it can make up for.
_EXPONENT_MAX = 40_000

_DECIMAL = re.compile(rb"([+-]?)(\d*)(?:\.(\d*))?(?:[eE]([+-]?\d+))?")
_HEXADECIMAL = re.compile(rb"([+-]?)0[xX]([0-9a-fA-F]*)(?:\.([0-9a-fA-F]*))?(?:[pP]([+-]?\d+))?")
_INFINITE = re.compile(rb"[+-]?inf(inity)?", re.IGNORECASE)


class NotFiniteError(ArithmeticError):
    """The number or the sum is infinite."""


def parse(text: bytes) -> Fraction | None:
    """Return the number that strtold reads from all of `text`; None if it is not one.

    Numbers that overflow or vanish are not accepted either. Raises NotFiniteError for infinities
    that are spelled out.
    """
    if len(text) > _TEXT_BYTES_MAX:
        return None
    if len(text) < 20 and text.isdigit():  # below 2**64, so exact
        return Fraction(int(text))
    if _INFINITE.fullmatch(text):
        raise NotFiniteError
    for pattern, base, exponent_base in ((_DECIMAL, 10, 10), (_HEXADECIMAL, 16, 2)):
        match = pattern.fullmatch(text)
        if match is not None and (match[2] or match[3]):
            return _value(match, base, exponent_base)
    return None


def add(augend: Fraction, addend: Fraction) -> Fraction:
    """Add as the processor does: the exact sum, rounded once. Raises NotFiniteError."""
    (a, b), (c, d) = augend.as_integer_ratio(), addend.as_integer_ratio()
    total = _round(a * d + c * b, b * d)
    if total is None:
        raise NotFiniteError
    return total


def render(value: Fraction) -> bytes:
    """Print with at most 17 digits after the point and no trailing zeros."""
    numerator, denominator = value.as_integer_ratio()
    whole, fraction = divmod(_nearest(abs(numerator) * _SCALE, denominator), _SCALE)
    text = f"{_decimal(whole)}.{fraction:0{_DIGITS_AFTER_POINT}d}".rstrip("0").rstrip(".")
    return (b"-" if numerator < 0 and text != "0" else b"") + text.encode()


def _value(match: re.Match[bytes], base: int, exponent_base: int) -> Fraction | None:
    sign, whole, fraction, exponent = match[1], match[2], match[3] or b"", match[4] or b"0"
    digits = _integer(whole + fraction, base)
    if not digits:
        return Fraction(0)
    if len(exponent) > 8 or abs(int(exponent)) > _EXPONENT_MAX:
        return None
    power = int(exponent)
    numerator = digits * exponent_base ** max(power, 0)
    denominator = base ** len(fraction) * exponent_base ** max(-power, 0)
    return _round(-numerator if sign == b"-" else numerator, denominator) or None


def _round(numerator: int, denominator: int) -> Fraction | None:
    """Round a quotient to 64 bits of significand, ties to even; None if that overflows.

    It computes with integers, since each operation on a `Fraction` takes microseconds.
    """
    size = abs(numerator)
    exponent = size.bit_length() - denominator.bit_length()
    if denominator << max(exponent, 0) > size << max(-exponent, 0):
        exponent -= 1
    unit = max(exponent - (_SIGNIFICAND_BITS - 1), _EXPONENT_MIN)
    up, down = max(unit, 0), max(-unit, 0)
    significand = _nearest(numerator << down, denominator << up)
    if significand.bit_length() + unit > _FINITE_BITS:
        return None
    return Fraction(significand << up, 1 << down)


def _nearest(numerator: int, denominator: int) -> int:
    """Divide, and round ties to even."""
    quotient, rest = divmod(numerator, denominator)
    return quotient + (2 * rest + (quotient & 1) > denominator)


# CPython refuses to convert more than 4300 digits at once, as a guard against quadratic time.
# Here both ends are bounded: a text to 5 KiB, a number to 2**16384 (4933 digits).
_CHUNK_DIGITS = 4000
_CHUNK_END = 10**_CHUNK_DIGITS


def _integer(digits: bytes, base: int) -> int:
    value = 0
    for start in range(0, len(digits), _CHUNK_DIGITS):
        chunk = digits[start : start + _CHUNK_DIGITS]
        value = value * base ** len(chunk) + int(chunk, base)
    return value


def _decimal(whole: int) -> str:
    head, tail = divmod(whole, _CHUNK_END)
    return f"{head}{tail:0{_CHUNK_DIGITS}d}" if head else str(tail)

"""Write doubles as Redis 7.2 does: the shortest digits that give the same double again."""

from typing import Final

_EXACT_MAX: Final = 1 << 52
"""Integers below this are written as such."""


def double_text(value: float) -> bytes:
    """Return a double as text, such as 3, 0.1, 1e+22, -0, inf or nan."""
    if -_EXACT_MAX < value < _EXACT_MAX and value == int(value):
        return b"%d" % value if value or str(value)[0] != "-" else b"-0"
    sign, digits, exponent = _decimal(value)
    if not digits[0].isdigit():
        return (sign + digits).encode()
    # The number is 0.digits * 10**point.
    count = len(digits)
    point = count + exponent
    if exponent >= 0 and point - 1 < count + 7:
        text = digits + "0" * exponent
    elif exponent < 0 and (exponent > -7 or abs(point - 1) < 4):
        text = f"0.{'0' * -point}{digits}" if point <= 0 else f"{digits[:point]}.{digits[point:]}"
    else:
        fraction = f".{digits[1:]}" if count > 1 else ""
        text = f"{digits[0]}{fraction}e{point - 1:+d}"
    return (sign + text).encode()


def _decimal(value: float) -> tuple[str, str, int]:
    """Return the sign, the shortest digits as an integer, and the decimal exponent."""
    text = repr(value)
    sign = "-" if text[0] == "-" else ""
    mantissa, _, power = text.lstrip("-").partition("e")
    whole, _, fraction = mantissa.partition(".")
    digits = (whole + fraction).lstrip("0") or whole
    exponent = int(power or 0) - len(fraction)
    stripped = digits.rstrip("0")
    return sign, stripped, exponent + len(digits) - len(stripped)

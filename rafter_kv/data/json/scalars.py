"""The canonical text of numbers and strings. It is replicated state, so it must never change.

An integer from -2**63 to 2**64 - 1 is exact. Any other number is a double, in the fewest digits
that identify it. A string escapes only quotes, backslashes and control characters.
"""

import re
from typing import Final, TypeAlias

Number: TypeAlias = int | float
"""Compiled code would turn an integer into a double if it were declared as `float`."""

INTEGER_MIN: Final = -(1 << 63)
INTEGER_MAX: Final = (1 << 64) - 1
NUMBER_BYTES_MAX: Final = 1024
NUMBER: Final = re.compile(rb"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?")
CHARACTERS: Final = re.compile(
    rb'(?:[^"\\\x00-\x1f]+|\\["\\/bfnrt]|\\u(?![dD][89a-fA-F])[0-9a-fA-F]{4}'
    rb"|\\u[dD][89abAB][0-9a-fA-F]{2}\\u[dD][c-fC-F][0-9a-fA-F]{2})*"
)
"""What is valid between the quotes of a string, if it is also UTF-8."""

_ESCAPE: Final = re.compile(rb"\\(?:u[dD][89abAB]..\\u....|u....|.)")
_SPECIAL: Final = re.compile(rb'["\\\x00-\x1f]')
_MEANINGS: Final = {
    b'\\"': b'"', b"\\\\": b"\\", b"\\/": b"/", b"\\b": b"\b", b"\\f": b"\f", b"\\n": b"\n",
    b"\\r": b"\r", b"\\t": b"\t",
}  # fmt: skip
_ESCAPES: Final = {bytes([code]): b"\\u%04x" % code for code in range(32)} | {
    meaning: escape for escape, meaning in _MEANINGS.items()
}


def number_of(text: bytes) -> Number:
    """Return the value of a text that matches NUMBER. It is infinite if it overflows."""
    if len(text) <= 20 and text.lstrip(b"-").isdigit():
        integer = int(text)
        if INTEGER_MIN <= integer <= INTEGER_MAX:
            return integer
    return float(text)


def number_text(number: Number) -> bytes:
    """Return the text of a finite number. A double has an exponent below 1e-5 and from 1e16."""
    text = repr(number).encode()
    if b"e" not in text:
        return text
    digits, exponent = text.split(b"e")
    if exponent != b"-05":
        return b"%be%d" % (digits, int(exponent))
    return (b"-0.0000" if number < 0 else b"0.0000") + digits.lstrip(b"-").replace(b".", b"")


def _meaning(match: re.Match[bytes]) -> bytes:
    escape = match[0]
    if len(escape) == 2:
        return _MEANINGS[escape]
    code = int(escape[2:6], 16)
    if len(escape) > 6:
        code = 0x10000 + (((code & 0x3FF) << 10) | (int(escape[8:], 16) & 0x3FF))
    return chr(code).encode()


def _escape(match: re.Match[bytes]) -> bytes:
    return _ESCAPES[match[0]]


def unescaped(characters: bytes) -> bytes:
    """Return the UTF-8 that a match of CHARACTERS stands for."""
    return _ESCAPE.sub(_meaning, characters) if b"\\" in characters else characters


def escaped(content: bytes) -> bytes:
    """Return the canonical text of a string, without its quotes."""
    return _SPECIAL.sub(_escape, content)

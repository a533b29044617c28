"""Canonicalizes a short text with msgspec, where that is certain to agree with `parser`.

It never refuses a text: it declines, and the parser decides. It declines texts on which JSON
libraries differ, and all texts if the installed version fails any of the probes below.
"""

from collections.abc import Callable
from typing import Any, Final

import msgspec

from rafter_kv.data.json.scanning import DEPTH_MAX, depth_of

SHORT_BYTES_MAX: Final = 64 << 10

_decode: Final[Callable[[bytes], Any]] = msgspec.json.Decoder().decode
_UNTRIMMED_BYTES_MAX: Final = 2000
_encode: Final[Callable[[object], bytes]] = msgspec.json.Encoder().encode
_SHAPES: Final = bytes.maketrans(b"-123456789{:eE+ \t\n\r\f\v", b"0000000000[,,,,,,,,,,")
"""Digits become zeros, and what may precede an integer or an exponent a comma or a bracket."""
_LONG_DIGITS: Final = b"0" * 20
_ENDLESS_DIGITS: Final = b"0" * 300

_PROBES: Final[dict[bytes, bytes | None]] = {
    b" [1.0, 1.50, -0, -0.0, 1E2, 1e15, 1e16, 1.5e+300, 1e-5, 1.2e-5, 1e-6, 1e-999, 5e-324]\r\n\t":
        b"[1.0,1.5,0,-0.0,100.0,1000000000000000.0,1e16,1.5e300,0.00001,0.000012,1e-6,0.0,5e-324]",
    b"[9999999999999999999,-999999999999999999,0.30000000000000004,9007199254740993.0,1e23]":
        b"[9999999999999999999,-999999999999999999,0.30000000000000004,9007199254740992.0,1e23]",
    rb'"\u0000\u001F\u007f\u00e9\u2028\ud83d\ude00\/\b\f\n\r\t\"\\<&"':
        '"\\u0000\\u001f\x7f\xe9\u2028\U0001f600/\\b\\f\\n\\r\\t\\"\\\\<&"'.encode(),
    b'{"b":1,"a":{},"\\u0062":[true,false,null]}': b'{"b":[true,false,null],"a":{}}',
    **dict.fromkeys([
        b"", b"1e999", b"NaN", b"-Infinity", b"01", b"1.", b".5", b"+1", b"[1,]", b'{"a":1,}',
        b"{1:1}", b"\x0c1", b"\xef\xbb\xbf1", b"1\0", b"1//", b'"\n"', b'"\xff"', b'{"\xff":1}',
        b'"\xed\xa0\x80"', b'"\xc0\x80"', rb'"\ud800"', rb'"\udc00"', rb'"\ud800\u0041"',
        rb'"\x41"', b"1 1",
    ]),
}  # fmt: skip


def _reprinted(text: bytes) -> bytes | None:
    try:
        printed = _encode(_decode(text))
    except (msgspec.MsgspecError, ValueError, RecursionError):
        return None
    # A longer text is stored as it is, so it must not keep the spare capacity of the encoder.
    return printed if len(printed) <= _UNTRIMMED_BYTES_MAX else bytes(memoryview(printed))


IS_USABLE: Final = all(_reprinted(text) == expected for text, expected in _PROBES.items())


def short_canonical(text: bytes, depth_max: int = DEPTH_MAX) -> bytes | None:
    """Return the canonical form of a text, or None if the parser has to look at it."""
    if len(text) > SHORT_BYTES_MAX or not IS_USABLE:
        return None
    shapes = text.translate(_SHAPES)
    if shapes.count(b"[") > depth_max and depth_of(text) > depth_max:
        return None
    return None if _has_unusual_number(shapes) else _reprinted(text)


def _has_unusual_number(shapes: bytes) -> bool:
    """Return whether an integer or an exponent may be long. Long fractions are common."""
    at = shapes.find(_LONG_DIGITS)
    while at >= 0:
        if at == 0 or shapes[at - 1] in b",[" or shapes.startswith(_ENDLESS_DIGITS, at):
            return True
        at = shapes.find(_LONG_DIGITS, at + len(_LONG_DIGITS))
    return False

"""Text files as people save them: with a byte-order mark, or in another encoding than UTF-8."""

from __future__ import annotations

import codecs
from typing import Final

_WIDE_MARKS: Final = (
    (codecs.BOM_UTF32_LE, "UTF-32"),
    (codecs.BOM_UTF32_BE, "UTF-32"),
    (codecs.BOM_UTF16_LE, "UTF-16"),
    (codecs.BOM_UTF16_BE, "UTF-16"),
)
"""The first two begin like the others, so they come first."""


class EncodingError(ValueError):
    """The text is not UTF-8. The message names the encoding, if recognized, and the remedy."""

    def __init__(self, message: str, line: int | None = None) -> None:
        super().__init__(message)
        self.line = line


def without_byte_order_mark(data: bytes) -> bytes:
    """Return `data` without the byte-order mark that some editors put before UTF-8."""
    return data.removeprefix(codecs.BOM_UTF8)


def wide_encoding(data: bytes) -> str | None:
    """Return "UTF-16" or "UTF-32" if `data` is such text, marked or not; else None.

    Detection relies on zero bytes, so the text must contain some ASCII characters.
    """
    if 0 not in data:
        return None
    for mark, name in _WIDE_MARKS:
        if data.startswith(mark):
            return name
    is_wide = len(data) >= 4 and data.count(0) * 3 > len(data)
    return "UTF-16" if is_wide and data.strip(b"\0") else None


def decode_text(data: bytes) -> str:
    """Return the text of a file. Raises EncodingError."""
    wide = wide_encoding(data)
    if wide is not None:
        raise EncodingError(f"it is saved as {wide}: save it as UTF-8")
    try:
        return without_byte_order_mark(data).decode()
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        raise EncodingError(
            f"the byte 0x{error.object[error.start]:02x} is not UTF-8, so the file has another "
            "encoding, such as Latin-1 or GBK: save it as UTF-8",
            line,
        ) from None

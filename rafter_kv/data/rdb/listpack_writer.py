"""Listpacks, of which streams consist."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

_HEADER_BYTES: Final = 6
_COUNT_UNKNOWN: Final = 0xFFFF


class ListpackWriter:
    """Packs numbers and strings in their order; `finish` ends it."""

    __slots__ = ("_count", "_data")

    def __init__(self) -> None:
        self._data = bytearray(_HEADER_BYTES)
        self._count = 0

    def numbers(self, *numbers: int) -> None:
        """Add signed 64-bit integers."""
        for number in numbers:
            if 0 <= number < 128:
                self._add(bytes((number,)), b"")
            elif -(1 << 15) <= number < 1 << 15:
                self._add(b"\xf1", number.to_bytes(2, "little", signed=True))
            else:
                self._add(b"\xf4", number.to_bytes(8, "little", signed=True))

    def strings(self, strings: Iterable[bytes]) -> None:
        for string in strings:
            size = len(string)
            if size < 64:
                head = bytes((0x80 | size,))
            elif size < 4096:
                head = bytes((0xE0 | size >> 8, size & 0xFF))
            else:
                head = b"\xf0" + size.to_bytes(4, "little")
            self._add(head, string)

    def finish(self) -> bytes:
        """Return the whole listpack."""
        self._data.append(0xFF)
        self._data[:4] = len(self._data).to_bytes(4, "little")
        self._data[4:6] = min(self._count, _COUNT_UNKNOWN).to_bytes(2, "little")
        return bytes(self._data)

    def _add(self, head: bytes, body: bytes) -> None:
        self._data += head
        self._data += body
        self._data += _backward_length(len(head) + len(body))
        self._count += 1


def _backward_length(size: int) -> bytes:
    """Return the length of an element in the form that is read from its end."""
    if size < 128:
        return bytes((size,))
    count = 2 if size < 16383 else 3 if size < 2097151 else 4 if size < 268435455 else 5
    digits = [size >> 7 * place & 0x7F for place in reversed(range(count))]
    return bytes([digits[0], *(digit | 0x80 for digit in digits[1:])])

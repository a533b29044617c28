"""Packed strings as servers before Redis 7 wrote them."""

from __future__ import annotations

from collections.abc import Sequence

from rafter_kv.data.rdb.primitives import write_length


def string(data: bytes) -> bytes:
    """Return a string with its length before it."""
    return write_length(len(data)) + data


def ziplist(elements: Sequence[bytes]) -> bytes:
    """Pack elements; what is spelled as a number becomes one in its smallest form."""
    data = b""
    last = previous = 0
    for element in elements:
        last = len(data)
        before = bytes((previous,)) if previous < 254 else b"\xfe" + previous.to_bytes(4, "little")
        entry = before + (_number(element) or _text(element))
        data += entry
        previous = len(entry)
    header = (len(data) + 11).to_bytes(4, "little") + (last + 10).to_bytes(4, "little")
    return header + min(len(elements), 0xFFFF).to_bytes(2, "little") + data + b"\xff"


def _number(element: bytes) -> bytes | None:
    if not element.lstrip(b"-").isdigit() or b"%d" % int(element) != element:
        return None
    value = int(element)
    if 0 <= value <= 12:
        return bytes((0xF1 + value,))
    for head, size in ((0xFE, 1), (0xC0, 2), (0xF0, 3), (0xD0, 4), (0xE0, 8)):
        if -(1 << 8 * size - 1) <= value < 1 << 8 * size - 1:
            return bytes((head,)) + value.to_bytes(size, "little", signed=True)
    return None


def _text(element: bytes) -> bytes:
    size = len(element)
    if size < 64:
        return bytes((size,)) + element
    if size < 1 << 14:
        return bytes((0x40 | size >> 8, size & 0xFF)) + element
    return b"\x80" + size.to_bytes(4, "big") + element


def zipmap(pairs: Sequence[tuple[bytes, bytes]], free: int = 0) -> bytes:
    """Pack fields and values, with `free` unused bytes behind each value."""
    data = bytes((min(len(pairs), 254),))
    for field, value in pairs:
        data += _zipmap_length(field) + field
        data += _zipmap_length(value) + bytes((free,)) + value + b"?" * free
    return data + b"\xff"


def _zipmap_length(text: bytes) -> bytes:
    return bytes((len(text),)) if len(text) < 254 else b"\xfe" + len(text).to_bytes(4, "little")


def intset(numbers: Sequence[int], size: int) -> bytes:
    """Pack numbers of `size` bytes each, which Redis wants sorted."""
    data = size.to_bytes(4, "little") + len(numbers).to_bytes(4, "little")
    return data + b"".join(number.to_bytes(size, "little", signed=True) for number in numbers)

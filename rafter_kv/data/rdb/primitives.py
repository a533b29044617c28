"""Lengths, strings and numbers, of which all of Redis's formats consist."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from typing import Final

from rafter_kv.data.rdb.compression import check_size, decompress, decompressed_chunks
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.source import Source

_DOUBLE: Final = struct.Struct("<d")
_COMPRESSED: Final = 3
_SHORT_LENGTHS: Final = [bytes((length,)) for length in range(0x40)]


def write_length(length: int) -> bytes:
    """Encode a number from 0 to 2**64 - 1."""
    if length < 0x40:
        return _SHORT_LENGTHS[length]
    if length < 0x4000:
        return bytes((0x40 | (length >> 8), length & 0xFF))
    if length <= 0xFFFFFFFF:
        return b"\x80" + length.to_bytes(4, "big")
    return b"\x81" + length.to_bytes(8, "big")


def _read_head(source: Source) -> int:
    """Return a length, or ~form if what follows is a string of that special form."""
    head = source.take_byte()
    if head < 0x40:
        return head
    if head < 0x80:
        return ((head & 0x3F) << 8) | source.take_byte()
    if head >= 0xC0:
        return ~(head & 0x3F)
    if head == 0x80:
        return int.from_bytes(source.take(4), "big")
    if head == 0x81:
        return int.from_bytes(source.take(8), "big")
    raise RdbError(f"no length begins with {head}")


def read_length(source: Source) -> int:
    """Read a length or another unsigned 64-bit number."""
    length = _read_head(source)
    if length < 0:
        raise RdbError("there is a string where a number should be")
    return length


def read_count(source: Source) -> int:
    """Read a count of items, each of which takes at least one byte."""
    count = read_length(source)
    source.expect(count)
    return count


def read_string(source: Source) -> bytes:
    """Read a string in any encoding."""
    length = _read_head(source)
    if length >= 0:
        return source.take(length)
    form = ~length
    if form < _COMPRESSED:
        return b"%d" % read_integer(source, 1 << form)
    if form > _COMPRESSED:
        raise RdbError(f"no string has the form {form}")
    compressed_bytes = read_length(source)
    size = read_length(source)
    source.inflate(size)
    return decompress(source.take(compressed_bytes), size)


class StoredString:
    """The next string of a source, neither copied nor decompressed yet."""

    def __init__(self, source: Source) -> None:
        head = source.peek(1)[0]
        self._is_compressed = head == 0xC0 | _COMPRESSED
        if self._is_compressed:
            source.take_byte()
            compressed_bytes, size = read_length(source), read_length(source)
            check_size(compressed_bytes, size)
            source.inflate(size)
            data = source.take_view(compressed_bytes)
        elif head >= 0xC0:
            data = memoryview(read_string(source))
            size = len(data)
        else:
            size = read_length(source)
            data = source.take_view(size)
        self._data, self.size_bytes = data, size

    def chunks(self) -> Iterable[bytes | memoryview]:
        """Return its bytes. Iterating may raise RdbError."""
        if self._is_compressed:
            return decompressed_chunks(self._data, self.size_bytes)
        return [self._data]


def read_integer(source: Source, size: int) -> int:
    """Read a signed number of `size` bytes."""
    return int.from_bytes(source.take(size), "little", signed=True)


def read_double(source: Source) -> float:
    """Read a binary double."""
    value: float = _DOUBLE.unpack(source.take(8))[0]
    return value


def read_double_text(source: Source) -> float:
    """Read a double as text, the encoding of scores before Redis 4."""
    size = source.take_byte()
    if size >= 0xFD:
        return (float("nan"), float("inf"), float("-inf"))[size - 0xFD]
    return parse_double(source.take(size))


def parse_double(digits: bytes) -> float:
    """Return the number that `digits` spell; raise RdbError if they do not."""
    try:
        return float(digits)
    except ValueError as error:
        raise RdbError("a score is no number") from error

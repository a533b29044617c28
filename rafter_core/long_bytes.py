"""Byte strings in chunks, and msgpack arrays that refer to long strings instead of copying them.

A copy into fresh memory takes about 1 ms per MiB. One value can be copied at once, but not a whole
batch, which would be copied for its request, its entry and its record.
"""

from __future__ import annotations

import ctypes
import io
import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, Final, TypeAlias

from rafter_core.slices import STEPS_PER_TURN, Work

Chunk: TypeAlias = bytes | memoryview

LONG_BYTES_MIN: Final = 1 << 16
STRING_CHUNK_BYTES: Final = 256 << 10
"""How much of a long byte string is copied in a turn of the event loop."""

_SHORT_ARRAYS: Final = [bytes((0x90 | count,)) for count in range(16)]
_ARRAY_16: Final = struct.Struct(">BH")
_HEADER_32: Final = struct.Struct(">BI")
_allocate: Final[Callable[[None, int], bytes]] = ctypes.PYFUNCTYPE(
    ctypes.py_object, ctypes.c_char_p, ctypes.c_ssize_t
)(("PyBytes_FromStringAndSize", ctypes.pythonapi))
"""Returns bytes with any content. `bytes(length)` may clear them, which takes as long as a copy."""


class LongBytes:
    """Bytes in chunks."""

    __slots__ = ("_length", "chunks")

    def __init__(self, chunks: Sequence[bytes]) -> None:
        self.chunks = chunks
        self._length = sum(map(len, chunks))

    def __len__(self) -> int:
        return self._length

    def whole(self) -> bytes:
        """Return the bytes in one chunk."""
        return b"".join(self.chunks)


class Assembly:
    """A byte string of a known length that is written chunk by chunk, and never copied whole."""

    __slots__ = ("_file", "missing_bytes")

    def __init__(self, length: int) -> None:
        # It writes into a private bytes object, and returns that without copying.
        self._file = io.BytesIO(bytes(length) if length < 1 << 20 else _allocate(None, length))
        self.missing_bytes = length

    def add(self, chunk: Chunk) -> None:
        """Append a chunk of at most `missing_bytes`."""
        self.missing_bytes -= self._file.write(chunk)

    def adding(self, chunk: Chunk) -> Work:
        """Like `add`, in slices."""
        for view in views_of(chunk):
            self.add(view)
            yield 1 + len(view) * STEPS_PER_TURN // STRING_CHUNK_BYTES

    def whole(self) -> bytes:
        """Return the string. Raises ValueError unless exactly its length was added."""
        if self.missing_bytes:
            raise ValueError(f"a string differs from its length by {abs(self.missing_bytes)} bytes")
        return self._file.getvalue()


def chunks_of(data: bytes | LongBytes) -> Sequence[bytes]:
    """Return the chunks of a byte string, which may be a single one."""
    return data.chunks if isinstance(data, LongBytes) else (data,)


def views_of(data: Chunk) -> list[memoryview]:
    """Return bytes in chunks of up to STRING_CHUNK_BYTES, without a copy."""
    view = memoryview(data)
    return [
        view[begin : begin + STRING_CHUNK_BYTES]
        for begin in range(0, len(view), STRING_CHUNK_BYTES)
    ]


class ChunkReader:
    """Reads bytes that come in chunks of any length, without a copy."""

    __slots__ = ("_ahead", "_chunks")

    def __init__(self, chunks: Iterable[Chunk]) -> None:
        self._chunks: Iterator[Chunk] = iter(chunks)
        # Unread data from the chunks, in reverse order.
        self._ahead: list[memoryview] = []

    def take(self, length: int) -> list[memoryview]:
        """Return the next bytes; fewer than `length` at the end."""
        views: list[memoryview] = []
        while length:
            chunk: Chunk | None = self._ahead.pop() if self._ahead else next(self._chunks, None)
            if chunk is None:
                break
            view = memoryview(chunk)
            if len(view) > length:
                self._ahead.append(view[length:])
                view = view[:length]
            views.append(view)
            length -= len(view)
        return views

    def peek(self, length: int) -> bytes:
        """Like `take`, but return a copy and do not advance."""
        views = self.take(length)
        self._ahead += views[::-1]
        return b"".join(views)


def bytes_header(length: int) -> bytes:
    """Return the msgpack header of a byte string of LONG_BYTES_MIN or more."""
    return _HEADER_32.pack(0xC6, length)


def array_header(count: int) -> bytes:
    """Return the msgpack header of an array of `count` items."""
    if count < 16:
        return _SHORT_ARRAYS[count]
    if count < 1 << 16:
        return _ARRAY_16.pack(0xDC, count)
    return _HEADER_32.pack(0xDD, count)


def is_long(item: object) -> bool:
    """Return whether an array item is long enough to be shared instead of copied."""
    return isinstance(item, LongBytes) or (isinstance(item, bytes) and len(item) >= LONG_BYTES_MIN)


def pack_array(items: Sequence[Any], pack: Callable[[Any], bytes]) -> LongBytes:
    """Return an array as `pack` packs it, but with long items, also of arrays in it, as chunks."""
    short = bytearray(array_header(len(items)))
    chunks: list[bytes] = []
    for item in items:
        if is_long(item):
            short += bytes_header(len(item))
            parts = chunks_of(item)
        elif isinstance(item, list | tuple) and any(map(is_long, item)):
            parts = pack_array(item, pack).chunks
        else:
            short += pack(item)
            continue
        chunks += (bytes(short), *parts)
        short.clear()
    chunks.append(bytes(short))
    return LongBytes(chunks)

"""Decoding msgpack of megabytes in slices: arrays of many items, and long byte strings in them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

import msgpack

from rafter_core.long_bytes import Assembly, Chunk, ChunkReader
from rafter_core.slices import STEPS_PER_SLICE, Incremental

WINDOW_BYTES: Final = 16 << 10
"""The bytes that msgpack decodes at once. Longer arrays and byte strings are split here."""
DEPTH_MAX: Final = 1024
"""The nesting limit of msgpack."""

_FIXED_ARRAYS: Final = range(0x90, 0xA0)
_BYTES: Final = (0xC5, 0xC6)
_LENGTH_BYTES: Final = {0xC5: 2, 0xC6: 4, 0xDC: 2, 0xDD: 4}
"""By the first byte of a byte string or an array."""


def unpacking(chunks: Sequence[Chunk], *, use_list: bool) -> Incremental[Any]:
    """Return what `msgpack.unpackb` does for the joined chunks. Raises ValueError."""
    reader, length_max = ChunkReader(chunks), sum(map(len, chunks))
    found: list[Any] = []
    # The open arrays with their lengths; the first wraps the whole value.
    arrays = [(found, 1)]
    while not found:
        items, count = arrays[-1]
        if len(items) == count:
            arrays.pop()
            arrays[-1][0].append(items if use_list else tuple(items))
        elif not _take_items(reader, WINDOW_BYTES, items, count, use_list):
            kind, length = _take_header(reader)
            if length > length_max or len(arrays) > DEPTH_MAX:
                raise ValueError("an item is longer than the data, or nested too deep")
            if kind in _BYTES:
                assembly = Assembly(length)
                for view in reader.take(length):
                    yield from assembly.adding(view)
                items.append(assembly.whole())
            elif kind:
                arrays.append(([], length))
            elif not _take_items(reader, length_max + 1, items, len(items) + 1, use_list):
                raise ValueError("an item is malformed or truncated")
        yield STEPS_PER_SLICE
    if reader.peek(1):
        raise ValueError("something follows the end of the data")
    return found[0]


def _take_items(
    reader: ChunkReader, window_bytes: int, items: list[Any], count: int, use_list: bool
) -> bool:
    """Add the items that end within a window, up to `count` in all; return whether any did."""
    unpacker = msgpack.Unpacker(use_list=use_list, max_buffer_size=window_bytes)
    unpacker.feed(reader.peek(window_bytes))
    end = 0
    try:
        while len(items) < count:
            items.append(unpacker.unpack())
            end = unpacker.tell()
    except (ValueError, TypeError, msgpack.UnpackException):
        pass  # too long for the window, or malformed: decoding its parts will show
    reader.take(end)
    return end > 0


def _take_header(reader: ChunkReader) -> tuple[int, int]:
    """Return the first byte and the length of an array or a byte string; 0, 0 for other items."""
    head = reader.peek(5)
    kind = head[0] if head else 0
    if kind in _FIXED_ARRAYS:
        reader.take(1)
        return kind, kind - _FIXED_ARRAYS.start
    size = _LENGTH_BYTES.get(kind)
    if size is None or len(head) <= size:
        return 0, 0
    reader.take(1 + size)
    return kind, int.from_bytes(head[1 : 1 + size], "big")

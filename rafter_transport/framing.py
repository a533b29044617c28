"""Frames: the unit in which bytes travel between processes.

A frame is its payload's length as an unsigned 32-bit little-endian number, and the payload. The
length is checked against the limit before a byte of the payload is kept, and memory is allocated
only for bytes that have arrived.
"""

import struct
from typing import Final

from mypy_extensions import mypyc_attr

HEADER_BYTES: Final = 4
LENGTH_MAX: Final = (1 << 32) - 1
MESSAGE_BYTES: Final = 256 << 10
"""Batches, entries and frames take nothing more once they are this long.

A peer sees nothing of a frame before its last byte. On a narrow link, a long one would look like
the silence of a dead leader.
"""

_pack_length: Final = struct.Struct("<I").pack


def _length_at(data: bytes, at: int) -> int:
    """Decode a header. Compiled, this is faster than a call of `struct`."""
    return data[at] | (data[at + 1] << 8) | (data[at + 2] << 16) | (data[at + 3] << 24)


class FrameError(Exception):
    """The peer has announced a frame above the limit. The rest of the stream cannot be read."""


class Budget:
    """The memory that unfinished frames of several connections use together, and its limit."""

    __slots__ = ("bytes_max", "held_bytes")

    def __init__(self, bytes_max: int) -> None:
        self.bytes_max = bytes_max
        self.held_bytes = 0


def frame_header(payload_bytes: int) -> bytes:
    """Return the header of a frame whose payload has this length."""
    return _pack_length(payload_bytes)


@mypyc_attr(allow_interpreted_subclasses=True)
class FrameDecoder:
    """Splits a byte stream into payloads; the stream may arrive in chunks of any length.

    Keeps at most one unfinished frame: a header, and `frame_bytes_max` of payload. A frame within
    one chunk is copied once, a frame that spans several chunks is copied twice.
    """

    __slots__ = ("_partial", "frame_bytes_max")

    def __init__(self, frame_bytes_max: int) -> None:
        self.frame_bytes_max = frame_bytes_max
        self._partial = bytearray()

    @property
    def partial_bytes(self) -> int:
        """How much of an unfinished frame is held."""
        return len(self._partial)

    def feed(self, data: bytes) -> list[bytes]:
        """Consume the next chunk and return the payloads that it completes, in order.

        Raises FrameError for a length above the limit. Frames before it in the same chunk are lost
        too; the caller must close the connection.
        """
        frames: list[bytes] = []
        position = self._resume(data, frames) if self._partial else 0
        end = len(data)
        while end - position >= HEADER_BYTES:
            length = _length_at(data, position)
            if length > self.frame_bytes_max:
                raise self._too_long(length)
            begin = position + HEADER_BYTES
            if begin + length > end:
                break
            position = begin + length
            frames.append(data[begin:position])
        if position < end:
            with memoryview(data) as view:
                self._partial += view[position:]
        return frames

    def _resume(self, data: bytes, frames: list[bytes]) -> int:
        """Add to the unfinished frame; return the position in `data` after the bytes used."""
        partial = self._partial
        position = 0
        if len(partial) < HEADER_BYTES:
            position = HEADER_BYTES - len(partial)
            partial += data[:position]
            if len(partial) < HEADER_BYTES:
                return len(data)
        length = _length_at(bytes(partial[:HEADER_BYTES]), 0)
        if length > self.frame_bytes_max:
            raise self._too_long(length)
        missing = HEADER_BYTES + length - len(partial)
        with memoryview(data) as view:
            partial += view[position : position + missing]
        if len(partial) < HEADER_BYTES + length:
            return len(data)
        with memoryview(partial) as view:
            frames.append(bytes(view[HEADER_BYTES:]))
        # A new buffer, so that one large frame does not pin its memory for the link's lifetime.
        self._partial = bytearray()
        return position + missing

    def _too_long(self, length: int) -> FrameError:
        return FrameError(f"frame of {length} bytes is above the limit of {self.frame_bytes_max}")

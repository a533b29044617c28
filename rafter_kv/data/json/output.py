"""Builds a text from pieces, within a limit and without copying much in one step."""

from typing import Final

from rafter_core.long_bytes import Assembly
from rafter_core.slices import Incremental
from rafter_kv.costs import BYTES_PER_STEP
from rafter_kv.results import CommandError

_SHARED_BYTES_MIN: Final = 4 << 10
_JOINED_PIECES: Final = 256
_JOINED_BYTES_MAX: Final = 2 << 20
_JOINED_PER_STEP: Final = 4 * BYTES_PER_STEP
"""A join mostly reuses the memory of an earlier text, which is several times as fast as new."""


class Output:
    """A text in the making. Adding to it raises CommandError with `error` past `bytes_max`."""

    __slots__ = ("_bytes_max", "_chunks", "_error", "_short", "size")

    def __init__(self, bytes_max: int, error: str) -> None:
        self._bytes_max = bytes_max
        self._error = error
        self._chunks: list[bytes | memoryview] = []
        self._short: list[bytes] = []
        self.size = 0

    def add(self, piece: bytes) -> None:
        """Append bytes."""
        self.copy(piece, 0, len(piece))

    def copy(self, source: bytes, begin: int, end: int) -> None:
        """Append a part of a text, in constant time."""
        self.size += end - begin
        if self.size > self._bytes_max:
            raise CommandError(self._error)
        if end - begin >= _SHARED_BYTES_MIN:
            self._flush()
            self._chunks.append(memoryview(source)[begin:end])
        else:
            self._short.append(source[begin:end])
            if len(self._short) == _JOINED_PIECES:
                self._flush()

    def _flush(self) -> None:
        if self._short:
            self._chunks.append(b"".join(self._short))
            self._short.clear()

    def cut(self, begin: int) -> Incremental[bytes]:
        """Remove and return the text from an offset on; by 0, all of it."""
        self._flush()
        length, chunks = self.size - begin, self._chunks
        taken: list[bytes | memoryview] = []
        while self.size > begin:
            chunk = chunks.pop()
            self.size -= len(chunk)
            if self.size < begin:
                chunks.append(chunk[: begin - self.size])
                chunk, self.size = chunk[begin - self.size :], begin
            taken.append(chunk)
        if length <= _JOINED_BYTES_MAX:
            yield length // _JOINED_PER_STEP
            return b"".join(taken[::-1])
        assembly = Assembly(length)
        while taken:
            yield from assembly.adding(taken.pop())
        return assembly.whole()

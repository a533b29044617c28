"""The input of the RDB readers: bytes in memory, or a file in chunks."""

from __future__ import annotations

from typing import BinaryIO, Final

from rafter_kv.data.rdb.checksum import crc64
from rafter_kv.data.rdb.errors import RdbError

_CHUNK_BYTES: Final = 1 << 20


class Source:
    """A sequential reader that allocates only for bytes that really exist.

    It reads `data`, then `file`. If their total `size_bytes` is known, a length beyond it is
    refused at once. `inflated_bytes_max` bounds the total decompressed size.
    """

    def __init__(
        self,
        data: bytes,
        file: BinaryIO | None = None,
        size_bytes: int | None = None,
        inflated_bytes_max: int | None = None,
    ) -> None:
        self._data = data
        self._at = 0
        self._file = file
        self._passed_bytes = 0
        self._checksum = 0
        self._size_bytes = len(data) if file is None and size_bytes is None else size_bytes
        self._end = len(data) if size_bytes is None else min(len(data), size_bytes)
        self._inflatable_bytes = inflated_bytes_max

    @property
    def offset(self) -> int:
        """The number of bytes consumed."""
        return self._passed_bytes + self._at

    def take(self, size: int) -> bytes:
        """Read `size` bytes; raise RdbError if there are fewer."""
        end = self._at + size
        if end > self._end:
            self._fill(size)
            end = size
        data = self._data[self._at : end]
        self._at = end
        return data

    def take_byte(self) -> int:
        """Read one unsigned byte; raise RdbError at the end of the input."""
        if self._at == self._end:
            self._fill(1)
        value = self._data[self._at]
        self._at += 1
        return value

    def take_view(self, size: int) -> memoryview:
        """Like `take`, without a copy."""
        if self._at + size > self._end:
            self._fill(size)
        self._at += size
        return memoryview(self._data)[self._at - size : self._at]

    def peek(self, size: int) -> bytes:
        """Like `take`, without consuming the bytes."""
        found = self.take(size)
        self._at -= size
        return found

    def ahead(self, size: int) -> Source:
        """Return a source for a trial, which consumes nothing here and never reads the file.

        It has up to `size` of the next bytes, and decompresses no more. See `catch_up`.
        """
        trial = Source(self._data, None, min(self._at + size, self._end), size)
        trial._at = self._at
        return trial

    def catch_up(self, trial: Source) -> None:
        """Consume what the result of `ahead` has."""
        self._at = trial._at

    def expect(self, count: int) -> None:
        """Raise RdbError if fewer than `count` bytes can remain."""
        if self._size_bytes is not None and count > self._size_bytes - self.offset:
            left = self._size_bytes - self.offset
            raise RdbError(f"{count} bytes or more should follow, and there are {left}")

    def inflate(self, size: int) -> None:
        """Count a string's decompressed size; raise RdbError above the limit."""
        if self._inflatable_bytes is not None:
            self._inflatable_bytes -= size
            if self._inflatable_bytes < 0:
                raise RdbError("compressed strings become larger than is allowed")

    def take_up_to(self, size: int) -> bytes:
        """Read up to `size` bytes. This must be the last read."""
        left = self._data[self._at : self._at + size]
        while self._file is not None and len(left) < size:
            chunk = self._file.read(size - len(left))
            if not chunk:
                break
            left += chunk
        return left

    def checksum(self) -> int:
        """Return the CRC64 of the consumed bytes."""
        return crc64(memoryview(self._data)[: self._at], self._checksum)

    def _fill(self, size: int) -> None:
        """Have at least `size` bytes at hand, the next of them at position 0."""
        self.expect(size)
        chunks = [self._data[self._at :]]
        count = len(chunks[0])
        while count < size:
            chunk = self._file.read(_CHUNK_BYTES) if self._file is not None else b""
            if not chunk:
                raise RdbError(f"{size} bytes should follow, and there are {count}")
            chunks.append(chunk)
            count += len(chunk)
        self._checksum = self.checksum()
        self._passed_bytes += self._at
        self._data, self._at, self._end = b"".join(chunks), 0, count

"""A list on disk, for large values that have to be read to their end before they are written."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from tempfile import SpooledTemporaryFile
from typing import IO, Any, Final

import msgpack

_MEMORY_BYTES_MAX: Final = 4 << 20


class Spool:
    """Records that msgpack can hold. Append all of them, then iterate."""

    def __init__(self, file: IO[bytes]) -> None:
        self._file = file

    def append(self, record: object) -> None:
        """Add a record. Raises OSError."""
        data = msgpack.packb(record)
        self._file.write(len(data).to_bytes(8, "little"))
        self._file.write(data)

    def __iter__(self) -> Iterator[Any]:
        self._file.seek(0)
        while size := self._file.read(8):
            yield msgpack.unpackb(self._file.read(int.from_bytes(size, "little")))


@contextmanager
def spooled() -> Iterator[Spool]:
    """Yield an empty spool, which moves to a file in TMPDIR when it grows."""
    with SpooledTemporaryFile(_MEMORY_BYTES_MAX) as file:
        yield Spool(file)

"""Atomic file replacement."""

from __future__ import annotations

import contextlib
import io
import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, BinaryIO, Final

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

_UNSYNCED_BYTES_MAX: Final = 4 << 20


@contextmanager
def written_whole(path: str, temporary: str) -> Iterator[BinaryIO]:
    """Open a file that replaces `path` atomically and durably when the block ends.

    Until then, and if the block fails, `path` is unchanged. `temporary` is an unused path in the
    same directory. Only the owner may read the file. Raises OSError.
    """
    with contextlib.suppress(FileNotFoundError):
        os.unlink(temporary)  # left by a process that was killed, and maybe readable by others
    descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        with io.BufferedWriter(_SteadyFile(descriptor, "wb")) as file:
            yield file
            file.flush()
            os.fsync(descriptor)
        os.replace(temporary, path)
    except BaseException:
        with contextlib.suppress(OSError):
            os.unlink(temporary)
        raise
    sync_directory(os.path.dirname(path))


class _SteadyFile(io.FileIO):
    """Syncs periodically while writing.

    One sync at the end of a large file would block the log syncs of a server on the same disk for
    seconds.
    """

    _unsynced_bytes = 0

    def write(self, data: ReadableBuffer) -> int:
        """Write, and sync if much has gathered."""
        written = super().write(data)
        self._unsynced_bytes += written
        if self._unsynced_bytes >= _UNSYNCED_BYTES_MAX:
            os.fdatasync(self.fileno())
            self._unsynced_bytes = 0
        return written


def sync_directory(path: str) -> None:
    """Make the names in a directory durable; "" is the current directory. Raises OSError."""
    directory = os.open(path or ".", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)

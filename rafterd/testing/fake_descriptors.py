"""The descriptors of the fake file system, and their errors."""

import ctypes
import errno
import os
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from rafter_storage.file_system import Buffer
from rafterd.testing.fake_disk import BLOCK_BYTES, File, Node
from rafterd.testing.fake_names import path_error


class Opened(NamedTuple):
    """An open descriptor: its path, its flags and the object that it refers to."""

    path: Path
    node: Node
    flags: int

    def has(self, flag: int) -> bool:
        """Return whether a flag was given to `open`."""
        return bool(self.flags & flag)

    def can_read(self) -> bool:
        """Return whether it was opened for reading."""
        return self.flags & os.O_ACCMODE != os.O_WRONLY

    def can_write(self) -> bool:
        """Return whether it was opened for writing."""
        return self.flags & os.O_ACCMODE != os.O_RDONLY

    def writable_file(self) -> File:
        """Return the file. Raises OSError if it cannot be written."""
        if not self.can_write() or not isinstance(self.node, File):
            raise path_error(errno.EBADF, self.path)
        return self.node


class Misdirection(NamedTuple):
    """A file range whose reads return data from another location."""

    file: File
    offset: int
    length: int
    source: File
    source_offset: int

    def apply(self, data: bytes, offset: int) -> bytes:
        """Overwrite the part of a read at ``offset`` that overlaps the range."""
        first = max(offset, self.offset)
        end = min(offset + len(data), self.offset + self.length)
        if first >= end:
            return data
        source_offset = self.source_offset + first - self.offset
        other = self.source.read(end - first, source_offset).ljust(end - first, b"\0")
        return data[: first - offset] + other + data[end - offset :]


def check_alignment(path: Path, buffers: Sequence[Buffer], offset: int) -> None:
    """Reject a misaligned O_DIRECT write."""
    numbers = [offset]
    for buffer in buffers:
        view = memoryview(buffer)
        if view.nbytes == 0:
            continue
        if view.readonly:
            raise path_error(errno.EINVAL, path)
        numbers += [view.nbytes, ctypes.addressof(ctypes.c_char.from_buffer(buffer))]
    if any(number % BLOCK_BYTES for number in numbers):
        raise path_error(errno.EINVAL, path)

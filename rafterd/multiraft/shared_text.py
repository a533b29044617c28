"""A text that the processes of a node share, whatever its length."""

from __future__ import annotations

import contextlib
import fcntl
import os
import struct
import tempfile
import weakref
from collections.abc import Callable
from typing import Final

_HEAD: Final = struct.Struct("<QQ")
"""Where the text begins, 0 if there is none, and its length."""
_FIRST: Final = 4096
_SECOND: Final = 1 << 30
"""A new text is written beside the old one, since a process may die at any time."""


def _open_anonymous_file() -> int:
    """Return the descriptor of an empty file without a name, in memory if possible."""
    if hasattr(os, "memfd_create"):  # missing from conda-forge's Python
        with contextlib.suppress(OSError):  # forbidden in some containers
            return os.memfd_create("rafterd-text", os.MFD_CLOEXEC)
    with contextlib.suppress(OSError), tempfile.TemporaryFile(dir="/dev/shm") as file:
        return os.dup(file.fileno())
    with tempfile.TemporaryFile() as file:
        return os.dup(file.fileno())


class SharedText:
    """A text in memory, None at first. Create it before the fork."""

    def __init__(self) -> None:
        self._file = _open_anonymous_file()
        weakref.finalize(self, os.close, self._file)

    def change(self, edit: Callable[[bytes | None], bytes | None]) -> bytes | None:
        """Replace the text with the result of `edit`, unless that is None; return it.

        Other processes are locked out meanwhile. If `edit` raises, nothing changes.
        """
        file = self._file
        fcntl.lockf(file, fcntl.LOCK_EX)  # a process that dies releases it
        try:
            begin, length = _HEAD.unpack(os.pread(file, _HEAD.size, 0).ljust(_HEAD.size, b"\0"))
            before = os.pread(file, length, begin) if begin else None
            after = edit(before)
            if after is not None and after != before:
                begin = _SECOND if begin == _FIRST else _FIRST
                os.pwrite(file, after, begin)
                os.pwrite(file, _HEAD.pack(begin, len(after)), 0)
            return after
        finally:
            fcntl.lockf(file, fcntl.LOCK_UN)

    def read(self) -> bytes | None:
        return self.change(lambda text: text)


class LocalText(SharedText):
    """For a node that is one process. It needs no descriptor, which would outlast the node."""

    def __init__(self) -> None:
        self._text: bytes | None = None

    def change(self, edit: Callable[[bytes | None], bytes | None]) -> bytes | None:
        after = edit(self._text)
        if after is not None:
            self._text = after
        return after

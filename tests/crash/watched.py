"""A file system that reports every operation, and can be told to leave some of them out."""

from __future__ import annotations

import copy
import functools
import threading
from collections.abc import Callable
from typing import Any

from rafter_storage.file_system import FileSystem
from rafterd.testing.fake_file_system import FakeFileSystem

__all__ = ["WatchedFileSystem", "killed"]

_REPORTED = (
    "open", "pwritev", "write_synced", "allocate", "truncate", "sync_data",
    "sync_directory", "make_directory", "remove_directory", "rename", "link", "unlink",
)  # fmt: skip


class WatchedFileSystem:
    """Wraps a fake file system, and calls ``watch`` after each change.

    It also does so between the write and the sync of a combined call. Methods in ``omitted`` do
    nothing, to model a program that forgets them. Omitting sync_data affects combined calls too.
    """

    def __init__(
        self,
        files: FakeFileSystem,
        watch: Callable[[], None],
        omitted: frozenset[str] = frozenset(),
    ) -> None:
        self.fake = files
        self._watch = watch
        self._omitted = omitted
        files.synced_write_hook = watch

    def __getattr__(self, name: str) -> Any:
        method = getattr(self.fake, name)
        if name in self._omitted:
            return lambda *_arguments: None
        if name == "write_synced" and "sync_data" in self._omitted:
            return self.pwritev
        if name not in _REPORTED:
            return method

        @functools.wraps(method)
        def reported(*arguments: Any) -> Any:
            operations = self.fake.operations
            try:
                return method(*arguments)
            finally:
                if self.fake.operations > operations:
                    self._watch()

        return reported

    def as_file_system(self) -> FileSystem:
        """Return itself, as what it stands for."""
        return self


def killed(files: FakeFileSystem) -> FakeFileSystem:
    """Return the file system after a process kill: pending writes stay pending."""
    # What watches the one does not watch the other.
    hook = files.synced_write_hook
    files.synced_write_hook = None
    copied = copy.deepcopy(files, {id(files._lock): threading.RLock()})
    files.synced_write_hook = hook
    for descriptor in [*copied._opened]:
        copied.close(descriptor)
    copied.stop_at = None
    copied.clear_failures()
    return copied

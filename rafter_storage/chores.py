"""Maintenance tasks: prewriting spare files, dumping indexes, retiring segments.

The owner thread creates a task (`Chore`). The flusher runs it between jobs, in steps of about a
millisecond, and the owner completes it. No data depends on it: after a crash, the next start
removes what is unfinished.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path
from typing import Final, Protocol

from rafter_storage.file_system import FileSystem, opened, write_exactly
from rafter_storage.index_dump import dump_path, encode_dump, write_dump
from rafter_storage.recovery import SealedIndex
from rafter_storage.segment import segment_path, spare_path

STEP_BYTES = 1 << 20

_ZEROS = bytes(STEP_BYTES)


class Chore(Protocol):
    """A step of housekeeping."""

    @property
    def is_short(self) -> bool:
        """Whether `run` takes about as long as a sync. False, since chores may take longer."""

    def run(self) -> None:
        """Do one step, on the flusher thread. After an `OSError` it may be retried."""


class DumpIndex:
    """Writes the index of a sealed segment beside it."""

    is_short: Final = False

    def __init__(self, files: FileSystem, directory: Path, sealed: SealedIndex) -> None:
        self._files = files
        self._directory = directory
        self.sealed = sealed

    def run(self) -> None:
        """Encode and write the dump."""
        header, end, index = self.sealed
        data = encode_dump(index, header, end)
        write_dump(self._files, self._directory, header.sequence, data)


class RetireSegment:
    """Retires an obsolete segment, by recycling it as a spare or deleting it.

    A durable MARK must say that the log begins at a later segment. The dump of the index is removed
    first: without its segment it would never be removed.
    """

    is_short: Final = False

    def __init__(
        self, files: FileSystem, directory: Path, sequence: int, spare_number: int | None
    ) -> None:
        self._files = files
        self._directory = directory
        self.sequence = sequence
        self.spare = None if spare_number is None else spare_path(directory, spare_number)

    def run(self) -> None:
        """Rename or unlink, and make that durable. May be run again after an error."""
        with contextlib.suppress(FileNotFoundError):
            self._files.unlink(dump_path(self._directory, self.sequence))
        path = segment_path(self._directory, self.sequence)
        with contextlib.suppress(FileNotFoundError):
            # Not found: an earlier run has done this, and failed later.
            if self.spare is None:
                self._files.unlink(path)
            else:
                self._files.rename(path, self.spare)
        self._files.sync_directory(self._directory)
        if self.spare is not None and self._files.status(self.spare) is None:
            self.spare = None


class RemoveSpare:
    """Deletes a spare that may have been a segment, and still have its records."""

    is_short: Final = False

    def __init__(self, files: FileSystem, spare: Path) -> None:
        self._files = files
        self._spare = spare

    def run(self) -> None:
        """Unlink, and make that durable. May be run again after an error."""
        with contextlib.suppress(FileNotFoundError):
            self._files.unlink(self._spare)
        self._files.sync_directory(self._spare.parent)


class PrewriteSpare:
    """Fills a spare file with zeros, one step per `run`, until `is_done`.

    The first step fails unless the disk has space for the spare and for `free_bytes` more. It finds
    out by allocating them: the free space that a file system reports ignores quotas, and btrfs
    frees blocks late.
    """

    is_short: Final = False

    def __init__(
        self,
        files: FileSystem,
        directory: Path,
        number: int,
        segment_bytes: int,
        free_bytes: int = 0,
    ) -> None:
        self._files = files
        self._directory = directory
        self._segment_bytes = segment_bytes
        self._free_bytes = free_bytes
        self._written_bytes = 0
        self.spare = spare_path(directory, number)
        self.is_done = False

    @property
    def is_begun(self) -> bool:
        """Whether a part of the file exists."""
        return bool(self._written_bytes)

    def give_up(self) -> None:
        """Remove the unfinished file. Call it on the owner thread, while no task runs."""
        self._written_bytes = 0
        with contextlib.suppress(OSError):
            self._files.unlink(self.spare.with_suffix(".tmp"))

    def run(self) -> None:
        """Write and sync the next step; after the last, rename the file to a spare.

        Each step opens and closes the file, so the log can be closed between two steps. After an
        error the file is removed, and the next run begins again.
        """
        temporary = self.spare.with_suffix(".tmp")
        creation = 0 if self._written_bytes else os.O_CREAT | os.O_TRUNC
        try:
            with opened(self._files, temporary, os.O_RDWR | creation) as descriptor:
                self._fill(descriptor)
            if self._written_bytes == self._segment_bytes:
                self._files.rename(temporary, self.spare)
                self._files.sync_directory(self._directory)
                self.is_done = True
        except BaseException:
            self._written_bytes = 0
            for path in (temporary, self.spare):
                with contextlib.suppress(OSError):
                    self._files.unlink(path)
            raise

    def _fill(self, descriptor: int) -> None:
        if not self._written_bytes:
            if self._free_bytes:
                self._files.allocate(descriptor, self._segment_bytes + self._free_bytes)
                self._files.truncate(descriptor, 0)
            self._files.allocate(descriptor, self._segment_bytes)
        length = min(STEP_BYTES, self._segment_bytes - self._written_bytes)
        write_exactly(self._files, descriptor, [memoryview(_ZEROS)[:length]], self._written_bytes)
        self._files.sync_data(descriptor)
        self._written_bytes += length

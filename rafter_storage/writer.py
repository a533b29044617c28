"""Writing and syncing the last segment of a log.

While the log is open, the flusher alone uses the writer. After a failed write or sync nothing is
written any more. A full disk is the exception: there the job can be tried again. But the failed
sync may have lost bytes that earlier jobs wrote, and the next sync would not report that. So the
bytes of all writes that are not synced stay in memory, and are written again before the next sync.
"""

import errno
import os
import time
from pathlib import Path

from rafter_storage.buffer import FragmentedBuffer
from rafter_storage.errors import DiskFull, Poisoned, StorageError
from rafter_storage.file_system import REFUSALS, Buffer, FileSystem, write_exactly
from rafter_storage.portable import O_DIRECT
from rafter_storage.segment import SegmentHeader, create_segment, segment_path

DIRECT_BLOCK_BYTES = 4096
DIRECT_FLAGS = O_DIRECT | os.O_DSYNC

UNSYNCED_BYTES_MAX = 1 << 20
"""How much may be written without a sync: this much is kept in memory."""

_FULL = (errno.ENOSPC, errno.EDQUOT)


class SegmentWriter:
    """Writes and syncs the last segment. One thread at a time.

    `poison` is None, or says what has failed. The flusher sets it once, any thread may read it.
    With `is_direct` files are opened with O_DIRECT and O_DSYNC, so each write is durable at once.
    """

    def __init__(
        self,
        files: FileSystem,
        directory: Path,
        header: SegmentHeader,
        descriptor: int,
        *,
        is_direct: bool,
    ) -> None:
        self._files = files
        self._directory = directory
        self._path = segment_path(directory, header.sequence)
        self._descriptor = descriptor
        self._is_open = True
        self.is_direct = is_direct
        self._started_jobs = 0
        # Whether the file may have bytes that no sync has covered. At first it may: an earlier
        # process may have written them. `sync_data` covers those bytes, too.
        self._has_unsynced = True
        # What was written since the last sync, by offset; and whether a sync has failed since, so
        # that it must be written again.
        self._unsynced: list[tuple[int, list[Buffer]]] = []
        self._unsynced_bytes = 0
        self._must_rewrite = False
        # Whether the system can write and sync in one call; None before the first try.
        self._takes_synced_writes: bool | None = None
        self.poison: str | None = None

    def check(self) -> None:
        """Raise `Poisoned` if an earlier write or sync failed."""
        if self.poison is not None:
            raise Poisoned(self.poison)

    def start(self, number: int) -> None:
        """Begin job `number`. The jobs of a log run once each, in the order of their numbers.

        Number 0 is for jobs of the log itself, which run while no other job does.
        """
        self.check()
        if number == 0:
            return
        if number != self._started_jobs + 1:
            raise StorageError(f"job {number} cannot run after job {self._started_jobs}")
        self._started_jobs = number

    def allow_retry(self, number: int) -> None:
        """Let job `number` start again, after there was no space for it."""
        if number:
            self._started_jobs = number - 1

    def write(self, buffer: FragmentedBuffer, offset: int) -> None:
        """Write a buffer at `offset`. Durable after the next `sync` or `write_synced`.

        Raises `DiskFull` if there is no space: then the buffer may be written again.
        """
        if self._unsynced_bytes >= UNSYNCED_BYTES_MAX:
            self.sync()
        self._write(buffer, offset)
        if not self.is_direct:
            self._unsynced.append((offset, buffer.buffers()))
            self._unsynced_bytes += len(buffer)

    def _write(self, buffer: FragmentedBuffer, offset: int) -> None:
        self.check()
        # Before the call: a write that fails may have written something.
        self._has_unsynced = True
        try:
            buffer.write(self._files, self._descriptor, offset)
        except BaseException as error:
            raise self._failed("write", error) from error

    def write_synced(self, buffer: FragmentedBuffer, offset: int) -> float:
        """Write a buffer at `offset` and make it durable, with everything written before.

        Returns the seconds that the sync took, including the write if one call did both. Raises
        what `write` raises.
        """
        self.check()
        # A call that writes and syncs makes its own bytes durable, and no others.
        if not (self.is_direct or self._has_unsynced or self._takes_synced_writes is False):
            started = time.perf_counter()
            if self._write_at_once(buffer, offset):
                return time.perf_counter() - started
        self._write(buffer, offset)
        return self.sync()

    def _write_at_once(self, buffer: FragmentedBuffer, offset: int) -> bool:
        """Write and sync in one call; return False if the system refuses to."""
        try:
            buffer.write(self._files, self._descriptor, offset, is_synced=True)
        except OSError as error:
            # If such a call has succeeded before, the same error number is a failed write.
            if self._takes_synced_writes is None and error.errno in REFUSALS:
                self._takes_synced_writes = False
                return False
            self._has_unsynced = True
            raise self._failed("write and sync", error) from error
        except BaseException as interruption:
            raise self._failed("write and sync", interruption) from interruption
        self._takes_synced_writes = True
        return True

    def sync(self) -> float:
        """Make everything written so far durable; return the seconds that it took.

        Raises `DiskFull` if there is no space: the next sync writes the lost bytes again.
        """
        self.check()
        if self.is_direct:
            return 0.0
        started = time.perf_counter()
        try:
            if self._must_rewrite:
                for offset, buffers in self._unsynced:
                    write_exactly(self._files, self._descriptor, buffers, offset)
            self._files.sync_data(self._descriptor)
        except BaseException as error:
            raise self._failed("sync", error) from error
        self._has_unsynced = self._must_rewrite = False
        if self._unsynced:
            self._unsynced.clear()
            self._unsynced_bytes = 0
        return time.perf_counter() - started

    def roll(self, number: int, header: SegmentHeader, spare: Path | None) -> float:
        """Sync the current segment and switch to a new one, for job `number`.

        On return the old segment is durable to its end, and the new segment exists durably. Returns
        the seconds that the sync of the old segment took. Raises `DiskFull` if there is no space:
        then nothing has changed, and the job may be tried again.
        """
        self.start(number)
        try:
            seconds = self.sync()
            descriptor = self._create(header, spare)
        except DiskFull:
            self.allow_retry(number)
            raise
        self._files.close(self._descriptor)
        self._descriptor = descriptor
        self._path = segment_path(self._directory, header.sequence)
        self._has_unsynced = False
        return seconds

    def _create(self, header: SegmentHeader, spare: Path | None) -> int:
        flags = DIRECT_FLAGS if self.is_direct else 0
        try:
            return create_segment(self._files, self._directory, header, spare, flags)
        except OSError as error:
            path = segment_path(self._directory, header.sequence)
            if error.errno in _FULL and self._files.status(path) is None:
                raise DiskFull(f"no space for another segment in {self._directory}") from error
            raise self._poisoned("roll to the segment after", error) from error
        except BaseException as interruption:
            raise self._poisoned("roll to the segment after", interruption) from interruption

    def close(self) -> None:
        """Close the file, without syncing it. May be called again."""
        if self._is_open:
            self._is_open = False
            self.poison = self.poison or f"the log in {self._directory} is closed"
            self._files.close(self._descriptor)

    def _failed(self, action: str, error: BaseException) -> StorageError:
        """Return the error to raise for a failed write or sync."""
        if isinstance(error, OSError) and error.errno in _FULL:
            self._must_rewrite = True
            return DiskFull(f"no space to {action} {self._path}")
        return self._poisoned(action, error)

    def _poisoned(self, action: str, error: BaseException) -> Poisoned:
        self.poison = (
            f"cannot {action} {self._path}: {error}; nothing more is acknowledged by this shard "
            "until it has been restarted and has recovered"
        )
        return Poisoned(self.poison)

"""The file `results`, in which a replica of a class notes a hash of which calls have raised.

A start compares the calls that run again with it. Each group has a slot of 32 bytes: a `Mark` and
its checksum. A slot is written before the results are sent, and is not synced: it survives the end
of the process, and after a power failure an older mark is still true.
"""

from __future__ import annotations

import logging
import os
import struct
import threading
from typing import Final, NamedTuple

from xxhash import xxh3_64_digest

from rafter_core.log_event import LogEvent
from rafter_storage.data_directory import DataDirectory

logger = logging.getLogger(f"rafter.{__name__}")

RESULTS_NAME: Final = "results"
_MARK: Final = struct.Struct("<QQQ")
_SLOT_BYTES: Final = 32


class Mark(NamedTuple):
    """The running hash after an entry. The timestamp tells it from an entry of another log."""

    entry: int = 0
    timestamp_ms: int = 0
    results: int = 0


class ResultFile:
    """Any thread may use it. A failure of the disk is logged once, and costs only the check."""

    def __init__(self, directory: DataDirectory) -> None:
        self._files = directory.files
        self._path = directory.path / RESULTS_NAME
        self._descriptor: int | None = None
        self._lock = threading.Lock()
        self._has_failed = False

    def read(self, group: int) -> Mark | None:
        """Return the last mark of a group, if it has an intact one."""
        try:
            slot = self._files.pread(self._open(), _SLOT_BYTES, group * _SLOT_BYTES)
        except OSError as error:
            self._report(error)
            return None
        packed, checksum = slot[: _MARK.size], slot[_MARK.size :]
        mark = Mark(*_MARK.unpack(packed)) if checksum == xxh3_64_digest(packed) else Mark()
        return mark if mark.entry else None

    def write(self, group: int, mark: Mark) -> None:
        """Replace the mark of a group. `Mark()` removes it."""
        packed = _MARK.pack(*mark)
        try:
            slot = packed + xxh3_64_digest(packed)
            self._files.pwritev(self._open(), [slot], group * _SLOT_BYTES)
        except OSError as error:
            self._report(error)

    def close(self) -> None:
        """Close the file, once all machines have stopped."""
        if self._descriptor is not None:
            self._files.close(self._descriptor)
            self._descriptor = None

    def _open(self) -> int:
        with self._lock:
            if self._descriptor is None:
                self._descriptor = self._files.open(self._path, os.O_RDWR | os.O_CREAT)
            return self._descriptor

    def _report(self, error: OSError) -> None:
        if not self._has_failed:
            self._has_failed = True
            logger.error(LogEvent("results not recorded", path=self._path, error=error))

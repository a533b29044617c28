"""Waits for disk space when a shard cannot start on a full disk.

A start writes the end of the log again before it trusts the log. On a copy-on-write file system
this needs free space, which a full disk does not have. The shard waits here for space and then
exits, so that the supervisor starts it again.
"""

import contextlib
import errno
import logging
import os
import signal
import time
from collections.abc import Callable
from pathlib import Path

from rafter_core.log_event import LogEvent
from rafter_storage.errors import DiskFull
from rafter_storage.file_system import REAL_FILE_SYSTEM, FileSystem
from rafterd.boot import ShardBoot
from rafterd.counters import Counter
from rafterd.shard.startup import own_directory

logger = logging.getLogger(f"rafter.{__name__}")

_DISK_FULL_ERRORS = {errno.ENOSPC, errno.EDQUOT}
POLL_SECONDS = 0.5
FREE_BYTES_MIN = 16 << 20


def is_disk_full_error(error: BaseException) -> bool:
    """Whether a full disk is the cause of an error."""
    cause: BaseException | None = error
    while cause is not None:
        if isinstance(cause, DiskFull):
            return True
        if isinstance(cause, OSError) and cause.errno in _DISK_FULL_ERRORS:
            return True
        cause = cause.__cause__
    return False


def wait_for_disk_space(
    boot: ShardBoot,
    error: Exception,
    *,
    files: FileSystem = REAL_FILE_SYSTEM,
    sleep: Callable[[float], None] = time.sleep,
) -> None:
    """Return when the disk has space again, or the supervisor is gone. SIGTERM ends the process."""
    supervisor = os.getppid()
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    counters = boot.shared.counter_words(boot.shard)
    counters[Counter.WAL_IS_DISK_FULL] = 1
    effect = "the shard starts when space is freed"
    logger.error(LogEvent("disk is full", effect=effect, error=error))
    # If this process is killed, the next start removes the file.
    path = own_directory(boot) / "wal" / "room.tmp"
    while not _has_space(files, path) and os.getppid() == supervisor:
        counters[Counter.HEARTBEAT] += 1
        sleep(POLL_SECONDS)


def _has_space(files: FileSystem, path: Path) -> bool:
    """Whether a test file can be allocated.

    The reported free space is not enough: some file systems update it late, and it ignores quotas.
    """
    try:
        descriptor = files.open(path, os.O_RDWR | os.O_CREAT)
        try:
            files.allocate(descriptor, FREE_BYTES_MIN)
        finally:
            files.close(descriptor)
            with contextlib.suppress(OSError):
                files.unlink(path)
    except OSError:
        return False
    return True

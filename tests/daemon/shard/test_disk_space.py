"""A shard that cannot start, or go on, because the disk is full."""

import errno
import os
import signal
import socket
from pathlib import Path

import pytest

from rafter_storage.errors import DiskFull, Poisoned, StorageError
from rafter_storage.file_system import RealFileSystem
from rafterd.counters import Counter
from rafterd.shard.disk_space import is_disk_full_error, wait_for_disk_space
from tests.daemon.shard_kit import make_boot, make_config


def caused(error: Exception, cause: Exception) -> Exception:
    error.__cause__ = cause
    return error


@pytest.mark.parametrize(
    ("error", "is_full"),
    [
        (DiskFull("no room"), True),
        (OSError(errno.EDQUOT, "quota"), True),
        (caused(StorageError("cannot open"), OSError(errno.ENOSPC, "full")), True),
        (caused(Poisoned("cannot roll"), OSError(errno.EIO, "broken")), False),
        (ValueError("a bug"), False),
    ],
)
def test_the_cause_of_an_error_tells_whether_the_disk_is_full(
    error: Exception, is_full: bool
) -> None:
    assert is_disk_full_error(error) == is_full


class Full(RealFileSystem):
    """Has no room for the first few files that are allocated."""

    def __init__(self, failures: int) -> None:
        self.failures = failures

    def allocate(self, descriptor: int, length: int) -> None:
        if self.failures:
            self.failures -= 1
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        super().allocate(descriptor, length)


def test_a_shard_waits_for_disk_space_with_a_heartbeat_and_logs_the_reason_once(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    ends = socket.socketpair()
    boot = make_boot(make_config(tmp_path), ends[0])
    words = boot.shared.counter_words(0)
    pulses = []
    before = signal.getsignal(signal.SIGTERM)
    try:
        wait_for_disk_space(
            boot,
            DiskFull("no room to write"),
            files=Full(3),
            sleep=lambda _: pulses.append(words[Counter.HEARTBEAT]),
        )
    finally:
        signal.signal(signal.SIGTERM, before)
        for end in ends:
            end.close()
    assert pulses == [1, 2, 3]
    assert words[Counter.WAL_IS_DISK_FULL] == 1
    (text,) = caplog.messages
    assert text == (
        'disk is full effect="the shard starts when space is freed" error="no room to write"'
    )
    assert not list(tmp_path.rglob("room.tmp"))

"""Tests of rafterd.shard.startup."""

import contextlib
import errno
import os
import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from rafter_core import Membership
from rafter_storage.errors import DiskFull, Poisoned, StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM, RealFileSystem
from rafter_transport.handshake import VERSION_MAX, VERSION_MIN, validate_hello
from rafterd.boot import ShardBoot
from rafterd.config.schema import Config
from rafterd.counters import Counter
from rafterd.shard.startup import (
    initial_membership,
    is_disk_full_error,
    make_hello,
    open_log,
    wait_for_disk_space,
)
from tests.daemon.shard_kit import INCARNATION, make_boot, make_config


@contextlib.contextmanager
def booted(config: Config) -> Iterator[ShardBoot]:
    ends = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    try:
        yield make_boot(config, ends[0])
    finally:
        for end in ends:
            end.close()


def test_a_hello_identifies_the_data_directory(tmp_path: Path) -> None:
    config = make_config(tmp_path, nodes=3, shards=2)
    with booted(config) as boot:
        hello = make_hello(boot)
    validate_hello(hello)
    assert (hello.node_id, hello.shard, hello.shards) == (1, 0, 2)
    # An older peer's links would work, and what is said over them be taken for nonsense.
    assert (hello.version_min, hello.version_max) == (VERSION_MIN, VERSION_MAX)
    assert (hello.cluster_id, hello.incarnation) == (config.cluster_id, INCARNATION)
    assert (hello.client_host, hello.client_port) == ("127.0.0.1", config.client.port)


def test_the_log_that_is_opened_is_that_of_the_layout(tmp_path: Path) -> None:
    with booted(make_config(tmp_path)) as boot:
        log = open_log(boot, REAL_FILE_SYSTEM)
        assert log.groups() == []
        assert log.statistics().segments == 1
        log.close()


def test_a_data_group_starts_with_its_members_and_the_system_group_with_all_nodes(
    tmp_path: Path,
) -> None:
    config = make_config(tmp_path, nodes=9, cluster__replication=3)
    assert initial_membership(config, 1) == Membership((2, 3, 4))
    system = initial_membership(config, 0)
    assert system == Membership((1, 2, 3, 4, 5, 6, 7), learners=(8, 9)), "seven of them vote"
    assert system.fault() is None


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

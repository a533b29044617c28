"""Tests of rafterd.shard.startup."""

import contextlib
import socket
from collections.abc import Iterator
from pathlib import Path

from rafter_core import Membership
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_transport.handshake import VERSION_MAX, VERSION_MIN, validate_hello
from rafterd.boot import ShardBoot
from rafterd.config.schema import Config
from rafterd.shard.startup import initial_membership, make_hello, open_log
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

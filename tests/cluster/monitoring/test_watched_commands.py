"""SLOWLOG, LATENCY, MONITOR and CLIENT PAUSE on a node of two shards: they are about both."""

import os
import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.kit import Cluster, running_cluster
from tests.support.raw_client import RawClient
from tests.support.waiting import wait_for


@pytest.fixture(scope="module")
def node(module_path: Path) -> Iterator[Cluster]:
    with running_cluster(module_path, 1, shards=2, groups=2) as cluster:
        yield cluster


@pytest.fixture
def clients(node: Cluster) -> Iterator[tuple[RawClient, RawClient, RawClient]]:
    """Return clients of shard 0 and shard 1 alone, and one of the port that they share."""
    port = node[1].client_port
    with RawClient(port + 1) as first, RawClient(port + 2) as second, RawClient(port) as common:
        yield first, second, common


Clients = tuple[RawClient, RawClient, RawClient]


def test_slow_commands_of_all_shards_are_listed(clients: Clients) -> None:
    *shards, common = clients
    common.command(b"CONFIG", b"SET", b"slowlog-log-slower-than", b"0")
    for number, client in enumerate(shards):
        client.command(b"SET", b"of-shard-%d" % number, b"x")
    found = common.command(b"SLOWLOG", b"GET", b"-1")
    assert b"of-shard-0" in found
    assert b"of-shard-1" in found
    alone = shards[0].command(b"SLOWLOG", b"GET", b"-1")
    assert b"of-shard-0" in alone
    assert b"of-shard-1" not in alone
    common.command(b"CONFIG", b"SET", b"slowlog-log-slower-than", b"-1")
    common.command(b"SLOWLOG", b"RESET")
    assert [client.command(b"SLOWLOG", b"LEN") for client in clients] == [b":0\r\n"] * 3


def test_a_monitor_sees_the_commands_of_all_shards(clients: Clients) -> None:
    one, two, common = clients
    assert one.command(b"MONITOR") == b"+OK\r\n"
    two.command(b"SET", b"key", b"by-two")
    common.command(b"GET", b"key")
    # Those of different shards may come in another order.
    seen = sorted(one.line().partition(b"] ")[2] for _ in range(2))
    assert seen == [b'"GET" "key"\r\n', b'"SET" "key" "by-two"\r\n']
    one.command(b"RESET")


def test_clients_of_all_shards_are_listed_and_closed(clients: Clients) -> None:
    one, two, common = clients
    numbers = [client.command(b"CLIENT", b"ID")[1:-2] for client in clients]
    listed = common.command(b"CLIENT", b"LIST", b"ID", *numbers)
    assert all(b"id=%b " % number in listed for number in numbers)
    assert one.command(b"CLIENT", b"LIST", b"ID", *numbers).count(b" addr=") in (1, 2)
    for client, number in zip((one, two), numbers, strict=False):
        client.send(b"BLPOP list 0\r\n")
        while common.command(b"CLIENT", b"UNBLOCK", number) != b":1\r\n":
            pass
        assert client.reply() == b"*-1\r\n"
    for victim in numbers[:2]:
        assert common.command(b"CLIENT", b"KILL", b"ID", victim) == b":1\r\n"
    assert one.rest() == two.rest() == b""
    assert common.command(b"PING") == b"+PONG\r\n"


def test_a_pause_holds_the_clients_of_all_shards(clients: Clients) -> None:
    *shards, common = clients
    assert common.command(b"CLIENT", b"PAUSE", b"600000", b"WRITE") == b"+OK\r\n"
    for client in shards:
        assert client.command(b"GET", b"paused") == b"$-1\r\n"
        client.send(b"SET paused value\r\n")
    assert common.command(b"GET", b"paused") == b"$-1\r\n"
    assert common.command(b"CLIENT", b"UNPAUSE") == b"+OK\r\n"
    assert [client.reply() for client in shards] == [b"+OK\r\n"] * 2
    for client in shards:
        begin = time.monotonic()
        assert common.command(b"CLIENT", b"PAUSE", b"250", b"WRITE") == b"+OK\r\n"
        assert client.command(b"SET", b"paused", b"again") == b"+OK\r\n"
        assert time.monotonic() - begin >= 0.25


def test_changed_settings_outlive_a_shard(node: Cluster, clients: Clients) -> None:
    *_, common = clients
    setting = b"latency-monitor-threshold"
    assert common.command(b"CONFIG", b"SET", setting, b"1234") == b"+OK\r\n"
    before = node[1].shard_pids()
    for shard in before:
        os.kill(shard, signal.SIGKILL)
    wait_for(lambda: len({*node[1].shard_pids()} - {*before}) == 2, "the shards are back")
    node[1].wait_ready()
    with RawClient(node[1].client_port + 2) as client:
        assert b"1234" in client.command(b"CONFIG", b"GET", setting)


def test_users_are_read_from_their_file_and_again_by_all_shards(tmp_path: Path) -> None:
    path = tmp_path / "users.acl"
    path.touch(0o600)
    path.write_text("user bob on >pw +get ~a*\n")
    extra = {"client": f'requirepass = "admin"\nacl_file = "{path}"'}
    with running_cluster(tmp_path, 1, shards=2, groups=2, extra=extra) as cluster:
        port = cluster[1].client_port

        def has_access(user: bytes, key: bytes) -> list[bool]:
            replies = []
            for shard in (1, 2):
                with RawClient(port + shard) as client:
                    client.command(b"AUTH", user, b"pw")
                    replies.append(client.command(b"GET", key) == b"$-1\r\n")
            return replies

        assert has_access(b"bob", b"a") == [True, True]
        assert has_access(b"bob", b"b") == [False, False]
        path.write_text("user eve on >pw +get ~*\n")
        with RawClient(port) as admin:
            admin.command(b"AUTH", b"admin")
            assert admin.command(b"ACL", b"LOAD") == b"+OK\r\n"
            path.write_text("user eve on >pw +nope\n")
            assert b"there is no command or category" in admin.command(b"ACL", b"LOAD")
        assert has_access(b"bob", b"a") == [False, False]
        assert has_access(b"eve", b"a") == [True, True]


@pytest.mark.slow
def test_users_that_clients_change_outlive_a_shard_and_the_node(tmp_path: Path) -> None:
    path = tmp_path / "users.acl"
    path.touch(0o600)
    extra = {"client": f'requirepass = "admin"\nacl_file = "{path}"'}
    with running_cluster(tmp_path, 1, shards=2, groups=2, extra=extra) as cluster:
        node = cluster[1]

        def ask(*command: bytes, port: int = 0) -> bytes:
            with RawClient(node.client_port + port) as client:
                client.command(b"AUTH", b"admin")
                return client.command(b"ACL", *command)

        assert ask(b"SETUSER", b"bob", b"on", b">pw", port=1) == b"+OK\r\n"
        assert ask(b"SETUSER", b"eve", b"on", port=2) == b"+OK\r\n"
        for shard in (before := node.shard_pids()):
            os.kill(shard, signal.SIGKILL)
        wait_for(lambda: len({*node.shard_pids()} - {*before}) == 2, "the shards are back")
        node.wait_ready()
        assert ask(b"DELUSER", b"eve") == b":1\r\n"
        assert ask(b"SAVE", port=1) == b"+OK\r\n"
        assert path.read_text().split()[:2] == ["user", "bob"]
        assert ask(b"SETUSER", b"ann", b"on") == b"+OK\r\n"
        node.terminate()
        node.start()
        node.wait_ready()
        assert [ask(b"USERS", port=shard) for shard in (1, 2)] == [
            b"*3\r\n$3\r\nann\r\n$3\r\nbob\r\n$7\r\ndefault\r\n"
        ] * 2

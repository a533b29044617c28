"""CLIENT PAUSE; its errors beside those of a real redis-server."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from rafter_kv.server.front_end.front_end import ClientLimits
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_cluster


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving(FakeFrontEnd(1, ClientLimits(idle_seconds=0.05))) as running:
        yield running


def is_held(server: FakeServer, client_id: int) -> bool:
    connections = server.front_end.clients.connections
    return server.call(lambda: connections[client_id].is_held)


def test_writes_wait_and_reads_do_not(server: FakeServer) -> None:
    with RawClient(server.port) as one, RawClient(server.port) as two, RawClient(server.port) as me:
        for client in (one, two):
            client.command(b"PING")
        assert me.command(b"CLIENT", b"PAUSE", b"60000", b"write") == b"+OK\r\n"
        for client in (one, two):
            assert client.command(b"GET", b"key") == b"$-1\r\n"
            client.send(b"PING\r\nSET key value\r\nGET key\r\n")
            assert client.reply() == b"+PONG\r\n"
        assert server.front_end.keyspaces[1].key_count == 0
        assert me.command(b"CLIENT", b"UNPAUSE") == b"+OK\r\n"
        for client in (one, two):
            assert (client.reply(), client.reply()) == (b"+OK\r\n", b"$5\r\nvalue\r\n")


def test_pause_all_also_applies_to_new_clients(server: FakeServer) -> None:
    with RawClient(server.port) as me, RawClient(server.port) as other:
        me.send(b"CLIENT PAUSE 200\r\nPING me\r\n")
        assert me.reply() == b"+OK\r\n"
        other.send(b"PING other\r\n")
        while not (is_held(server, 1) and is_held(server, 2)):
            pass
        assert me.reply() == b"$2\r\nme\r\n"
        assert other.reply() == b"$5\r\nother\r\n"


def test_the_paused_commands_of_a_killed_client_are_not_executed(server: FakeServer) -> None:
    with RawClient(server.port) as client, RawClient(server.port) as me:
        client.command(b"PING")
        me.command(b"CLIENT", b"PAUSE", b"60000", b"WRITE")
        client.send(b"SET key value\r\n")
        while not is_held(server, 1):
            pass
        assert me.command(b"CLIENT", b"KILL", b"ID", b"1") == b":1\r\n"
        assert client.socket.recv(1) == b""
        me.command(b"CLIENT", b"UNPAUSE")
        assert me.command(b"EXISTS", b"key") == b":0\r\n"


@pytest.mark.slow
def test_errors_are_those_of_redis(server: FakeServer, tmp_path: Path) -> None:
    with (
        running_redis_cluster(tmp_path) as port,
        RawClient(port) as theirs,
        RawClient(server.port) as ours,
    ):
        for words in (
            b"PAUSE x",
            b"PAUSE -1",
            b"PAUSE 1 x",
            b"PAUSE",
            b"PAUSE 0 ALL",
            b"UNPAUSE x",
        ):
            command = (b"CLIENT", *words.split())
            assert ours.command(*command) == theirs.command(*command), words

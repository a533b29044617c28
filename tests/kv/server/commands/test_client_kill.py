"""CLIENT KILL; its errors beside those of a real redis-server."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kv.fake_front_end import FakeServer, serving
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_cluster


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving() as running:
        yield running


def address(client: RawClient) -> bytes:
    host, port = client.socket.getsockname()
    return f"{host}:{port}".encode()


def is_closed(client: RawClient) -> bool:
    return client.socket.recv(1) == b""


def test_a_client_is_closed_by_its_address_or_its_id(server: FakeServer) -> None:
    with RawClient(server.port) as one, RawClient(server.port) as two, RawClient(server.port) as me:
        for client in (one, two, me):
            client.command(b"PING")
        assert me.command(b"CLIENT", b"KILL", address(one)) == b"+OK\r\n"
        assert is_closed(one)
        assert me.command(b"CLIENT", b"KILL", b"ID", b"2", b"TYPE", b"normal") == b":1\r\n"
        assert is_closed(two)
        assert me.command(b"PING") == b"+PONG\r\n"


def test_all_filters_must_match_and_the_caller_is_skipped(server: FakeServer) -> None:
    with RawClient(server.port) as subscriber, RawClient(server.port) as me:
        subscriber.command(b"SUBSCRIBE", b"channel")
        kill = (b"CLIENT", b"KILL")
        assert me.command(*kill, b"ID", b"1", b"TYPE", b"normal") == b":0\r\n"
        assert me.command(*kill, b"USER", b"default", b"LADDR", address(me)) == b":0\r\n"
        assert me.command(*kill, b"type", b"replica") == b":0\r\n"
        assert me.command(*kill, b"type", b"pubsub", b"user", b"default") == b":1\r\n"
        assert is_closed(subscriber)
        assert me.command(*kill, b"ADDR", address(me)) == b":0\r\n"


def test_a_client_that_closes_itself_gets_its_answer(server: FakeServer) -> None:
    with RawClient(server.port) as me:
        assert me.command(b"CLIENT", b"KILL", b"SKIPME", b"no", b"ID", b"1") == b":1\r\n"
        assert is_closed(me)


def test_a_client_that_waits_for_a_key_is_closed(server: FakeServer) -> None:
    with RawClient(server.port) as waiting, RawClient(server.port) as me:
        waiting.command(b"PING")
        waiting.send(b"BLPOP list 0\r\n")
        while b"cmd=blpop" not in me.command(b"CLIENT", b"LIST"):
            pass
        assert me.command(b"CLIENT", b"KILL", b"ID", b"1") == b":1\r\n"
        assert is_closed(waiting)


@pytest.mark.slow
def test_errors_are_those_of_redis(server: FakeServer, tmp_path: Path) -> None:
    with (
        running_redis_cluster(tmp_path) as port,
        RawClient(port) as theirs,
        RawClient(server.port) as ours,
    ):
        for words in (
            b"127.0.0.1:1", b"ID 0", b"ID x", b"ID 1 ID", b"TYPE x", b"USER x", b"SKIPME x",
            b"OTHER x", b"ADDR 127.0.0.1:1", b"ID 999 SKIPME no",
        ):  # fmt: skip
            command = (b"CLIENT", b"KILL", *words.split())
            assert ours.command(*command) == theirs.command(*command), words


def test_maxage_kills_old_clients_and_they_leave_the_list_at_once() -> None:
    with serving() as server, RawClient(server.port) as old, RawClient(server.port) as client:
        number = int(old.command(b"CLIENT", b"ID")[1:])
        server.front_end.clients.connections[number].connected_seconds -= 1000
        client.send(b"CLIENT KILL MAXAGE 900 SKIPME no\r\n" * 2 + b"CLIENT LIST\r\n")
        assert client.reply() + client.reply() == b":1\r\n:0\r\n"
        assert client.reply().count(b" addr=") == 1
        for wrong in (b"0", b"x"):
            assert client.command(b"CLIENT", b"KILL", b"MAXAGE", wrong).startswith(b"-ERR maxage")

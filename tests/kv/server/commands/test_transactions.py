"""Transactions on a connection. Replies that are Redis's own: test_against_redis.py."""

from collections.abc import Iterator

import pytest

from rafter_kv.server.front_end.front_end import ClientLimits
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient, request

ABORTED = b"-EXECABORT Transaction discarded because of previous errors.\r\n"
QUEUED = b"+QUEUED\r\n"


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving() as running:
        yield running


def submitted(server: FakeServer) -> list[bytes]:
    """Return what the groups got, without the headers of transactions."""
    commands = [b" ".join(command) for _, command, _ in server.front_end.submitted]
    return [command for command in commands if not command.startswith(b"RAFTER.TOGETHER")]


@pytest.mark.parametrize("is_pipelined", [True, False])
def test_exec_runs_the_queued_commands_before_later_ones(
    server: FakeServer, is_pipelined: bool
) -> None:
    exchange = [
        (request(b"INCR", b"n"), b":1\r\n"),
        (request(b"MULTI"), b"+OK\r\n"),
        (request(b"INCR", b"n"), QUEUED),
        (request(b"PING"), QUEUED),
        (request(b"incr", b"n"), QUEUED),
        (request(b"EXEC"), b"*3\r\n:2\r\n+PONG\r\n:3\r\n"),
        (request(b"INCR", b"n"), b":4\r\n"),
        (request(b"MULTI"), b"+OK\r\n"),
        (request(b"DEL", b"n"), QUEUED),
        (request(b"DISCARD"), b"+OK\r\n"),
        (request(b"INCR", b"n"), b":5\r\n"),
        (request(b"MULTI"), b"+OK\r\n"),
        (request(b"DEL", b"n"), QUEUED),
        (request(b"GET"), b"-ERR wrong number of arguments for 'get' command\r\n"),
        (request(b"EXEC"), ABORTED),
        (request(b"INCR", b"n"), b":6\r\n"),
    ]
    with RawClient(server.port) as client:
        if is_pipelined:
            client.send(b"".join(data for data, _ in exchange))
        for data, reply in exchange:
            if not is_pipelined:
                client.send(data)
            assert client.reply() == reply
    assert submitted(server) == [b"INCR n"] * 6


def test_a_transaction_works_after_a_change_of_protocol(server: FakeServer) -> None:
    """HELLO splits a pipeline, and positions count anew behind it."""
    transaction = [b"MULTI\r\n", b"SET a 1\r\n", b"EXEC\r\n"]
    with RawClient(server.port) as client:
        client.send(b"PING\r\nMULTI\r\nEXEC\r\nHELLO 3\r\n" + b"".join(transaction))
        assert [client.reply() for _ in range(3)] == [b"+PONG\r\n", b"+OK\r\n", b"*0\r\n"]
        assert client.reply().startswith(b"%7\r\n")
        assert [client.reply() for _ in transaction] == [b"+OK\r\n", QUEUED, b"*1\r\n+OK\r\n"]


def test_an_unfinished_transaction_affects_only_its_connection(server: FakeServer) -> None:
    with RawClient(server.port) as one, RawClient(server.port) as two:
        assert one.command(b"MULTI") == b"+OK\r\n"
        assert two.command(b"SET", b"a", b"1") == b"+OK\r\n"
        assert one.command(b"GET", b"a") == QUEUED
        listing = two.command(b"CLIENT", b"LIST")
        assert listing.count(b" flags=x ") == listing.count(b" multi=1 ") == 1
        assert one.command(b"RESET") == b"+RESET\r\n"
        assert one.command(b"GET", b"a") == b"$1\r\n1\r\n"


@pytest.mark.slow
def test_a_flood_of_multi_takes_no_longer_than_other_commands(server: FakeServer) -> None:
    """Each looks for the end of its transaction; together they must not look at everything."""
    count = 60_000
    with RawClient(server.port) as client:
        client.send(b"MULTI\r\n" * count + b"EXEC\r\n")
        assert client.line() == b"+OK\r\n"
        nested = b"-ERR MULTI calls can not be nested\r\n"
        assert client.exactly(len(nested) * (count - 1)) == nested * (count - 1)
        assert client.line() == b"*0\r\n"


def test_a_transaction_has_a_limit_of_bytes(server: FakeServer) -> None:
    limits = ClientLimits(query_buffer_bytes_max=1000, unanswered_bytes_max=1000)
    with serving(FakeFrontEnd(1, limits)) as small, RawClient(small.port) as client:
        assert client.command(b"MULTI") == b"+OK\r\n"
        assert client.command(b"SET", b"a", bytes(500)) == QUEUED
        refusal = b"-ERR transaction exceeds the limit of 1000 bytes\r\n"
        assert client.command(b"SET", b"a", bytes(500)) == refusal
        assert client.command(b"SET", b"a", b"1") == QUEUED
        assert client.command(b"EXEC") == ABORTED
        assert submitted(small) == []


def test_watched_keys_that_change_let_the_transaction_fail(server: FakeServer) -> None:
    with RawClient(server.port) as one, RawClient(server.port) as two:
        for changed, executed in ((b"a", b"*-1\r\n"), (b"b", b"*1\r\n:1\r\n")):
            assert one.command(b"WATCH", b"a", b"a", b"a{a}") == b"+OK\r\n"
            assert two.command(b"SET", changed, b"1") == b"+OK\r\n"
            assert one.command(b"MULTI") == b"+OK\r\n"
            assert one.command(b"INCR", b"n{a}") == QUEUED
            assert one.command(b"EXEC") == executed


@pytest.mark.parametrize("forget", [b"UNWATCH", b"DISCARD", b"EXEC", b"RESET"])
def test_watched_keys_are_forgotten(server: FakeServer, forget: bytes) -> None:
    with RawClient(server.port) as client:
        client.command(b"WATCH", b"a")
        client.command(b"SET", b"a", b"1")
        if forget != b"UNWATCH":
            client.command(b"MULTI")
        client.command(forget)
        client.command(b"MULTI")
        client.command(b"GET", b"a")
        assert client.command(b"EXEC") == b"*1\r\n$1\r\n1\r\n"


def test_watched_keys_are_distinguished_by_database(server: FakeServer) -> None:
    with RawClient(server.port) as one, RawClient(server.port) as two:
        one.command(b"SELECT", b"3")
        one.command(b"WATCH", b"a")
        one.command(b"SELECT", b"0")
        two.command(b"SET", b"a", b"1")
        one.command(b"MULTI")
        one.command(b"GET", b"a")
        assert one.command(b"EXEC") == b"*1\r\n$1\r\n1\r\n"


def test_exec_returns_the_error_of_the_group(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        server.front_end.failure = "-CLUSTERDOWN no leader"
        client.command(b"MULTI")
        client.command(b"SET", b"a", b"1")
        client.command(b"PUBLISH", b"a", b"1")
        assert client.command(b"EXEC") == b"-CLUSTERDOWN no leader\r\n"
        assert client.command(b"WATCH", b"a") == b"-CLUSTERDOWN no leader\r\n"
        assert client.command(b"PING") == b"+PONG\r\n"

"""Caches of clients on real connections. The replies themselves are compared with Redis in
tests/kv/server/commands/test_pubsub_against_redis.py.
"""

from collections.abc import Iterator

import pytest

from tests.kv.fake_front_end import FakeServer, serving
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

FORGET_A = b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n"
OK = b"+OK\r\n"


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving() as running:
        yield running


def test_a_key_that_changes_while_it_is_read_is_forgotten_after_the_reply(
    server: FakeServer,
) -> None:
    with RawClient(server.port) as client:
        client.command(b"HELLO", b"3")
        client.command(b"CLIENT", b"TRACKING", b"ON")
        server.call(server.front_end.hold)
        client.send(request(b"GET", b"a"))
        wait_for(lambda: server.front_end.pending_count == 1)
        server.call(lambda: server.front_end.tracked_keys.changed([b"a"]))
        server.call(server.front_end.release)
        assert client.reply() == b"_\r\n"
        assert client.reply() == FORGET_A


def test_commands_of_one_pipeline_follow_the_options_before_them(server: FakeServer) -> None:
    with RawClient(server.port) as client, RawClient(server.port) as other:
        client.command(b"HELLO", b"3")
        client.send(
            request(b"CLIENT", b"TRACKING", b"ON", b"OPTIN")
            + request(b"GET", b"b")
            + request(b"CLIENT", b"CACHING", b"YES")
            + request(b"GET", b"a")
            + request(b"GET", b"c")
        )
        assert [client.reply() for _ in range(5)] == [OK, b"_\r\n", OK, b"_\r\n", b"_\r\n"]
        for key in (b"c", b"b", b"a"):
            other.command(b"SET", key, b"1")
        assert client.reply() == FORGET_A


def test_a_client_that_leaves_tracks_nothing(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        client.command(b"CLIENT", b"TRACKING", b"ON")
        assert b" flags=t " in client.command(b"CLIENT", b"INFO")
        assert server.front_end.tracking_clients == 1
    wait_for(lambda: server.front_end.tracking_clients == 0)


@pytest.mark.slow
def test_any_number_of_prefixes_works_and_is_checked_incrementally(server):
    words = [word for number in range(40_000) for word in (b"PREFIX", b"%d:" % number)]
    start = b"CLIENT", b"TRACKING", b"ON", b"BCAST", b"PREFIX", b"a"
    with RawClient(server.port) as client:
        client.command(b"HELLO", b"3")
        assert client.command(*start, *words) == OK
        assert server.front_end.slice_turns > 50
        assert b"'17' overlaps with an existing prefix '17000:'" in client.command(
            *start[:-1], b"17"
        )
        assert client.command(*start[:-1], b"b") == OK
        server.call(lambda: server.front_end.tracked_keys.changed([b"a", b"17"]))
        assert client.reply() == FORGET_A

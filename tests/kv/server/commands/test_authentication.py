"""Password authentication, and the delay after wrong guesses."""

from __future__ import annotations

import select
import socket
import time
from collections.abc import Iterator

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from rafter_kv.password import Password
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.connection.routes import ROUTES_BEFORE_LOGIN, find_route
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient, request
from tests.support.redis_server import running_redis_cluster
from tests.support.waiting import wait_for

SECRET = b"s3cret \xc3\xa9"
WRONG = b"-WRONGPASS invalid username-password pair or user is disabled.\r\n"
NOT_LOGGED_IN = b"-NOAUTH Authentication required.\r\n"


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving(FakeFrontEnd(1, password=Password(SECRET))) as running:
        yield running


@pytest.fixture
def client(server: FakeServer) -> Iterator[RawClient]:
    with RawClient(server.port) as connected:
        yield connected


@pytest.mark.slow
def test_before_the_password_only_four_commands_do_anything(
    server: FakeServer, client: RawClient
) -> None:
    for name, spec in COMMANDS.items():
        if name not in {b"AUTH", b"HELLO", b"QUIT", b"RESET"}:
            arguments = [b"x"] * (abs(spec.arity) - 1)
            # In whatever case: the usual spellings are looked up on another way.
            for spelling in (name, name.lower(), name[:1].lower() + name[1:]):
                assert client.command(spelling, *arguments) == NOT_LOGGED_IN
    assert not server.front_end.submitted
    assert client.command(b"RESET") == b"+RESET\r\n"
    assert client.command(b"QUIT") == b"+OK\r\n"


def test_every_command_has_a_route_for_unauthenticated_clients() -> None:
    assert all(find_route(name.lower(), ROUTES_BEFORE_LOGIN) for name in COMMANDS)


# In one conversation each; "wrong" is the only wrong password, and the last thing that is sent.
CONVERSATIONS = (
    ("GET a", "AUTH secret", "SET a 1", "GET a"),
    ("AUTH default secret", "PING"),
    ("HELLO 3 AUTH default secret SETNAME x", "PING", "CLIENT GETNAME"),
    ("HELLO", "HELLO 3", "HELLO 4", "HELLO 2 FOO", "AUTH", "AUTH a b c", "FOO", "GET", "PING"),
    ("AUTH secret", "AUTH wrong", "PING", "HELLO 2 AUTH default wrong", "PING"),
    ("AUTH secret", "RESET", "PING", "AUTH secret", "PING"),
    ("AUTH wrong", "PING", "AUTH secret", "PING"),
    ("HELLO 3 AUTH nobody secret", "HELLO 3 AUTH default wrong", "PING"),
)


@pytest.mark.slow
@pytest.mark.parametrize("lines", CONVERSATIONS, ids=" ".join)
def test_answers_are_those_of_redis(lines: tuple[str, ...], oracle: int) -> None:
    def converse(port: int) -> list[bytes]:
        with RawClient(port) as client:
            return [_comparable(client.command(*line.encode().split())) for line in lines]

    with serving(FakeFrontEnd(1, password=Password(b"secret"))) as server:
        assert converse(server.port) == converse(oracle)


def _comparable(reply: bytes) -> bytes:
    """Leave out what a greeting says of this connection and this server."""
    return reply[:20] if reply[:1] in (b"%", b"*") else reply


@pytest.fixture(scope="module")
def oracle(tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    with running_redis_cluster(tmp_path_factory.mktemp("redis")) as port:
        with RawClient(port) as client:
            client.command(b"CONFIG", b"SET", b"requirepass", b"secret")
        yield port


def test_auth_applies_to_later_commands_of_the_same_read(client: RawClient) -> None:
    client.send(
        request(b"GET", b"a")
        + request(b"AUTH", SECRET)
        + request(b"SET", b"a", b"v" * 100_000)
        + request(b"reset")
        + request(b"GET", b"a")
        + request(b"HELLO", b"2", b"AUTH", b"default", SECRET)
        + request(b"STRLEN", b"a")
        + request(b"QUIT")
    )
    replies = client.rest()
    assert replies.startswith(NOT_LOGGED_IN + b"+OK\r\n+OK\r\n+RESET\r\n" + NOT_LOGGED_IN + b"*")
    assert replies.endswith(b":100000\r\n+OK\r\n")


@pytest.mark.slow
def test_a_wrong_password_is_answered_later_each_time_and_others_do_not_wait(
    server: FakeServer, client: RawClient
) -> None:
    waits = []
    for _ in range(3):
        began = time.monotonic()
        assert client.command(b"AUTH", b"wrong") == WRONG
        waits.append(time.monotonic() - began)
    for wait, least in zip(waits, (0.1, 0.2, 0.4), strict=True):
        assert wait >= least * 0.99
    failures = 3

    def is_overtaken() -> bool:
        nonlocal failures
        failures += 1
        client.send(request(b"AUTH", b"wrong"))
        wait_for(lambda: server.front_end.failed_logins == failures, "the wait begins")
        with RawClient(server.port) as other:
            assert other.command(b"AUTH", SECRET) == b"+OK\r\n"
            assert other.command(b"PING") == b"+PONG\r\n"
        answered, _, _ = select.select([client.socket], [], [], 0)
        assert client.reply() == WRONG
        return not answered

    wait_for(is_overtaken, "another client is served during a wait")
    assert client.command(b"AUTH", SECRET) == b"+OK\r\n"
    assert server.front_end.failed_logins == failures


def test_pipelined_passwords_are_tried_one_at_a_time(server: FakeServer, client: RawClient) -> None:
    client.send(request(b"AUTH", b"wrong") + request(b"AUTH", SECRET) + request(b"SET", b"a", b"1"))
    assert client.rest() == WRONG
    assert not server.front_end.submitted


def test_a_password_sent_during_a_delay_is_tried_after_it(
    server: FakeServer, client: RawClient
) -> None:
    began = time.monotonic()
    client.send(request(b"AUTH", b"wrong"))
    wait_for(lambda: server.front_end.failed_logins, "the wait begins")
    client.send(request(b"AUTH", b"wrong"))
    assert [client.reply(), client.reply()] == [WRONG, WRONG]
    assert time.monotonic() - began >= 0.1 + 0.2


def test_an_unauthenticated_client_has_a_small_buffer_limit(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        client.send(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1000000\r\n" + b"v" * 17_000)
        assert client.rest() == b"-ERR Protocol error: unauthenticated bulk length\r\n"
    with RawClient(server.port) as client:
        client.command(b"AUTH", SECRET)
        client.command(b"SET", b"a", b"v" * 1_000_000)
        assert client.command(b"STRLEN", b"a") == b":1000000\r\n"


@pytest.mark.slow
def test_an_unauthenticated_client_that_does_not_read_is_disconnected(server: FakeServer) -> None:
    with RawClient(server.port) as client:
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        requests = memoryview(b"GET a\r\n" * 20_000_000)
        with pytest.raises(ConnectionError):
            client.send(requests)


def test_a_client_of_redis_py_gets_in_by_url(server: FakeServer) -> None:
    for protocol in (2, 3):
        url = f"redis://:s3cret%20%C3%A9@127.0.0.1:{server.port}/0?protocol={protocol}"
        with redis.Redis.from_url(url) as connected:
            assert connected.ping()
    stranger = redis.Redis(port=server.port, retry=Retry(NoBackoff(), 0))
    with stranger, pytest.raises(redis.AuthenticationError):
        stranger.ping()


def test_the_password_is_in_no_answer(client: RawClient) -> None:
    client.command(b"AUTH", SECRET)
    for command in ("CONFIG GET *", "INFO everything", "CLIENT LIST", "CLIENT INFO"):
        assert b"s3cret" not in client.command(*command.encode().split())

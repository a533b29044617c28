"""What is shown of the commands of clients, in a server and beside a real redis-server."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from rafter_kv.server.front_end.monitoring.command_watch import WatchSettings
from rafter_kv.server.front_end.monitoring.slow_log import SlowCommand
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient, request
from tests.support.redis_server import running_redis_cluster


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving(FakeFrontEnd(1)) as running:
        yield running


def use(server: FakeServer, **settings: int) -> None:
    watch = server.front_end.clients.watch
    server.call(lambda: watch.use(WatchSettings(**settings)))


def slow_commands(server: FakeServer) -> list[SlowCommand]:
    """Return the entries of the slow log, the oldest first."""
    watch = server.front_end.clients.watch
    return server.call(lambda: watch.slow_log.last(-1))[::-1]


def test_a_slow_command_is_logged_with_its_client(server: FakeServer) -> None:
    use(server, slow_microseconds=0)
    with RawClient(server.port) as client:
        client.command(b"CLIENT", b"SETNAME", b"me")
        client.command(b"SET", b"key", b"value")
        client.command(b"GET")
        client.command(b"NO-SUCH")
        *_, last = slow_commands(server)
        assert last.arguments == [b"SET", b"key", b"value"]
        host, port = client.socket.getsockname()
        assert last.address == f"{host}:{port}"
        assert last.name == b"me"


def test_quick_commands_are_not_logged(server: FakeServer) -> None:
    use(server, slow_microseconds=10_000_000)
    with RawClient(server.port) as client:
        client.command(b"PING")
    assert slow_commands(server) == []


def test_each_slow_command_of_a_pipeline_is_logged(server: FakeServer) -> None:
    use(server, slow_microseconds=0)
    with RawClient(server.port) as client:
        client.send(b"GET a\r\nSET b 1\r\nGET c\r\nNO-SUCH\r\nGET\r\n")
        for _ in range(5):
            client.reply()
        client.command(b"PING")
    logged = [entry.arguments for entry in slow_commands(server)]
    assert logged == [[b"GET", b"a"], [b"SET", b"b", b"1"], [b"GET", b"c"], [b"PING"]]


def test_a_command_that_waits_for_a_key_is_not_slow(server: FakeServer) -> None:
    use(server, slow_microseconds=0)
    with RawClient(server.port) as client:
        client.command(b"BLPOP", b"list", b"0.01")
        client.command(b"PING")
    blocked, _ = slow_commands(server)
    assert (blocked.arguments[0], blocked.microseconds) == (b"BLPOP", 0)


def test_a_large_command_is_abbreviated_in_the_log(server: FakeServer) -> None:
    use(server, slow_microseconds=0)
    with RawClient(server.port) as client:
        client.command(b"DEL", *[b"%d" % number for number in range(2000)])
        client.command(b"PING")
    first = slow_commands(server)[0].arguments
    assert first[:2] == [b"DEL", b"0"]
    assert first[-1] == b"... (1970 more arguments)"


def test_the_latency_history_tells_fast_commands_from_others(server: FakeServer) -> None:
    use(server, latency_milliseconds=1)
    front_end = server.front_end
    with RawClient(server.port) as client:
        for command in (b"GET", b"STRLEN"), (b"KEYS",):
            server.call(front_end.hold)
            client.send(b"".join(request(name, b"key") for name in command))
            server.loop.call_soon_threadsafe(server.loop.call_later, 0.01, front_end.release)
            for _ in command:
                client.reply()
    listed = server.call(front_end.clients.watch.latencies.listed)
    assert [event for event, *_ in listed] == [b"fast-command", b"command"]


def test_commands_after_a_blocking_one_are_shown_once_and_without_passwords(
    server: FakeServer,
) -> None:
    with RawClient(server.port) as monitor, RawClient(server.port) as client:
        monitor.command(b"MONITOR")
        client.send(b"BLPOP k 0.01\r\nauth secret\r\nconfig set masterauth secret\r\nPING\r\n")
        shown = [monitor.reply().partition(b"] ")[2].strip() for _ in range(3)]
    assert shown == [b'"BLPOP" "k" "0.01"', b'"AUTH" "(redacted)"', b'"PING"']


def test_a_database_number_of_any_length_is_shown(server: FakeServer) -> None:
    with RawClient(server.port) as monitor, RawClient(server.port) as client:
        monitor.command(b"MONITOR")
        assert client.command(b"SELECT", b"1" * 5000).startswith(b"-ERR")
        assert b'"SELECT" "111' in monitor.reply()


WATCHED = (
    b"SET a 1",
    b"AUTH default secret",
    b"HELLO 3 AUTH default secret SETNAME me",
    b"SELECT 0",
    b"CONFIG GET port",
    b"NO-SUCH",
    b"GET",
    b"BLPOP list 0.01",
    b'ECHO "a\\x00\\n\\r\\t\\a\\b\\"b\\\\ \\xff"',
    b"CLIENT ID",
    b"SLOWLOG LEN",
    b"PING",
)
"""Names in capitals, as we show them."""


def monitored(port: int) -> list[bytes]:
    with RawClient(port) as monitor, RawClient(port) as client:
        assert monitor.command(b"MONITOR") == b"+OK\r\n"
        for line in WATCHED:
            client.send(line + b"\r\n")
            client.reply()
        lines = [monitor.line()]
        while b"PING" not in lines[-1]:
            lines.append(monitor.line())
    return [re.sub(rb"^\+[0-9]+\.[0-9]{6} \[0 127.0.0.1:[0-9]+\]", b"", line) for line in lines]


@pytest.mark.slow
def test_monitors_see_what_those_of_redis_see(server: FakeServer, tmp_path: Path) -> None:
    with running_redis_cluster(tmp_path) as port:
        ours, theirs = (monitored(each) for each in (server.port, port))
    assert ours == theirs
    assert len(ours) == 8

"""SLOWLOG; its replies beside those of a real redis-server."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from rafter_kv.server.front_end.monitoring.command_watch import WatchSettings
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_cluster


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving(FakeFrontEnd(1)) as running:
        running.front_end.clients.watch.use(WatchSettings(slow_microseconds=0))
        yield running


def test_the_newest_commands_come_first_and_ten_unless_more_are_asked_for(
    server: FakeServer,
) -> None:
    with RawClient(server.port) as client:
        for number in range(12):
            client.command(b"ECHO", b"%d" % number)
        assert client.command(b"SLOWLOG", b"LEN") == b":12\r\n"
        assert client.command(b"SLOWLOG", b"GET").startswith(b"*10\r\n")
        assert client.command(b"SLOWLOG", b"GET", b"2").count(b"SLOWLOG") == 2
        assert client.command(b"SLOWLOG", b"GET", b"-1").count(b"ECHO") == 12
        assert client.command(b"SLOWLOG", b"RESET") == b"+OK\r\n"
        assert client.command(b"SLOWLOG", b"LEN") == b":1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [b"2", b"3"])
def test_replies_are_those_of_redis(server: FakeServer, tmp_path: Path, protocol: bytes) -> None:
    replies = []
    with running_redis_cluster(tmp_path) as port:
        for each in (server.port, port):
            with RawClient(each) as client:
                client.command(b"CONFIG", b"SET", b"slowlog-log-slower-than", b"0")
                client.command(b"HELLO", protocol, b"SETNAME", b"me")
                client.command(b"SLOWLOG", b"RESET")
                client.command(b"MSET", *[b"{a}%d" % number for number in range(40)])
                entries = client.command(b"SLOWLOG", b"GET", b"1")
                # The number, the times and the port.
                found = [re.sub(rb":[0-9]+\r\n", b":n\r\n", entries)]
                found += [
                    client.command(b"SLOWLOG", *words.split())
                    for words in (
                        b"HELP",
                        b"GET x",
                        b"GET -2",
                        b"GET 1 2",
                        b"GET 0",
                        b"LEN x",
                        b"X",
                    )
                ]
                replies.append(found)
    assert replies[0] == replies[1]

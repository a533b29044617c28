from collections.abc import Iterator
from pathlib import Path

import pytest

from rafter_kv.server.front_end.front_end import ClientLimits
from rafter_kv.server.front_end.monitoring.command_watch import WatchSettings
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_cluster


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving(FakeFrontEnd(limits=ClientLimits(connections_max=1234567))) as running:
        yield running


@pytest.fixture
def client(server: FakeServer) -> Iterator[RawClient]:
    with RawClient(server.port) as connected:
        yield connected


def test_config_get_shows_limits_and_what_the_front_end_adds(
    server: FakeServer, client: RawClient
) -> None:
    assert client.command(b"CONFIG", b"GET", b"MAXcl*", b"port", b"port") == (
        b"*4\r\n$10\r\nmaxclients\r\n$7\r\n1234567\r\n"
        + b"$4\r\nport\r\n$%d\r\n%d\r\n" % (len(str(server.port)), server.port)
    )


def test_config_set_and_rewrite_are_refused_with_the_reason(client: RawClient) -> None:
    assert client.command(b"CONFIG", b"SET", b"databases", b"1") == (
        b"-ERR CONFIG SET failed (possibly related to argument 'databases') - "
        b"settings are changed in the configuration file of rafterd\r\n"
    )
    assert client.command(b"CONFIG", b"REWRITE").startswith(b"-ERR ")


def test_monitoring_settings_can_be_changed(server: FakeServer, client: RawClient) -> None:
    settings = b"slowlog-log-slower-than 5 SLOWLOG-MAX-LEN 7 latency-monitor-threshold 9"
    assert client.command(b"CONFIG", b"SET", *settings.split()) == b"+OK\r\n"
    assert server.front_end.clients.watch.settings == WatchSettings(5, 7, 9)
    assert client.command(b"CONFIG", b"GET", b"slowlog-max-len") == (
        b"*2\r\n$15\r\nslowlog-max-len\r\n$1\r\n7\r\n"
    )


@pytest.mark.slow
def test_nothing_is_changed_if_one_value_is_wrong_and_errors_are_those_of_redis(
    server: FakeServer, client: RawClient, tmp_path: Path
) -> None:
    before = server.front_end.clients.watch.settings
    with running_redis_cluster(tmp_path) as port, RawClient(port) as theirs:
        for words in (
            b"slowlog-max-len 1 slowlog-log-slower-than x",
            b"slowlog-max-len 1 slowlog-max-len 2",
            b"slowlog-max-len 1 slowlog-log-slower-than",
        ):
            command = (b"CONFIG", b"SET", *words.split())
            assert client.command(*command) == theirs.command(*command), words
    assert b"must be between -1 and " in client.command(
        b"CONFIG", b"SET", b"slowlog-log-slower-than", b"-2"
    )
    assert server.front_end.clients.watch.settings == before

"""RAFTER.TOP: what it reports, and when it stops sampling."""

import time
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from rafter_kv.client.client import Client
from rafter_kv.client.connection import Endpoint, ServerError
from rafter_kv.server.front_end.monitoring.command_watch import SPANNING_KEYS
from rafter_kv.server.front_end.monitoring.load_profile import VIEWERS_MAX
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving(FakeFrontEnd(1)) as running:
        yield running


def connect(server: FakeServer) -> Any:
    return Client([Endpoint("127.0.0.1", server.port)])


def test_it_reports_the_keys_since_the_last_call(server: FakeServer) -> None:
    with connect(server) as viewer, connect(server) as client:
        client.call("GET", "before")
        assert viewer.call("RAFTER.TOP", 60)[b"shards"] == 0
        lines = ["GET a", "SELECT 2", "MULTI", "MSET a 1 b 2", "EXEC", "BLPOP list 0.001"]
        lines += ["GET " + "k" * 999, "SADD set" + " member" * 3000]
        lines += ["SELECT", "SELECT x", "GET", "NOSUCH a", "ZUNION x y", "XREAD a b c"]
        client.call_many([line.split() for line in lines])
        rows = viewer.call("RAFTER.TOP", 60)[b"keys"]
        assert {(row[b"database"], row[b"key"], row[b"calls"]) for row in rows} == {
            (0, b"a", 1),
            *[(2, key, 1) for key in (b"a", b"b", b"list", b"set", b"k" * 256 + b"...")],
        }
        assert viewer.call("RAFTER.TOP", 0)[b"keys"] == []
        assert viewer.call("RAFTER.TOP", 0)[b"shards"] == 0


def test_viewers_are_limited_and_cost_nothing_once_they_stop_asking(server: FakeServer) -> None:
    watch = server.front_end.clients.watch
    threshold = watch.statistics.watched_microseconds
    with ExitStack() as stack:
        last, *others = (stack.enter_context(connect(server)) for _ in range(VIEWERS_MAX + 1))
        for viewer in others:
            viewer.call("RAFTER.TOP", 60)
        with pytest.raises(ServerError, match="other clients are running"):
            last.call("RAFTER.TOP", 60)
        server.call(lambda: watch.expire_profiles(time.monotonic() + 61))
        assert watch.statistics.watched_microseconds == threshold
        last.call("RAFTER.TOP", 60)


@pytest.mark.parametrize("seconds", ["-1", "601", "1.5", ""])
def test_a_wrong_duration_is_refused(server: FakeServer, seconds: str) -> None:
    with connect(server) as viewer, pytest.raises(ServerError, match="from 0 to 600"):
        viewer.call("RAFTER.TOP", seconds)


def test_spanning_keys_are_shown_only_to_those_who_may_read_the_slow_log(
    server: FakeServer,
) -> None:
    server.front_end.clients.watch.answers[SPANNING_KEYS] = lambda _: [b"wait"]
    with connect(server) as viewer:
        assert viewer.call("RAFTER.TOP", "spanning") == [b"wait"]
        viewer.call("ACL", "SETUSER", "app", "on", ">secret", "+@all", "-slowlog")
        viewer.call("AUTH", "app", "secret")
        with pytest.raises(ServerError, match="NOPERM"):
            viewer.call("RAFTER.TOP", "SPANNING")

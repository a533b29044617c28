"""LATENCY; its errors and its help beside those of a real redis-server."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient
from tests.support.redis_server import running_redis_cluster


@pytest.fixture
def server() -> Iterator[FakeServer]:
    with serving(FakeFrontEnd(1)) as running:
        yield running


@pytest.fixture
def client(server: FakeServer) -> Iterator[RawClient]:
    with RawClient(server.port) as connected:
        yield connected


def text(client: RawClient, *words: bytes) -> str:
    return client.command(b"LATENCY", *words).partition(b"\r\n")[2].decode()


def test_events_are_reported_and_reset(server: FakeServer, client: RawClient) -> None:
    latencies = server.front_end.clients.watch.latencies
    assert "is off" in text(client, b"DOCTOR")
    client.command(b"CONFIG", b"SET", b"latency-monitor-threshold", b"5000")
    assert text(client, b"DOCTOR") == "No command took 5000 ms or more.\n\r\n"
    latencies.add(b"command", 70)
    latencies.add(b"fast-command", 50)
    latest = client.command(b"LATENCY", b"LATEST")
    assert re.sub(rb":1[0-9]{9}", b":s", latest) == (
        b"*2\r\n*4\r\n$7\r\ncommand\r\n:s\r\n:70\r\n:70\r\n"
        b"*4\r\n$12\r\nfast-command\r\n:s\r\n:50\r\n:50\r\n"
    )
    assert client.command(b"LATENCY", b"HISTORY", b"command").endswith(b"\r\n:70\r\n")
    assert "command - high 70 ms, low 70 ms (all time high 70 ms)" in text(
        client, b"GRAPH", b"command"
    )
    assert "1. command: 1 samples, 70 ms on average" in text(client, b"DOCTOR")
    assert client.command(b"LATENCY", b"RESET", b"command", b"other") == b":1\r\n"
    assert client.command(b"LATENCY", b"RESET") == b":1\r\n"
    assert client.command(b"LATENCY", b"LATEST") == b"*0\r\n"


def test_the_histogram_counts_calls_up_to_each_power_of_two(
    server: FakeServer, client: RawClient
) -> None:
    client.command(b"HELLO", b"3")
    for _ in range(3):
        client.command(b"GET", b"key")
    client.command(b"CLIENT", b"ID")
    found = client.command(b"LATENCY", b"HISTOGRAM", b"get", b"client", b"no-such")
    begin = b"%2\r\n$3\r\nget\r\n%2\r\n$5\r\ncalls\r\n:3\r\n$14\r\nhistogram_usec\r\n%"
    assert found.startswith(begin)
    of_get, _, of_client = found.partition(b"$9\r\nclient|id\r\n")
    assert of_get.endswith(b":3\r\n")
    assert of_client.endswith(b":1\r\n")
    limits = [int(number) for number in re.findall(rb":([0-9]+)\r\n:", of_get[len(begin) :])]
    assert all(limit.bit_count() == 1 for limit in limits)
    assert b"hello" in client.command(b"LATENCY", b"HISTOGRAM")


@pytest.mark.slow
def test_errors_and_help_are_those_of_redis(client: RawClient, tmp_path: Path) -> None:
    with running_redis_cluster(tmp_path) as port, RawClient(port) as theirs:
        for words in (
            b"HELP", b"LATEST", b"HISTORY command", b"GRAPH command", b"RESET", b"RESET a",
            b"HISTORY", b"X", b"HISTOGRAM no-such",
        ):  # fmt: skip
            command = (b"LATENCY", *words.split())
            assert client.command(*command) == theirs.command(*command), words

"""Under each load that creates garbage, memory levels off at the highest rate that a node accepts.

A load is a fixed amount of work, so the speed of the machine does not matter. The next rounds are
sent before a round is answered: the node never gets a pause in which it could catch up.
"""

import contextlib
import re
import socket
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from statistics import median

import pytest

from tests.cluster.kit import Node, running_cluster
from tests.cluster.resident import MIB, resident_bytes
from tests.cluster.workload import connect
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

ROUNDS = 160
ROUNDS_AHEAD = 4
ITEMS = 500
VALUE = b"v" * 2000
"""Most loads leave about ITEMS such values behind in each round."""
END = b"end of the round"

Load = Callable[[Node], Iterator[bytes]]
"""Yields the requests of each round."""


def names(number: int, count: int = ITEMS) -> list[bytes]:
    return [b"%d:%d" % (number, at) for at in range(count)]


def expiring_keys(_node: Node, value: bytes = b"v" * 100) -> Iterator[bytes]:
    for number in range(ROUNDS):
        yield b"".join(request(b"SET", key, value, b"PX", b"1") for key in names(number))


def expiring_large_keys(node: Node) -> Iterator[bytes]:
    return expiring_keys(node, VALUE)


def expiring_fields(_node: Node) -> Iterator[bytes]:
    for number in range(ROUNDS):
        yield b"".join(
            request(b"HSET", b"hash%d" % (at % 4), b"stays", b"", name, b"v" * 300)
            + request(b"HPEXPIRE", b"hash%d" % (at % 4), b"1", b"FIELDS", b"1", name)
            for at, name in enumerate(names(number))
        )


def tracking(_node: Node) -> Iterator[bytes]:
    yield request(b"HELLO", b"3") + request(b"CLIENT", b"TRACKING", b"ON")
    for number in range(ROUNDS):
        yield b"".join(request(b"GET", key + VALUE) for key in names(number))


def slow_readers(node: Node) -> Iterator[bytes]:
    """A reader comes once another is disconnected: each may hold 1 MiB until it has stalled."""
    with contextlib.ExitStack() as stack, connect(node.client_port) as client:
        client.config_set("maxmemory-clients", "4mb")
        client.rpush("list", *[b"v" * 1000] * 500)
        for _ in range(ROUNDS):
            wait_for(lambda: len(client.client_list()) < 24, "a slow reader is disconnected", 120)
            reader = stack.enter_context(RawClient(node.client_port))
            reader.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            reader.send(request(b"LRANGE", b"list", b"0", b"-1") * 40)
            yield request(b"LLEN", b"list")


def feeds(_node: Node) -> Iterator[bytes]:
    """The stream must reach its limit well within the first half of the rounds."""
    yield request(b"RAFTER.FEED", b"CREATE", b"changes", b"VALUES")
    for number in range(ROUNDS):
        values = [b"".join(names(number * ITEMS + at, 400)) for at in range(ITEMS)]
        yield b"".join(request(b"SET", b"key", value) for value in values)


def scripts(_node: Node) -> Iterator[bytes]:
    body = b"local t = {} for i = 1, 10 do t[i] = ARGV[1] .. i end redis.call('SET', KEYS[1], t[1])"
    for number in range(ROUNDS):
        sources = [b"%b -- %b%b" % (body, name, VALUE * 10) for name in names(number, ITEMS // 10)]
        yield b"".join(request(b"EVAL", source, b"1", b"key", VALUE) for source in sources)


def passing_connections(node: Node) -> Iterator[bytes]:
    for number in range(ROUNDS):
        for at, name in enumerate(names(number, ITEMS // 20)):
            word = name + VALUE * 20
            left_behind = (
                request(b"SUBSCRIBE", word),
                request(b"WATCH", word),
                request(b"MULTI") + request(b"SET", name, word),
                request(b"BLPOP", word, b"0"),
                request(b"CLIENT", b"TRACKING", b"ON") + request(b"GET", word),
                request(b"SET", name, word)[:-10],
            )
            with RawClient(node.client_port, 120) as client:
                client.send(request(b"PING") + left_behind[at % len(left_behind)])
                client.reply()
        yield b""


@dataclass
class Sizes:
    """The size of the processes and of the stored data after each round."""

    resident: list[int] = field(default_factory=list)
    stored: list[int] = field(default_factory=list)
    sent_bytes: int = 0


def growth(sizes: list[int]) -> float:
    """Return by how much the last quarter exceeds the first half: 3/8 of a steady increase."""
    return median(sizes[-ROUNDS // 4 :]) - max(sizes[: ROUNDS // 2])


def sizes_under(load: Load, node: Node) -> Sizes:
    sizes = Sizes()
    with RawClient(node.client_port, 120) as client:
        unread = b""

        def end_round() -> None:
            nonlocal unread
            while END not in unread:
                chunk = client.socket.recv(MIB)
                assert chunk, "the connection is closed"
                unread += chunk
            replies, _, unread = unread.partition(END)
            assert b"\r\n-" not in replies, replies.partition(b"\r\n-")[2][:200]
            sizes.resident.append(resident_bytes(node))
            sizes.stored.append(max(map(int, re.findall(rb"\ndata_bytes\r\n:([0-9]+)", replies))))

        for number, requests in enumerate(load(node)):
            client.send(requests + request(b"RAFTER.STATUS") + request(b"ECHO", END))
            sizes.sent_bytes += len(requests)
            if number >= ROUNDS_AHEAD:
                end_round()
    return sizes


LONG_LOADS = (
    expiring_large_keys, expiring_fields, tracking, slow_readers, feeds, scripts,
    passing_connections,
)  # fmt: skip


@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "load", [expiring_keys, *[pytest.param(load, marks=pytest.mark.long) for load in LONG_LOADS]]
)
def test_memory_levels_off_and_nothing_is_refused(tmp_path, load: Load) -> None:
    extra = {"node": 'maxmemory = "64mb"', "client": "request_timeout_seconds = 60"}
    with running_cluster(tmp_path, 1, groups=1, extra=extra) as cluster:
        sizes = sizes_under(load, cluster[1])
    assert growth(sizes.stored) < sizes.sent_bytes // 12 + MIB // 4, sizes.stored[::8]
    assert growth(sizes.resident) < 16 * MIB, [size // MIB for size in sizes.resident[::8]]

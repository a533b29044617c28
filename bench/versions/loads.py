"""Loads that make a server form the same batches in every run."""

from __future__ import annotations

import random
import socket
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from typing import NamedTuple

from tests.cluster.kit import HOST, Cluster, Node
from tests.programs.environment import MODULES, ask, node_with, running
from tests.support.raw_client import RawClient, request

KEYS = 90_000
VALUE = b"x" * 64
JOBS = 100
WORKERS = 8
SECONDS = 60


class Turn(NamedTuple):
    """A short run: its untimed preparation, and the timed part, which returns its operations."""

    prepare: Callable[[], object]
    run: Callable[[], int]


Load = Callable[[Cluster], AbstractContextManager[Turn]]


def fill(node: Node) -> None:
    """Create the keys that the loads use."""
    with RawClient(node.client_port, SECONDS) as client:
        for first in range(0, KEYS, 1000):
            words = [word for at in range(first, first + 1000) for word in (_key(at), VALUE)]
            if (reply := client.command(b"MSET", *words)) != b"+OK\r\n":
                raise ValueError(f"MSET returned {reply!r}")


def _key(number: int) -> bytes:
    return b"key:%07d" % number


@contextmanager
def lock_step(
    name: bytes, clients: int, depth: int, rounds: int, cluster: Cluster
) -> Iterator[Turn]:
    """In each round, every client sends `depth` GETs or SETs; then all wait for their replies.

    The keys are random, and the same for every version. Raises ValueError for a wrong reply.
    """
    rest, reply = ((VALUE,), b"+OK\r\n") if name == b"SET" else ((), b"$64\r\n%b\r\n" % VALUE)
    expected, keys = reply * depth, random.Random(1)
    requests: list[list[bytes]] = []

    def pipeline() -> bytes:
        return b"".join(request(name, _key(keys.randrange(KEYS)), *rest) for _ in range(depth))

    def prepare() -> None:
        requests[:] = [[pipeline() for _ in range(clients)] for _ in range(rounds)]

    def run() -> int:
        for pipelines in requests:
            for connection, data in zip(connections, pipelines, strict=True):
                connection.sendall(data)
            for connection in connections:
                _expect(connection, expected)
        return clients * depth * rounds

    with ExitStack() as stack:
        connections = [_connect(stack, cluster[1]) for _ in range(clients)]
        yield Turn(prepare, run)


@contextmanager
def publishing(clients: int, depth: int, rounds: int, cluster: Cluster) -> Iterator[Turn]:
    """As `lock_step`, with PUBLISH to a channel that has one subscriber on each node."""
    pipeline = request(b"PUBLISH", b"news", VALUE) * depth
    messages = request(b"message", b"news", VALUE) * depth * clients

    def run() -> int:
        for _ in range(rounds):
            for connection in publishers:
                connection.sendall(pipeline)
            for connection in publishers:
                _expect(connection, b":%d\r\n" % len(subscribers) * depth)
            for connection in subscribers:
                _expect(connection, messages)
        return clients * depth * rounds

    with ExitStack() as stack:
        publishers = [_connect(stack, cluster[1]) for _ in range(clients)]
        subscribers = [_connect(stack, node) for node in cluster]
        for connection in subscribers:
            connection.sendall(request(b"SUBSCRIBE", b"news"))
            _expect(connection, b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n")
        yield Turn(lambda: None, run)


def _connect(stack: ExitStack, node: Node) -> socket.socket:
    return stack.enter_context(socket.create_connection((HOST, node.client_port), SECONDS))


def _expect(connection: socket.socket, expected: bytes) -> None:
    received = b""
    while received != expected:
        chunk = connection.recv(len(expected) - len(received))
        received += chunk
        if not chunk or not expected.startswith(received):
            raise ValueError(f"expected {expected[:20]!r}, but received {received[-200:]!r}")


@contextmanager
def bullmq(cluster: Cluster) -> Iterator[Turn]:
    """BullMQ's workers empty a queue that was filled while it was paused."""
    node = cluster[1]
    log = node.directory / "bullmq.log"
    with running(
        log, node_with("bullmq"), "bullmq_load.js", "turns", WORKERS, JOBS,
        url=f"redis://{node.endpoint}", NODE_PATH=str(MODULES),
    ) as process:  # fmt: skip
        yield Turn(lambda: ask(process, log, 1), lambda: int(ask(process, log, 1)[0]))


LOADS: dict[str, Load] = {
    "set-1": partial(lock_step, b"SET", 1, 1, 50),
    "get-1": partial(lock_step, b"GET", 1, 1, 100),
    "set-64": partial(lock_step, b"SET", 64, 1, 15),
    "get-64": partial(lock_step, b"GET", 64, 1, 15),
    "set-50x16": partial(lock_step, b"SET", 50, 16, 4),
    "get-50x16": partial(lock_step, b"GET", 50, 16, 6),
    "publish-1": partial(publishing, 1, 1, 50),
    "publish-50x16": partial(publishing, 50, 16, 2),
    "bullmq": bullmq,
}
"""By command and number of clients; `x16` means pipelines of 16 commands."""

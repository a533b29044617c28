"""Clients that count while nodes come, go and die, and know what each counter has to be."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from itertools import count

import redis

from tests.cluster.kit import Node
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

CLIENTS = 4
ANSWER_SECONDS = 20.0
REST_SECONDS = 0.005
RETRY_SECONDS = 0.1

Increment = Callable[[redis.Redis, str], object]
"""Adds one to a key, and returns the new value."""


class Counting:
    """Each client increments a key of its own. After an error it takes a new key, at another node.

    So each reply has to be exactly the next number, and only the last INCR of a key is in doubt.
    """

    def __init__(
        self,
        nodes: Callable[[], Sequence[Node]],
        increments: Sequence[Increment] = (redis.Redis.incr,) * CLIENTS,
        prefix: str = "count",
        enough: int = 10,
    ) -> None:
        """`nodes` returns those that may be asked at present. Each increment gets a client."""
        self._increments = increments
        self._prefix = prefix
        self._enough = enough
        self.increment_by_key: dict[str, Increment] = {}
        self.errors: list[str] = []
        self._nodes = nodes
        self._counts: dict[str, int] = {}
        self._lately = [0] * len(self._increments)
        self._doubts: set[str] = set()
        self._wrong: list[str] = []
        self._is_over = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        threads = [
            threading.Thread(target=self._work, args=(each,))
            for each in range(len(self._increments))
        ]
        self._is_over.clear()
        for thread in threads:
            thread.start()
        try:
            self.wait_for_more()
            yield
            self.wait_for_more()
        finally:
            self._is_over.set()
            for thread in threads:
                thread.join()

    def wait_for_more(self) -> None:
        """Wait until each client has more than `enough` further increments acknowledged."""
        self._lately = [0] * len(self._increments)
        wait_for(lambda: min(self._lately) > self._enough, "all clients count")

    def _work(self, number: int) -> None:
        for turn in count(number):
            nodes = self._nodes()
            key = f"{self._prefix} {number} {len(self._counts)}"
            self._counts[key] = 0
            self.increment_by_key[key] = self._increments[number]
            try:
                self._count(number, nodes[turn % len(nodes)], key)
            except redis.RedisError as error:
                self.errors.append(f"{type(error).__name__}: {error}")
                if "nothing was executed" not in str(error):
                    self._doubts.add(key)
            if self._is_over.wait(RETRY_SECONDS):
                return

    def _count(self, number: int, node: Node, key: str) -> None:
        with closing(connect(node.client_port, seconds=ANSWER_SECONDS)) as client:
            while not self._is_over.wait(REST_SECONDS):
                value = self._increments[number](client, key)
                self._counts[key] += 1
                self._lately[number] += 1
                if value != self._counts[key]:
                    self._wrong.append(f"{key}: {value} instead of {self._counts[key]}")

    def miscounts(self, node: Node) -> list[str]:
        """Return the wrong replies, and the counters that a node has wrong. When all have ended."""
        with closing(connect(node.client_port, seconds=ANSWER_SECONDS)) as client:
            values = client.mget(self._counts)
        found = {key: int(value or 0) for key, value in zip(self._counts, values, strict=True)}
        return self._wrong + [
            f"{key} is {found[key]}, and {acknowledged} were acknowledged"
            for key, acknowledged in self._counts.items()
            if not acknowledged <= found[key] <= acknowledged + (key in self._doubts)
        ]

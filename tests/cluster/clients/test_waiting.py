"""Queues between real programs, while nodes and clients go away."""

import threading
from collections import Counter
from pathlib import Path
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from tests.cluster.kit import Node, running_cluster
from tests.support.raw_client import RawClient, request
from tests.support.scale import scaled
from tests.support.waiting import wait_for

ELEMENTS = scaled(150, 600)
QUEUES = [b"high", b"low"]


def connect(node: Node) -> redis.Redis:
    """Return a client without retries."""
    return redis.Redis(port=node.client_port, socket_timeout=60, retry=Retry(NoBackoff(), 0))


class Worker(threading.Thread):
    """Takes elements until it gets an empty one."""

    def __init__(self, node: Node) -> None:
        super().__init__()
        self.client = connect(node)
        self.taken: list[bytes] = []
        self.start()

    def run(self) -> None:
        while True:
            found = self.client.blpop(QUEUES, timeout=0)
            assert found is not None
            element = found[1]
            assert isinstance(element, bytes)
            if not element:
                return
            self.taken.append(element)


def test_each_element_is_given_once_while_a_leader_is_killed(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, groups=4) as cluster:
        one, other, victim = cluster[1], cluster[2], cluster[3]
        workers = [Worker(node) for node in (one, other) for _ in range(4)]
        with connect(one) as producer:
            for number in range(ELEMENTS):
                producer.rpush(QUEUES[number % 2], b"%d" % number)
                if number == ELEMENTS // 3:
                    victim.kill()
                if number % 10 == 0:
                    # A client that goes away while it waits for a queue that is empty, or not.
                    with RawClient(other.client_port) as leaving:
                        leaving.send(request(b"BLPOP", b"none", *QUEUES, b"0"))

            def is_done() -> bool:
                return sum(len(worker.taken) for worker in workers) >= ELEMENTS

            wait_for(is_done, "everything is taken")
            for _ in workers:
                producer.rpush(QUEUES[0], b"")
            for worker in workers:
                worker.join(30)
        taken = Counter(element for worker in workers for element in worker.taken)
        assert taken == Counter(b"%d" % number for number in range(ELEMENTS))


class Reader(threading.Thread):
    """Reads entries as a consumer of the group `g` until it gets the last one."""

    def __init__(self, node: Node, name: str) -> None:
        super().__init__()
        self._client = connect(node)
        self._name = name
        self.read: list[bytes] = []
        self.start()

    def run(self) -> None:
        while True:
            found: Any = self._client.xreadgroup("g", self._name, {"s": ">"}, count=7, block=0)
            entries = found[0][1]
            self.read += [fields[b"n"] for _, fields in entries]
            self._client.xack("s", "g", *[entry_id for entry_id, _ in entries])
            if self.read[-1] == b"last":
                return


def test_each_entry_is_read_by_one_consumer_while_a_leader_is_killed(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, groups=4) as cluster, connect(cluster[1]) as producer:
        producer.xgroup_create("s", "g", id="0", mkstream=True)
        readers = [Reader(cluster[1 + number % 2], f"c{number}") for number in range(4)]
        for number in range(ELEMENTS):
            producer.xadd("s", {"n": number})
            if number == ELEMENTS // 3:
                cluster[3].kill()
        while any(reader.is_alive() for reader in readers):
            producer.xadd("s", {"n": "last"})
            readers[0].join(0.1)
        read = Counter(text for reader in readers for text in reader.read if text != b"last")
        assert read == Counter(b"%d" % number for number in range(ELEMENTS))
        assert producer.xpending("s", "g")["pending"] == 0

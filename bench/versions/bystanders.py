"""The errors and latency of an ordinary client while something else troubles the cluster."""

from __future__ import annotations

import statistics
import tempfile
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from bench.compare.rafter_members import ONE_LEADER
from bench.figures import Figure
from rafter_kv.client import Client, Endpoint
from rafter_kv.client.cluster_status import record_of
from tests.cluster.kit import HOST, Cluster, Node
from tests.faults.cluster import PROXY_HOST, proxy_before
from tests.faults.proxy import Faults
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

SECONDS = 8
TIMEOUT_SECONDS = 120
PAUSE_SECONDS = 0.05
DELAY_SECONDS = 0.4
REPAIR_SECONDS = 40
CACHE_MIB = 12
_PATIENT = {"raft": "election_timeout_ticks = 30"}
_PUBLISHING = b"redis.call('INCR', KEYS[1]) redis.call('PUBLISH', 'events', 'done')"
_ADDING = b"for at = 1, 4 do redis.call('HSET', KEYS[1], at, at) end"

Trouble = Callable[[Path], AbstractContextManager[Node]]
"""Runs the version in a directory, and yields the bystander's node once the trouble has begun."""


def observe(name: str, node: Node, seconds: float = SECONDS) -> list[Figure]:
    """Read keys of all groups, one at a time. Return the share of errors and the mean latency."""
    until, errors, times = time.monotonic() + seconds, 0, list[float]()
    with _connect(node) as client:
        while (began := time.monotonic()) < until:
            errors += client.command(b"GET", b"other:%d" % len(times)).startswith(b"-")
            times.append(time.monotonic() - began)
            time.sleep(PAUSE_SECONDS)
    return [
        Figure(f"{name}, errors", 100 * errors / len(times), "%", "0"),
        Figure(f"{name}, latency", 1000 * statistics.mean(times), "ms", ""),
    ]


@contextmanager
def distant_node(packages: Path) -> Iterator[Node]:
    """Have scripts at the leader publish to a subscriber at a distant follower."""
    with ExitStack() as stack:
        cluster = stack.enter_context(
            _configured(3, shards=2, groups=1, extra_of_node=ONE_LEADER, peer_host=PROXY_HOST)
        )
        proxies = [
            stack.enter_context(proxy_before(node.peer_port + shard))
            for node in cluster
            for shard in range(2)
        ]
        cluster.start(packages, seconds=TIMEOUT_SECONDS)
        subscriber = stack.enter_context(RawClient(cluster[3].client_port, TIMEOUT_SECONDS))
        subscriber.command(b"SUBSCRIBE", b"events")
        for proxy in proxies[-2:]:
            proxy.set(Faults(delay_seconds=DELAY_SECONDS))
        with _producing(cluster[1], _PUBLISHING, clients=12, depth=1):
            yield cluster[1]


@contextmanager
def full_cache(packages: Path) -> Iterator[Node]:
    """Fill a cache on five nodes, kill one, give it time for the repair, and kill another."""
    extra = {**_PATIENT, "node": f'maxmemory = "{CACHE_MIB}mb"', "cluster": "away_seconds = 5"}
    with _configured(5, groups=5, extra=extra) as cluster:
        cluster.start(packages, seconds=TIMEOUT_SECONDS)
        with RawClient(cluster[1].client_port, TIMEOUT_SECONDS) as client:
            client.command(b"CONFIG", b"SET", b"maxmemory-policy", b"allkeys-lru")
            for at in range(2 * CACHE_MIB * 16):
                client.command(b"SET", b"page:%d" % at, bytes(1 << 16))
        wait_for(lambda: any(each.metric("rafter_evicted_keys_total") for each in cluster))
        cluster[5].kill()
        with suppress(AssertionError):  # the bystander shows the consequences
            wait_for(lambda: not _is_voter(5, cluster[1]), "the repair", REPAIR_SECONDS)
        cluster[4].kill()
        time.sleep(SECONDS)  # for elections
        yield cluster[1]


@contextmanager
def bulk_load(packages: Path) -> Iterator[Node]:
    """Send long pipelines of scripts, as BullMQ's addBulk does."""
    with _configured(1, groups=1) as cluster:
        cluster.start(packages, seconds=TIMEOUT_SECONDS)
        with _producing(cluster[1], _ADDING, clients=3, depth=16_000):
            yield cluster[1]


def _connect(node: Node) -> RawClient:
    """Connect to shard 0, so that all clients share one router."""
    return RawClient(node.client_port + 1, TIMEOUT_SECONDS)


def _is_voter(number: int, asked: Node) -> bool:
    time.sleep(1)  # a status is work for all nodes
    with Client([Endpoint(HOST, asked.client_port)], timeout_seconds=TIMEOUT_SECONDS) as client:
        status: Any = record_of(client.call("RAFTER.STATUS", read_only=True))
    groups: list[Any] = [*map(record_of, status["groups"])]
    return any(number in group["voters"] for group in groups)


@contextmanager
def _configured(nodes: int, extra: Mapping[str, str] = {}, **options: object) -> Iterator[Cluster]:
    extra = {"storage": "segment_bytes = 8388608", **extra}
    with tempfile.TemporaryDirectory(prefix="rafter-bench-") as directory:
        cluster = Cluster(Path(directory), nodes, extra=extra, **options)  # type: ignore[arg-type]  # passed through
        try:
            yield cluster
        finally:
            cluster.stop()


@contextmanager
def _producing(node: Node, script: bytes, clients: int, depth: int) -> Iterator[None]:
    """Have clients repeat a pipeline of scripts. The node is killed to end their last one."""
    stopping = threading.Event()

    def produce() -> None:
        try:
            with _connect(node) as client:
                while not stopping.wait(PAUSE_SECONDS):
                    client.send(pipeline)
                    for _ in range(depth):
                        client.reply()
        except (OSError, EOFError):
            if not stopping.is_set():
                raise

    with _connect(node) as loader:
        command = b"EVALSHA", loader.command(b"SCRIPT", b"LOAD", script).split()[1], b"1", b"jobs"
        if (reply := loader.command(*command)).startswith(b"-"):
            raise ValueError(f"the script returned {reply!r}")
    pipeline, producers = request(*command) * depth, []
    with ThreadPoolExecutor(clients) as pool:
        try:
            for _ in range(clients):
                producers.append(pool.submit(produce))
                time.sleep(DELAY_SECONDS / clients)  # or they would share their batches
            yield
        finally:
            stopping.set()
            node.kill()
    for producer in producers:
        producer.result()


TROUBLES: dict[str, Trouble] = {
    "distant-node": distant_node,
    "full-cache": full_cache,
    "bulk-load": bulk_load,
}

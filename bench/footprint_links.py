"""Peer connections with subscribers, and the CPU time of SET beside tracking clients.

Clients are spread evenly over all shards. Ticks are long, so that many shards fit a small machine.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from itertools import cycle, islice
from pathlib import Path

import redis

from bench.figures import Figure, show
from bench.idle import usage_of
from tests.cluster.kit import Cluster
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

CLIENTS = 96
KEYS_PER_CLIENT = 100
WRITES = 2000
WAIT_SECONDS_MAX = 200.0
SETTLE_SECONDS = 3.0
_SETTINGS = {
    "raft": "tick_milliseconds = 500",
    "storage": "segment_bytes = 4194304",
    "client": "value_bytes_max = 2097152",
}
_ESTABLISHED = "01"


def main() -> None:
    """Print the figures, which are also part of `python -m bench footprint`."""
    about = __doc__.splitlines()[0]
    parser = argparse.ArgumentParser(prog="python -m bench footprint_links", description=about)
    parser.add_argument("--json", action="store_true")
    as_json = parser.parse_args().json
    show(figures(), as_json=as_json)


def figures() -> list[Figure]:
    """Measure three nodes of 16 shards, and then single nodes of 1 and 32 shards."""
    without, with_subscribers = peer_connections(3, 16)
    ratio = set_cpu_seconds(32) / set_cpu_seconds(1)
    return [
        Figure("peer_connections_3x16", without, "connections", "for comparison"),
        Figure("peer_connections_3x16_subscribers", with_subscribers, "connections", "<= 300"),
        Figure("set_cpu_beside_tracking_32_shards", ratio, "times 1 shard", "<= 1.5"),
    ]


def peer_connections(nodes: int, shards: int) -> tuple[int, int]:
    """Count the connections between nodes: without clients, and after each client has published."""
    with _running(nodes, shards) as cluster, ExitStack() as stack:
        time.sleep(SETTLE_SECONDS)
        without = count_connections(cluster)
        clients = _clients(cluster, shards, stack)
        for client in clients:
            subscriber = stack.enter_context(closing(client.pubsub()))
            subscriber.subscribe("news")
            assert subscriber.get_message(timeout=WAIT_SECONDS_MAX), "no confirmation"
        wait_for(
            lambda: all(client.publish("news", "text") == CLIENTS for client in clients),
            "each message reaches all subscribers",
            WAIT_SECONDS_MAX,
        )
        return without, count_connections(cluster)


def count_connections(cluster: Cluster) -> int:
    """Return how many connections the peer ports have accepted, according to the kernel."""
    ports = {port for node in cluster for port in range(node.peer_port, node.http_port)}
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    # The kernel may repeat rows while other sockets open.
    pairs = {(row[1], row[2]) for row in rows if row[3] == _ESTABLISHED}
    return sum(int(local[-4:], 16) in ports for local, _ in pairs)


def set_cpu_seconds(shards: int) -> float:
    """Return the CPU time of all shards for one unpipelined SET of a key that nobody tracks.

    What the node uses in the same time without writes is subtracted.
    """
    with _running(1, shards) as cluster, ExitStack() as stack:
        for number, client in enumerate(_clients(cluster, shards, stack)):
            client.client_tracking_on()
            client.mget([f"cached:{number}:{key}" for key in range(KEYS_PER_CLIENT)])
        writer = stack.enter_context(closing(connect(cluster[1].client_port)))
        pids = cluster[1].shard_pids()

        def write() -> None:
            for number in range(WRITES):
                writer.set(f"untracked:{number}", "value")

        def used_seconds() -> float:
            return sum(usage_of(pid)[0] for pid in pids)

        write()  # warms up
        before, began_seconds = used_seconds(), time.monotonic()
        write()
        after = used_seconds()
        time.sleep(time.monotonic() - began_seconds)
        return (after - before - (used_seconds() - after)) / WRITES


def _clients(cluster: Cluster, shards: int, stack: ExitStack) -> list[redis.Redis]:
    ports = [node.client_port + 1 + shard for node in cluster for shard in range(shards)]
    return [
        stack.enter_context(closing(connect(port, 3, WAIT_SECONDS_MAX)))
        for port in islice(cycle(ports), CLIENTS)
    ]


@contextmanager
def _running(nodes: int, shards: int) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory(prefix="rafter-bench-") as directory:
        cluster = Cluster(Path(directory), nodes, shards=shards, groups=1, extra=_SETTINGS)
        try:
            for node in cluster:
                node.start()
            for node in cluster:
                node.wait_ready(WAIT_SECONDS_MAX)
                wait_for(node.has_all_commands, "the node has its level", WAIT_SECONDS_MAX)
            yield cluster
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()

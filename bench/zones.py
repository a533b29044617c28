"""The latency of one client when the nodes are in distant zones.

A proxy on loopback delays all traffic between nodes of different zones. Zone `a` leads. The client
is connected, without delay, to the leader or to a node of zone `b`. A figure is a median. The
column "PING" is the round trip through such a proxy, and so shows the delay that was really added.
"""

import argparse
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path

import redis

from bench.compare.load import BUILD
from bench.figures import Figure, show
from bench.pages import grid, machine
from rafter_kv.compilation import describe
from tests.cluster.kit import HOST, Cluster
from tests.faults.cluster import Network, cluster_behind_proxies
from tests.faults.proxy import Faults, Proxy
from tests.support.waiting import wait_for

VALUE = b"x" * 100


def measure(
    directory: Path, layout: str, round_trips_ms: Sequence[float], seconds: float
) -> Iterator[Figure]:
    """Run a node with a replica in the zone of each letter of `layout`, and yield the figures."""
    zones = dict(enumerate(layout, 1))
    with cluster_behind_proxies(
        directory,
        len(zones),
        groups=1,
        replication=len(zones),
        extra_of_node={node: {"node": f'zone = "{zone}"'} for node, zone in zones.items()},
    ) as (cluster, network):
        with redis.Redis(HOST, cluster[1].client_port) as client:
            client.config_set("leader-zones", "a")
        wait_for(lambda: zones.get(cluster.leader_of(1)) == "a", "zone a leads")
        for round_trip_ms in round_trips_ms:
            delay = Faults(delay_seconds=round_trip_ms / 2000)
            _separate(network, zones, delay)
            for name, median_ms in _medians(cluster, layout.index("b") + 1, delay, seconds):
                yield Figure(f"{layout}, {round_trip_ms:g} ms: {name}", median_ms, "ms", "")


def _separate(network: Network, zones: dict[int, str], delay: Faults) -> None:
    for target, (proxy,) in network.to.items():
        for source, zone in zones.items():
            if zone != zones[target]:
                proxy.set(delay, delay, node=source)


def _medians(
    cluster: Cluster, remote: int, delay: Faults, seconds: float
) -> Iterator[tuple[str, float]]:
    with Proxy((HOST, cluster[1].client_port)) as proxy, redis.Redis(*proxy.address) as client:
        proxy.set(delay, delay)
        yield "PING", _median_ms(client.ping, seconds / 4)
    leader = cluster.leader_of(1)
    for place, node in (("at the leader", leader), ("in zone b", remote)):
        with redis.Redis(HOST, cluster[node].client_port) as client:
            yield f"SET {place}", _median_ms(partial(client.set, "key", VALUE), seconds)
            yield f"GET {place}", _median_ms(partial(client.get, "key"), seconds)
    assert cluster.leader_of(1) == leader, "the leader has changed, so the figures are wrong"


def _median_ms(call: Callable[[], object], seconds: float) -> float:
    call()
    times = [time.perf_counter()]
    while len(times) < 4 or times[-1] < times[0] + seconds:
        call()
        times.append(time.perf_counter())
    return 1000 * statistics.median(map(float.__sub__, times[1:], times))


def main() -> None:
    """Measure and print a table, or JSON."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--layouts", nargs="+", choices=["abc", "aabbc"], default=["abc", "aabbc"])
    parser.add_argument("--round-trips", nargs="+", type=float, default=[0, 2, 30], metavar="MS")
    parser.add_argument("--seconds", type=float, default=1.5, help="for each figure")
    parser.add_argument("--directory", type=Path, default=BUILD, help="on the disk to measure")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    print(describe(), file=sys.stderr)
    options.directory.mkdir(parents=True, exist_ok=True)
    figures: list[Figure] = []
    for layout in options.layouts:
        with tempfile.TemporaryDirectory(prefix="rafter-", dir=options.directory) as path:
            figures += measure(Path(path), layout, options.round_trips, options.seconds)
    if options.json:
        show(figures, as_json=True)
    else:
        note = f"Median milliseconds. All nodes share one disk and {machine()}."
        print(grid("nodes, added round trip", figures, note))


if __name__ == "__main__":
    main()

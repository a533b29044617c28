"""The cost of moving a group to another node, and its effect on client latency.

    python -m bench moves --mebibytes 1024

One group with so many data is on three of four nodes. In turn, a node is drained that follows, and
one that leads, so that the fourth gets the replica. Meanwhile a client sends a GET and a SET, one
after the other, to a node that keeps its replica. The longest pause is the longest time without a
reply; for comparison, the same client is watched while nothing moves.

CPU is that of all processes of a node. Between the nodes are links on loopback.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import statistics
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from pathlib import Path

import redis

from bench.children import Child, Stream
from bench.clocks import cpu_time
from bench.figures import Figure, show
from tests.cluster.growing import cli, join, status
from tests.cluster.kit import Cluster, Node, running_cluster
from tests.support.waiting import wait_for

VALUE_BYTES = 4096
KEYS_PER_COMMAND = 256
MOVE_SECONDS_MAX = 600.0
REST_SECONDS = 5.0
WATCHED_KEYS = [f"watched {number}" for number in range(16)]


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m bench moves", description=__doc__)
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--mebibytes", type=int, default=1024)
    parser.add_argument("--turns", type=int, default=3)
    arguments = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as directory,
        running_cluster(Path(directory), 3, groups=1) as cluster,
    ):
        join(cluster, Path(directory))
        fill(cluster[1], arguments.mebibytes)
        found = figures(cluster, arguments.mebibytes / 1024, arguments.turns)
        show([*found], as_json=arguments.json)


def fill(node: Node, mebibytes: int) -> None:
    """Write values of 4 KiB that no compression would make smaller."""
    with (
        redis.Redis(port=node.client_port, socket_timeout=60) as client,
        open("/dev/urandom", "rb") as noise,
    ):
        for first in range(0, mebibytes << 20, KEYS_PER_COMMAND * VALUE_BYTES):
            keys = range(first, first + KEYS_PER_COMMAND * VALUE_BYTES, VALUE_BYTES)
            client.mset({f"key {key}": noise.read(VALUE_BYTES) for key in keys})


def figures(cluster: Cluster, gibibytes: float, turns: int) -> Iterator[Figure]:
    """Let a follower and the leader give up the group in turn; yield the medians."""
    found: defaultdict[str, list[float]] = defaultdict(list)
    for _ in range(turns):
        for role in ("follower", "leader"):
            for name, value in measure(cluster, role).items():
                found[f"{role}_{name}"].append(value)
    for name, values in found.items():
        is_pause = name.endswith("_ms")
        value = statistics.median(values) / (1 if is_pause else gibibytes)
        yield Figure(name, value, "ms" if is_pause else "s/GiB", "for comparison")


def measure(cluster: Cluster, role: str, rest_seconds: float = REST_SECONDS) -> dict[str, float]:
    """Drain a node with this role in the group; return seconds and milliseconds by name."""
    members = members_of(cluster)
    leader = cluster.leader_of(1)
    source = leader if role == "leader" else next(node for node in members if node != leader)
    target = next(node for node in cluster.nodes if node not in members)
    stays = next(node for node in members if node not in (source, leader))
    before = cpu_of(cluster)
    with watched(cluster[stays]) as pauses_ms:
        begin = time.monotonic()
        cli(cluster, "node", "drain", str(source), "--no-wait", node=stays)
        wait_for(lambda: is_moved(cluster[stays], target), "the group moves", MOVE_SECONDS_MAX)
        seconds = time.monotonic() - begin
    get_ms, set_ms = pauses_ms
    spent = {node: after - before[node] for node, after in cpu_of(cluster).items()}
    cli(cluster, "node", "drain", str(source), "--undo", node=stays)
    time.sleep(rest_seconds)
    with watched(cluster[stays]) as pauses_ms:
        time.sleep(min(seconds, 2 * rest_seconds))
    still_get_ms, still_set_ms = pauses_ms
    return {
        "wall": seconds,
        "source_cpu": spent[source],
        "target_cpu": spent[target],
        "leader_cpu": spent[leader],
        "get_pause_ms": get_ms,
        "set_pause_ms": set_ms,
        "still_get_pause_ms": still_get_ms,
        "still_set_pause_ms": still_set_ms,
    }


def members_of(cluster: Cluster) -> Sequence[int]:
    """Return the nodes of the group."""
    members: list[int] = status(cluster)["groups"][0]["members"]
    return members


def is_moved(node: Node, target: int) -> bool:
    """Whether the group has its replica on a node, and nothing of it moves any more."""
    with redis.Redis(port=node.client_port, socket_timeout=60, protocol=3) as client:
        (group,) = client.execute_command("RAFTER.STATUS")[b"groups"]
    return target in group[b"members"] and not group[b"moving"]


def cpu_of(cluster: Cluster) -> dict[int, float]:
    """Return the seconds of processor time that each node has taken."""
    return {node.node: cpu_time(node.shard_pids()) for node in cluster}


@contextlib.contextmanager
def watched(node: Node) -> Iterator[list[float]]:
    """Run a client in a with statement; afterwards the list has its longest GET and SET in ms."""
    pauses_ms: list[float] = []
    with Child(lambda stream: watch(stream, node.client_port)) as client:
        client.stream.receive()
        yield pauses_ms
        client.stream.send("stop")
        pauses_ms += client.stream.receive()


def watch(stream: Stream, port: int) -> None:
    """Send a GET and a SET in turn, until told to stop; report the longest times in ms."""
    longest = [0.0, 0.0]
    with redis.Redis(port=port, socket_timeout=60) as client:
        client.set(WATCHED_KEYS[0], "value")
        stream.send("ready")
        stream.socket.setblocking(False)
        for key in itertools.cycle(WATCHED_KEYS):
            for place, command in enumerate((("GET", key), ("SET", key, "value"))):
                begin = time.monotonic()
                client.execute_command(*command)
                longest[place] = max(longest[place], time.monotonic() - begin)
            try:
                stream.socket.recv(1)
                break
            except BlockingIOError:
                time.sleep(0.001)
    stream.socket.setblocking(True)
    stream.send([1e3 * seconds for seconds in longest])


if __name__ == "__main__":
    main()

"""Runs one layout under a closed-loop load from redis-benchmark, and measures its rate."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import redis

from rafterd.offline_tools.certificates import make_authority, open_authority
from tests.cluster.kit import HOST, Cluster, Node
from tests.cluster.modes import CLUSTER_MODE_LINE
from tests.support.waiting import wait_for

KEY, KEYS, VALUE = "key:__rand_int__", 20_000, "v" * 100
LIMITER = """local count = redis.call('INCR', KEYS[1])
if count == 1 then redis.call('EXPIRE', KEYS[1], 60) end
return count"""
SPLIT_SECONDS = 3
QUIET_SECONDS = 3 * SPLIT_SECONDS
"""A layout has settled when no slots have moved for this long."""
WARM_SECONDS = 2
CONNECT_SECONDS_MAX = 120
TLS_CONNECTIONS_MAX = 256
"""redis-benchmark completes its handshakes one by one, and hangs if the server closes a connection.
With a slow key exchange on emulated cores, more connections can miss the handshake timeout."""
TICKS = os.sysconf("SC_CLK_TCK")


class Load(NamedTuple):
    """What all connections send, `depth` commands at a time."""

    command: Sequence[str]
    connections: int = 512
    depth: int = 1


LOADS = {
    "GET": Load(["GET", KEY]),
    "SET": Load(["SET", KEY, VALUE]),
    "script": Load(["EVAL", LIMITER, "1", f"limit:{KEY}"]),
    "GETx16": Load(["GET", KEY], 128, 16),
    "SETx16": Load(["SET", KEY, VALUE], 128, 16),
}


class Layout(NamedTuple):
    """Unless they are spread, clients use the node that leads the first group."""

    nodes: int
    shards: int
    is_spread: bool = False


LAYOUTS = {
    **{str(shards): Layout(1, shards) for shards in (1, 2, 4, 8)},
    "3x4": Layout(3, 4),
    "3x4 spread": Layout(3, 4, is_spread=True),
}
CLIENTS = ("plain", "TLS", "cluster")


class Result(NamedTuple):
    """Commands per second, the groups that served them, and what the real cores did meanwhile."""

    rate: float
    groups: int
    real_cores: float
    """The cores that the shards used."""
    other_cores: float = 0.0
    """The cores that neither they nor the load used, nor were idle."""


def emulation(directory: Path, slowdown: int) -> dict[str, str]:
    """Build the emulation, and return the environment that turns it on."""
    if slowdown == 1:
        return {}
    source, library = Path(__file__).with_name("emulated_core.c"), directory / "emulated_core.so"
    subprocess.run(["cc", "-O2", "-fPIC", "-shared", source, "-ldl", "-o", library], check=True)
    return {"LD_PRELOAD": str(library), "CORE_SLOWDOWN": str(slowdown)}


class Servers:
    """A running layout. Cluster clients get a group per shard, and others automatic sharding."""

    def __init__(self, cluster: Cluster, layout: Layout, clients: str, admin: redis.Redis) -> None:
        self.cluster = cluster
        self._layout = layout
        self._clients = clients
        self._admin: Any = admin
        self._first = cluster[wait_for(lambda: cluster.leader_of(1), "the first group leads")]
        for first in range(0, KEYS, 1000):
            admin.mset({f"key:{number:012}": VALUE for number in range(first, first + 1000)})

    def measure(self, load: Load, seconds: float, settle_seconds: float) -> Result:
        """Wait for the layout to settle, and measure. Raises RuntimeError if a command fails."""
        if self._clients == "TLS":
            load = load._replace(connections=min(load.connections, TLS_CONNECTIONS_MAX))
        with self.loaded(load) as generators:
            wait_for(
                lambda: self._connections() >= load.connections - len(self.cluster.nodes),
                "all clients are connected",
                CONNECT_SECONDS_MAX,
            )
            commands = self._totals(generators)[0] + 2 * load.connections
            wait_for(
                lambda: self._totals(generators)[0] > commands,
                "the handshakes are over",
                CONNECT_SECONDS_MAX,
            )
            time.sleep(WARM_SECONDS)
            if self._clients != "cluster" and self._layout.shards > 1:
                self._settle(settle_seconds)
            before, began = self._totals(generators), time.monotonic()
            time.sleep(seconds)
            after, passed = self._totals(generators), time.monotonic() - began
        rate, used, others = ((b - a) / passed for a, b in zip(before, after, strict=True))
        return Result(rate, self.state()[b"active_groups"], used, others)

    @contextmanager
    def loaded(self, load: Load) -> Iterator[list[int]]:
        """Keep a load running, and yield its processes. Raises RuntimeError if a command fails."""
        is_spread = self._layout.is_spread and self._clients != "cluster"
        nodes = [*self.cluster] if is_spread else [self._first]
        with ExitStack() as stack:
            running = []
            for node in nodes:
                command = self._command(node, load, load.connections // len(nodes))
                process = subprocess.Popen(
                    command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
                )
                running.append(stack.enter_context(process))
                stack.callback(process.kill)
            try:
                yield [process.pid for process in running]
            finally:  # also if a wait has timed out, since this may be why
                for process in running:
                    if process.poll() is not None:
                        error = process.communicate()[1].decode()
                        raise RuntimeError(f"the load has failed: {error}")

    def state(self) -> dict[bytes, int]:
        """Return the state of the resharding."""
        return dict(self._admin.execute_command("RAFTER.RESHARD", "STATE"))

    def _command(self, node: Node, load: Load, connections: int) -> list[str]:
        words, port, options = load.command, node.client_port, []
        if self._clients == "TLS":
            options = ["--tls", "--insecure"]
        if self._clients == "cluster":
            port += 1
        if self._clients == "cluster" and self._layout.shards > 1:  # it needs two primaries
            options, words = ["--cluster"], [word.replace(KEY, "key:{tag}") for word in words]
        elif (threads := len(os.sched_getaffinity(0)) // 4) > 1:
            options += ["--threads", str(min(threads, 8))]
        return [
            "redis-benchmark", "-h", HOST, "-p", str(port), "-q", "-n", "2000000000",
            "-r", str(KEYS), "-c", str(connections), "-P", str(load.depth), *options, *words,
        ]  # fmt: skip

    def _settle(self, seconds_max: float) -> None:
        began = changed = time.monotonic()
        last = self.state()
        while time.monotonic() < min(changed + QUIET_SECONDS, began + seconds_max):
            time.sleep(0.5)
            state = self.state()
            if state[b"running"] or state != last:
                changed, last = time.monotonic(), state
        wait_for(lambda: not self.state()[b"running"], "no slots are moving", 120)

    def _connections(self) -> float:
        return sum(node.metric("rafter_clients") for node in self.cluster)

    def _totals(self, generators: list[int]) -> tuple[float, float, float]:
        """Return the commands, and the real CPU time of the shards and of other programs."""
        commands = sum(node.metric("rafter_commands_total") for node in self.cluster)
        used = sum(_cpu_seconds(pid) for node in self.cluster for pid in node.shard_pids())
        busy_ticks = sum(map(int, Path("/proc/stat").read_text().split(maxsplit=4)[1:4]))
        return commands, used, busy_ticks / TICKS - used - sum(map(_cpu_seconds, generators))


def _cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / TICKS


@contextmanager
def running_servers(
    directory: Path, layout: Layout, clients: str, environment: Mapping[str, str]
) -> Iterator[Servers]:
    """Run a layout for one kind of clients, in the `environment` of `emulation`."""
    extra = {"sharding": f"split_seconds = {SPLIT_SECONDS}", "client": ""}
    if environment:  # the real cores say nothing about the emulated ones
        extra["sharding"] += "\nfree_cores_min = 0"
        extra["client"] = "request_timeout_seconds = 30"
    if clients == "TLS":
        make_authority(directory / "tls", "bench", 1)
        certificate, key = open_authority(directory / "tls").issue_node("node", [HOST], 1)
        extra["client"] += f'\ntls_certificate = "{certificate}"\ntls_key = "{key}"'
    if clients == "cluster":
        extra["client"] += f"\n{CLUSTER_MODE_LINE}"
    groups = layout.nodes * layout.shards if clients == "cluster" else 0
    cluster = Cluster(directory, layout.nodes, shards=layout.shards, groups=groups, extra=extra)
    try:
        for node in cluster:
            node.start(environment)
        for node in cluster:
            node.wait_ready()
            wait_for(node.has_all_commands, "the cluster has its feature level")
        with redis.Redis(
            HOST, cluster[1].client_port, protocol=3, socket_timeout=60,
            ssl=clients == "TLS", ssl_cert_reqs="none",
        ) as admin:  # fmt: skip
            yield Servers(cluster, layout, clients, admin)
    finally:
        cluster.stop()

"""What a gateway costs: the pause in a failover, latency, memory, and the CPU time of the nodes.

Three nodes have one shard and one group, and default timing. The load comes from redis-benchmark.
For the last figure, this process runs the services of many idle gateways.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import re
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

import uvloop

from bench.figures import Figure, show
from bench.idle import usage_of
from rafterd.shard.gateway.services import GatewayServices
from rafterd.supervisor.forking import raise_descriptor_limit
from tests.cluster.gateways import running_gateway
from tests.cluster.kit import HOST, Cluster, Node, running_cluster
from tests.daemon.shard.gateway.kit import Connection, embedded_gateway
from tests.support.raw_client import RawClient
from tests.support.waiting import wait_for

KILLS = 5
TURNS = 7
"""The batches of a gateway depend on how the processes share the cores, so runs differ."""
ROUND_TRIPS = 5000
COMMANDS = 100_000
IDLE_SECONDS = 10
TICKS_PER_SECOND = 20


def cpu_seconds(node: Node) -> float:
    """Return the CPU time that the shards of a node have used."""
    return sum(usage_of(pid)[0] for pid in node.shard_pids())


def leader_of(cluster: Cluster) -> Node:
    """Return the leader of the group, once there is one."""
    return cluster[wait_for(lambda: cluster.leader_of(1), "the group has a leader")]


def memory_megabytes(gateway: Node) -> float:
    """Return the anonymous memory of both processes, with the pages that they share counted once.

    That leaves out the program's files, which the kernel can drop and other processes can share.
    """
    assert gateway.process is not None
    pids = gateway.process.pid, *gateway.shard_pids()
    text = "".join(Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in pids)
    sizes = re.findall(r"Pss_Anon: +(\d+) kB", text)
    assert len(sizes) == len(pids), "this kernel does not report Pss_Anon"
    return sum(map(int, sizes)) * 1024 / 1e6


def latency_ms(node: Node) -> float:
    """Return the median time of a GET."""
    times = []
    with RawClient(node.client_port) as client:
        for _ in range(ROUND_TRIPS):
            began = time.perf_counter()
            client.command(b"GET", b"key")
            times.append(time.perf_counter() - began)
    return 1000 * statistics.median(times)


def leader_seconds(leader: Node, entry: Node) -> float:
    """Return the leader's CPU time for SET and GET from 64 clients of `entry`."""
    before = cpu_seconds(leader)
    load = f"redis-benchmark -p {entry.client_port} -c 64 -n {COMMANDS} -r 10000 -t set,get"
    subprocess.run(load.split(), check=True, capture_output=True)
    return cpu_seconds(leader) - before


def pause_seconds(cluster: Cluster, gateway: Node) -> float:
    """Kill the leader, and return the time until the next INCR is answered."""
    leader = leader_of(cluster)
    with RawClient(gateway.client_port) as client:
        before = int(client.command(b"INCR", b"count")[1:])
        began = time.monotonic()
        leader.kill()
        assert client.command(b"INCR", b"count") == b":%d\r\n" % (before + 1)
        seconds = time.monotonic() - began
    leader.start()
    leader.wait_ready()
    return seconds


async def idle_percent(cluster: Cluster, count: int) -> float:
    """Return the share of a core that the busiest node needs beside so many idle gateways."""
    async with contextlib.AsyncExitStack() as stack:
        admin = Connection(*await asyncio.open_connection(HOST, cluster[1].client_port))
        stack.callback(admin.writer.close)
        gateways, failures = list[GatewayServices](), list[BaseException]()

        async def run(seconds: int) -> None:
            for tick in range(seconds * TICKS_PER_SECOND):
                for at, gateway in enumerate(gateways):
                    gateway.tick()
                    if (tick + at) % TICKS_PER_SECOND == 0:
                        gateway.housekeep()
                await asyncio.sleep(1 / TICKS_PER_SECOND)

        for port in range(1, count + 1):  # none of them opens its port
            invitation = await admin.call("RAFTER.NODE GATEWAY 1")
            gateways.append(await embedded_gateway(stack, invitation, port, failures.append, {}))
        await run(IDLE_SECONDS // 2)
        before, began = [*map(cpu_seconds, cluster)], time.monotonic()
        await run(IDLE_SECONDS)
        used = [cpu_seconds(node) - earlier for node, earlier in zip(cluster, before, strict=True)]
        assert not failures
        assert cluster[1].metric("rafter_gateways") >= count - 1, "two may have drawn one ID"
        return 100 * max(used) / (time.monotonic() - began)


def main() -> None:
    """Measure and print a table, or JSON."""
    parser = argparse.ArgumentParser(prog="python -m bench gateway", description=__doc__)
    parser.add_argument("--gateways", type=int, default=200, help="for the last figure")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    raise_descriptor_limit()
    with (
        tempfile.TemporaryDirectory(prefix="rafter-bench-") as directory,
        running_cluster(Path(directory), groups=1) as cluster,
    ):
        with running_gateway(cluster, Path(directory), is_warm=False) as gateway:
            gateway.wait_ready()
            memory, leader = memory_megabytes(gateway), leader_of(cluster)
            latency = latency_ms(gateway) - latency_ms(leader)
            gain = statistics.median(
                leader_seconds(leader, leader) / leader_seconds(leader, gateway)
                for _ in range(TURNS)
            )
            pause = max(pause_seconds(cluster, gateway) for _ in range(KILLS))
        alone, beside = (uvloop.run(idle_percent(cluster, n)) for n in (0, options.gateways))
    figures = [
        Figure("longest pause when the leader is killed", pause, "s", "<= 1.5"),
        Figure("added latency", latency, "ms", "<= 0.2"),
        Figure("anonymous memory when idle", memory, "MB", "<= 60"),
        Figure("leader's CPU time, direct / through a gateway", gain, "", ">= 2"),
        Figure(
            f"a node's CPU for {options.gateways} gateways", beside - alone, "% of a core", "< 5"
        ),
    ]
    show(figures, as_json=options.json)


if __name__ == "__main__":
    main()

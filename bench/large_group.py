"""One group with ten million keys on three nodes: snapshot, catch-up of a replica, and start.

One follower is down while the keys are written, so it needs the leader's snapshot afterwards.
The default size takes about 8 GiB of memory and 15 GiB of disk.
"""

from __future__ import annotations

import argparse
import re
import sys
import time

from bench.compare import load
from bench.compare.members import directory_of
from bench.compare.storage import memory_of
from bench.moves import watched
from bench.pages import machine, markdown
from tests.cluster.kit import Cluster, Node, running_cluster
from tests.support.waiting import wait_for

VALUE_BYTES = 64
STEP_SECONDS_MAX = 1200.0
KEYS_OVERWRITTEN = 200_000
_SNAPSHOT = re.compile(r"snapshot taken.* group=1 index=(\d+) bytes=(\d+) seconds=([\d.]+)")


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m bench large_group", description=__doc__)
    parser.add_argument("--keys", type=int, default=10_000_000)
    options = parser.parse_args()
    with directory_of("rafter") as directory, running_cluster(directory, 3, groups=1) as cluster:
        rows = measure(cluster, options.keys)
    columns = (f"{options.keys:,} keys with values of {VALUE_BYTES} bytes", "")
    table = markdown(columns, rows.items(), f"One run. Three nodes share {machine()}.")
    print(table)


def measure(cluster: Cluster, keys: int) -> dict[str, str]:
    """Fill an empty cluster, and return the rows of the table."""
    leader = cluster[cluster.leader_of(1)]
    follower = next(node for node in cluster if node is not leader)
    follower.terminate()
    print(f"writing {keys:,} keys", file=sys.stderr)
    load.fill(leader.endpoint, keys, VALUE_BYTES)
    print("overwriting keys until a snapshot has all", file=sys.stderr)
    size_bytes, snapshot_seconds = _full_snapshot(leader, keys)
    print("starting the follower twice", file=sys.stderr)
    with watched(leader) as pauses_ms:
        catch_up_seconds = _start(follower, leader)
    if not follower.metric("rafter_snapshots_installed_total"):
        raise RuntimeError("the follower caught up without a snapshot: raise --keys")
    follower.kill()
    start_seconds = _start(follower, leader)
    return {
        "snapshot, under full write load": f"{snapshot_seconds:.1f} s",
        "size of the snapshot": f"{size_bytes / 2**20:,.0f} MiB",
        "catch-up of an empty replica": f"{catch_up_seconds:.1f} s",
        "longest wait of a client meanwhile": f"{max(pauses_ms):.0f} ms",
        "start after `kill -9`, until the log is applied": f"{start_seconds:.1f} s",
        "memory of the shard after the start": f"{memory_of(follower.shard_pids()) >> 20:,} MiB",
    }


def _full_snapshot(node: Node, keys: int) -> tuple[int, float]:
    """Write until a snapshot has all keys and the log is cut; return its bytes and seconds."""
    filled, deadline = _index(node, "commit"), time.monotonic() + STEP_SECONDS_MAX
    while time.monotonic() < deadline:
        load.fill(node.endpoint, min(keys, KEYS_OVERWRITTEN), VALUE_BYTES)
        taken = _SNAPSHOT.findall(node.log())
        if len(taken) > 1 and int(taken[-1][0]) >= filled:
            return int(taken[-1][1]), float(taken[-1][2])
    raise RuntimeError(f"no snapshot within {STEP_SECONDS_MAX:g} s:\n{node.log_tail()}")


def _start(node: Node, leader: Node) -> float:
    """Return the seconds until a stopped node serves, and has applied what is committed now."""
    commit, began = _index(leader, "commit"), time.monotonic()
    node.start()
    node.wait_ready(STEP_SECONDS_MAX)
    wait_for(lambda: _index(node, "applied") >= commit, "the node catches up", STEP_SECONDS_MAX)
    return time.monotonic() - began


def _index(node: Node, kind: str) -> float:
    return node.metric(f'rafter_raft_{kind}_index{{group="1"}}')


if __name__ == "__main__":
    main()

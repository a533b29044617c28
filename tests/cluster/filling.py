"""Fills real nodes with keys, and settings that make them take snapshots early."""

from __future__ import annotations

from tests.cluster.kit import Cluster
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

LOG_BYTES = 64 << 10
TICKS = "tick_milliseconds = 20"
SNAPSHOT_OPTIONS = {
    "snapshot": f"log_bytes = {LOG_BYTES}",
    "storage": "segment_bytes = 1048576",
    "client": "value_bytes_max = 65536\nquery_buffer_bytes_max = 1048576",
    "raft": TICKS,
    "peer": "reconnect_seconds_max = 0.3",
}


def fill(port: int, keys: int, value_bytes: int, tag: str = "k") -> dict[str, str]:
    """Write keys with values of their own; return them."""
    client = connect(port)
    written = {f"{tag}{number}": f"{number}-".ljust(value_bytes, "v") for number in range(keys)}
    pipeline = client.pipeline(transaction=False)
    for number, (key, value) in enumerate(written.items(), 1):
        pipeline.set(key, value)
        if number % 64 == 0 or number == keys:
            pipeline.execute()
    client.close()
    return written


def fill_all(cluster: Cluster) -> dict[str, str]:
    """Write some keys, and wait until every node has them: a majority is enough for the answer."""
    written = fill(cluster[1].client_port, 200, 1000)
    name = "rafter_raft_applied_index"
    wait_for(lambda: len({node.metric(name) for node in cluster}) == 1, "all nodes have all")
    return written

"""Reads the cluster status from running nodes."""

from __future__ import annotations

from tests.cluster.kit import Cluster, Node
from tests.cluster.workload import connect
from tests.support import warm
from tests.support.waiting import wait_for


def status(node: Node) -> dict[int, dict[bytes, object]]:
    """Return what a node's RAFTER.STATUS says of each node. Raises RedisError."""
    client = connect(node.client_port, protocol=3)
    try:
        reply = client.execute_command("RAFTER.STATUS")
    finally:
        client.close()
    return {row[b"id"]: row for row in reply[b"nodes"]}


def wait_until_connected(cluster: Cluster) -> None:
    """Wait for the links between followers too: a node is ready once it reaches the leaders."""
    wait_for(
        lambda: all(row[b"state"] == b"up" for node in cluster for row in status(node).values()),
        "all nodes reach each other",
    )


def is_in_its_place(node: Node, other: Node) -> bool:
    """Whether a node knows the other one as a full member, and no replacement of it."""
    row = status(node).get(other.node, {})
    return (row.get(b"replacing"), row.get(b"state")) == (b"", b"up")


def cli_passes(cluster: Cluster, *words: str) -> bool:
    return warm.run("rafter_kv.cli", "--endpoints", cluster.endpoints, *words).returncode == 0


def terms(cluster: Cluster) -> list[int]:
    with connect(cluster[1].client_port) as client:
        status = client.execute_command("RAFTER.STATUS")
    groups = dict(zip(status[::2], status[1::2], strict=True))[b"groups"]
    return [dict(zip(group[::2], group[1::2], strict=True))[b"term"] for group in groups]


def assert_replicas_agree(cluster: Cluster) -> None:
    def is_checked() -> bool:
        done = warm.run("rafter_kv.cli", "--endpoints", cluster.endpoints, "check")
        assert done.returncode != 1, done
        return done.returncode == 0

    wait_for(is_checked, "all replicas are checked", 60)
    for node in cluster:
        assert node.metric("rafter_checks_failed_total") == 0
        assert "differs between" not in node.log()

"""Nodes that join a running cluster, for tests."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

from tests.cluster import kit
from tests.cluster.kit import HOST, PORTS_PER_NODE, Cluster, Node
from tests.support import warm
from tests.support.ports import free_ports

SECONDS = 60.0


def cli(cluster: Cluster, *arguments: str, node: int = 1) -> str:
    """Run rafter-cli against a node."""
    endpoint = cluster[node].endpoint
    done = warm.run("rafter_kv.cli", "--endpoints", endpoint, *arguments, timeout=2 * SECONDS)
    assert done.returncode == 0, done.stderr
    return done.stdout.decode()


def status(cluster: Cluster) -> dict[str, Any]:
    found, complaint = status_and_complaint(cluster)
    assert complaint is None, complaint
    return found


def status_and_complaint(cluster: Cluster) -> tuple[dict[str, Any], bytes | None]:
    """Return what `rafter-cli status` prints, and its error if it fails, as in an election."""
    done = warm.run("rafter_kv.cli", "--endpoints", cluster[1].endpoint, "status", "-o", "json")
    assert done.stdout, done.stderr
    return json.loads(done.stdout), done.stderr if done.returncode else None


def join(cluster: Cluster, directory: Path, shards: int = 1) -> Node:
    """Add a node as the manual says, and wait until it serves."""
    port = free_ports(PORTS_PER_NODE)
    return start(cluster, directory, port, cli(cluster, "node", "add", peer_of(port)), shards)


def peer_of(port: int) -> str:
    """Return the address for peers of a node whose ports begin there."""
    return f"{HOST}:{port + PORTS_PER_NODE // 2}"


def start(cluster: Cluster, directory: Path, port: int, lines: str, shards: int = 1) -> Node:
    """Start a node with what `rafter-cli node add` has printed, and wait until it serves."""
    added = launch(cluster, directory, port, lines, shards)
    added.wait_ready()
    return added


def launch(cluster: Cluster, directory: Path, port: int, lines: str, shards: int = 1) -> Node:
    """Do as `start`, and return at once."""
    node = int(lines.split()[2])
    added = cluster.nodes[node] = plain_node(node, directory, port, lines, shards)
    added.start()
    return added


def plain_node(node: int, directory: Path, port: int = 0, lines: str = "", shards: int = 1) -> Node:
    """Return a node whose file has no id and, beyond `lines`, nothing of the cluster."""
    port = port or free_ports(PORTS_PER_NODE)
    config = (
        f'{lines}[node]\ndata_dir = "{directory / f"n{node}"}"\nshards = {shards}\n'
        f'[client]\nlisten = "{HOST}:{port}"\n[peer]\nlisten = "{peer_of(port)}"\n'
        f'[http]\nlisten = "{HOST}:{port + PORTS_PER_NODE - 1}"\n'
        f"[storage]\nsegment_bytes = {kit.SEGMENT_BYTES or 16 << 20}\n"
    )
    return Node(node, directory, port, config)


def settled(cluster: Cluster, *nodes: int) -> bool:
    """Whether the status is healthy and the replicas are spread evenly over exactly these nodes."""
    found, complaint = status_and_complaint(cluster)
    counts = {each["id"]: each["replicas"] for each in found["nodes"]}
    loads = [counts.get(node, 0) for node in nodes]
    return (
        complaint is None
        and not any(group["moving"] for group in found["groups"])
        and sum(loads) == sum(counts.values())
        and max(loads) - min(loads) <= 1
    )

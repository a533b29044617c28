"""The last check of a cluster test: all replicas of a group have the same state on their disks."""

from __future__ import annotations

import asyncio

from tests.cluster.kit import HOST, Node
from tests.nemesis import judge


def stop_and_compare(*nodes: Node) -> list[str]:
    """Stop all nodes of a cluster without load; return damages, and the states that differ."""
    addresses = {node.node: (HOST, node.client_port) for node in nodes}
    level, applied = asyncio.run(judge.check_replicas(addresses))
    assert [node.terminate() for node in nodes] == [0] * len(nodes)
    checks = judge.check_disks({node.node: node.data_directory for node in nodes}, applied)
    return [problem for check in (level, *checks) for problem in check.problems]

"""Drained nodes have no say: neither their loss nor their clocks harm the nodes with data."""

from __future__ import annotations

import pytest

from rafterd.counters import Counter
from tests.sim.idle import kill
from tests.sim.scripted import ask, bring_back, let_pass, scripted
from tests.sim.simulation import Cluster

DRAINED = 3, 4, 5
HOUR = 3600.0
BELIEVED = 63.0


def stage(cluster: Cluster, verb: str) -> None:
    for node in DRAINED:
        assert ask(cluster, 1, f"RAFTER.NODE {verb} {node}") == ["OK"]
    let_pass(cluster, 10.0)


def seconds_left(cluster: Cluster, node: int) -> int:
    """Return the TTL of a key that expires in ten minutes by the clock of node 1."""
    end = int(cluster.nodes[1].clock.wall_seconds()) + 600
    return int(ask(cluster, node, f"SET key value EXAT {end}", "TTL key")[1])


def test_the_cluster_can_be_changed_after_the_loss_of_all_drained_nodes() -> None:
    with scripted(nodes=5, replication=2) as cluster:
        stage(cluster, "DRAIN")
        for node in DRAINED:
            kill(cluster, cluster.nodes[node])
        let_pass(cluster, 5.0)
        assert ask(cluster, 1, "ACL SETUSER alice") == ["OK"]


def test_wrong_clocks_count_only_while_their_nodes_serve() -> None:
    with scripted(nodes=5, replication=2) as cluster:
        stage(cluster, "DRAIN")
        for node in DRAINED:
            cluster.nodes[node].clock.jump(HOUR)
        let_pass(cluster, BELIEVED)
        assert seconds_left(cluster, 5) == pytest.approx(600, abs=3)
        for node in (1, 2):
            kill(cluster, cluster.nodes[node])
            bring_back(cluster.nodes[node])
        let_pass(cluster, 8.0)
        assert seconds_left(cluster, 5) == pytest.approx(600, abs=3)
        assert wrong_clocks(cluster) == [*DRAINED]
        stage(cluster, "SERVE")
        assert wrong_clocks(cluster) == [1, 2]


def wrong_clocks(cluster: Cluster) -> list[int]:
    return [
        number
        for number, node in cluster.nodes.items()
        if node._shared.get(0, Counter.CLOCK_ERROR_MS)
    ]

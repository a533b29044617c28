"""The mode that a cluster announces by default lasts as long as the cluster."""

import pytest

from rafterd.cluster_map import system_group
from rafterd.cluster_map.records import RaiseLevel
from tests.sim.scripted import ask, bring_back, let_pass, scripted
from tests.sim.simulation import Cluster


def mode_of(cluster: Cluster, node: int) -> str:
    return ask(cluster, node, "INFO server")[0].partition("redis_mode:")[2].split()[0]


@pytest.fixture(params=["standalone", "cluster"])
def mode(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> str:
    """The mode of a new cluster. Founders of an earlier version leave no mark."""
    if request.param == "cluster":
        monkeypatch.setattr(system_group, "MARK_AS_NEW", RaiseLevel(1))  # which changes nothing
    return str(request.param)


@pytest.mark.slow
def test_a_replacement_takes_the_mode_of_its_cluster(mode: str) -> None:
    with scripted() as cluster:
        assert [mode_of(cluster, node) for node in cluster.nodes] == [mode] * 3
        cluster.nodes[1].lose_disk()
        let_pass(cluster, 3.0)
        assert ask(cluster, 2, "RAFTER.REPLACE 1") == ["OK"]
        let_pass(cluster, 2.0)
        bring_back(cluster.nodes[1])
        let_pass(cluster, 5.0)
        assert ask(cluster, 1, "SET a 1") == ["OK"]
        assert mode_of(cluster, 1) == mode


def test_a_recovered_cluster_keeps_its_mode(mode: str) -> None:
    with scripted(nodes=1) as cluster:
        node = cluster.nodes[1]
        node.kill()
        cluster.checks.ownership.is_recovering = True
        node.go_on_alone()
        node.start()
        let_pass(cluster, 2.0)
        assert mode_of(cluster, 1) == mode

"""Upgrades, replacements and new nodes, in clusters whose files name no number of groups."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.cluster.growing import cli, join, settled, status
from tests.cluster.kit import Cluster, Node, running_cluster
from tests.cluster.releases import LEVEL_1_COMMIT, packages_of
from tests.cluster.status import is_in_its_place
from tests.cluster.workload import Workload, connect, missing_writes
from tests.support.waiting import wait_for

KEYS = {f"key {number}": str(number) for number in range(200)}


def fill(node: Node) -> None:
    with connect(node.client_port) as client:
        client.mset(KEYS)


def lose(cluster: Cluster, node: int) -> None:
    cluster[node].terminate()
    shutil.rmtree(cluster[node].data_directory)
    cli(cluster, "node", "replace", str(node))


def wait_until_replaced(cluster: Cluster, node: int) -> None:
    cluster[node].wait_ready()
    wait_for(lambda: is_in_its_place(cluster[1], cluster[node]), "it has its place", 60)


@pytest.mark.long
def test_a_cluster_of_level_1_keeps_its_eight_groups_until_it_is_resharded(tmp_path: Path) -> None:
    old_version = packages_of(LEVEL_1_COMMIT)
    cluster = Cluster(tmp_path, 3, groups=0)
    try:
        for node in cluster:
            node.start(packages=old_version)
        for node in cluster:
            node.wait_ready()
        wait_for(lambda: cluster[1].metric("rafter_feature_level"), "all nodes are in the map")
        fill(cluster[1])
        cluster.stop()
        cluster.start()
        found = status(cluster)
        assert (found["sharding"], len(found["groups"])) == ("founded", 8)
        with Workload([node.client_port for node in cluster], 3, rest_seconds=0.05) as workload:
            cli(cluster, "reshard", "3")
        assert workload.errors() == {}
        leaders = [group["leader"] for group in status(cluster)["groups"] if group["slots"]]
        assert sorted(leaders) == [1, 2, 3]

        lose(cluster, 2)
        cluster[2].start()
        wait_for(lambda: "same cluster.name, cluster.groups" in cluster[2].log(), "it is refused")
        assert not cluster[2].is_ready()
        cluster[2].terminate()
        shutil.rmtree(cluster[2].data_directory)
        cluster[2].start({"RAFTERD_CLUSTER__GROUPS": "8"})
        wait_until_replaced(cluster, 2)
        assert missing_writes(cluster[2].client_port, KEYS | workload.acknowledged()) == []
    finally:
        cluster.stop()


@pytest.mark.long
def test_created_groups_survive_restarts_and_membership_changes(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, groups=0, extra={"snapshot": "log_entries = 4"}) as cluster:
        fill(cluster[1])
        cli(cluster, "reshard", "4")
        cluster.stop()
        path = cluster[1].config_path
        path.write_text(path.read_text().replace("shards = 1", "shards = 2"))
        cluster.start()
        lose(cluster, 3)
        cluster[3].start()
        wait_until_replaced(cluster, 3)
        added = join(cluster, tmp_path)
        cli(cluster, "node", "drain", "2")
        cli(cluster, "reshard", "5", node=4)
        wait_for(lambda: settled(cluster, 1, 3, 4), "the drained node has no replica", 60)
        assert status(cluster)["sharding"] == "fixed"
        for node in cluster[1], cluster[2]:
            node.terminate()
        assert missing_writes(added.client_port, KEYS) == []
        assert "group_5 ok" in added.http("/readyz?verbose")[1]

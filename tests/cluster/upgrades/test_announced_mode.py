"""A new cluster announces a standalone server, and an existing one keeps its mode."""

from pathlib import Path

import pytest
import redis

from tests.cluster.kit import Cluster, Node, running_cluster
from tests.cluster.releases import LEVEL_1_COMMIT, RELEASES, packages_of, with_data_of
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

HOLD = {"RAFTERD_HOLD_UPGRADE": "true"}


def mode_of(node: Node) -> str:
    """Return the mode that a node announces as soon as it accepts clients."""
    wait_for(node.accepts_clients)
    with connect(node.client_port) as client:
        return str(client.info("server")["redis_mode"])


def test_a_cluster_client_of_a_new_cluster_is_told_what_to_set(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, groups=1) as cluster:
        assert mode_of(cluster[1]) == "standalone"
        with connect(cluster[1].client_port) as client:
            with pytest.raises(redis.ResponseError, match="CONFIG SET announce-mode clu") as error:
                client.execute_command("CLUSTER", "SLOTS")
            assert "cluster mode" not in str(error.value).lower(), "JuiceFS looks for these words"
            client.config_set("announce-mode", "cluster")
            with redis.RedisCluster.from_url(f"redis://{cluster[1].endpoint}") as routed:
                assert routed.set("a", "1")
            client.config_set("announce-mode", "default")
            assert client.config_get("*announce-mode") == {"announce-mode": "standalone"}


def test_an_existing_cluster_keeps_its_mode_on_its_way_up_and_back(tmp_path: Path) -> None:
    old, cluster = packages_of(RELEASES[8]), Cluster(tmp_path, 3, groups=1)
    try:
        cluster.start(packages_of(RELEASES[7]))
        cluster.stop()
        cluster.start(old)
        for node, packages in [(1, None), (2, None), (3, None), (1, old)]:
            cluster[node].terminate()
            cluster[node].start(HOLD, packages)
            assert mode_of(cluster[node]) == "cluster"
            cluster[node].wait_ready()
        assert [*map(mode_of, cluster)] == ["cluster"] * 3
    finally:
        cluster.stop()


def test_a_cluster_that_is_older_than_replicated_settings_keeps_its_mode(tmp_path: Path) -> None:
    cluster = with_data_of(LEVEL_1_COMMIT[:7], tmp_path)
    try:
        cluster.start()
        with connect(cluster[1].client_port) as client:
            client.config_set("timeout", "60")
        assert mode_of(cluster[1]) == "cluster"
    finally:
        cluster.stop()

"""A cluster whose third node has never started. Release 0.8.0 founded one with a majority."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

from tests.cluster.backups import cli
from tests.cluster.kit import HOST, Cluster
from tests.cluster.releases import RELEASES, packages_of
from tests.cluster.resharding import cli_json
from tests.support.waiting import wait_for


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    """Yield a cluster that two nodes of 0.8.0 have founded, after their upgrade."""
    cluster = Cluster(tmp_path, groups=1)
    try:
        old, founders = packages_of(RELEASES[7]), (cluster[1], cluster[2])
        for node in founders:
            node.start(packages=old)
        wait_for(lambda: all(node.has_all_commands(7) for node in founders), "it is founded", 90)
        cluster.stop()
        for node in founders:
            node.start()
        cluster[1].wait_ready()
        with redis.Redis(HOST, cluster[1].client_port) as client:
            assert client.pipeline().hset("a", "field", "value").execute() == [1]
        yield cluster
    finally:
        cluster.stop()


def test_a_node_that_never_came_can_be_removed(cluster: Cluster) -> None:
    cli_json(cluster, "replicas", "2", "--force")
    cli_json(cluster, "node", "remove", "3")
    wait_for(lambda: cli(cluster, "health").returncode == 0, "two nodes are healthy")
    wait_for(cluster[1].has_all_commands, "it has the newest level")


@pytest.mark.long
def test_a_latecomer_joins_a_cluster_that_has_changed_meanwhile(
    cluster: Cluster,
) -> None:
    cli_json(cluster, "replicas", "2", "--force")
    cli_json(cluster, "reshard", "2")
    cluster[3].start()
    cli_json(cluster, "replicas", "3")
    wait_for(lambda: cli(cluster, "health").returncode == 0, "all groups are complete", 60)
    assert [each["members"] for each in cli_json(cluster, "status")["groups"]] == [[1, 2, 3]] * 2

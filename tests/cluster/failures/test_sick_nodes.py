"""A fast disk that suddenly hangs, which may block the event loop of a shard."""

from pathlib import Path

import pytest

from tests.cluster.kit import running_cluster
from tests.cluster.status import cli_passes
from tests.cluster.workload import connect
from tests.nemesis.cluster import failing_syncs, why_no_failing_syncs
from tests.support import warm
from tests.support.waiting import wait_for


@pytest.mark.parametrize("mode", ["inline", pytest.param("thread", marks=pytest.mark.long)])
def test_a_leader_whose_disk_hangs_is_replaced_and_reported(tmp_path: Path, mode: str) -> None:
    if reason := why_no_failing_syncs():
        pytest.skip(reason)
    extra = {"storage": f'sync = "{mode}"', "client": "request_timeout_seconds = 30.0"}
    with running_cluster(tmp_path, 3, groups=1, shards=2, extra=extra) as cluster:
        sick = cluster[wait_for(lambda: cluster.leader_of(1), "a leader")]
        other = cluster[sick.node % 3 + 1]
        with failing_syncs(sick.shard_pids()[1], delay_seconds=600):
            with connect(other.client_port, seconds=40.0) as client:
                assert client.set("key", "value")
            wait_for(lambda: "stalled" in sick.http("/readyz")[1], "the node is not ready")
            assert sick.metric("rafter_node_condition") == 2
            health = warm.run("rafter_kv.cli", "--endpoints", other.endpoint, "health")
            assert health.returncode == 1
            assert f"node {sick.node} is stalled" in str(health.stdout)
        wait_for(lambda: cli_passes(cluster, "health"), "the node recovers", 60)

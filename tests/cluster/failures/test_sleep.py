"""Groups that sleep, on real nodes: they lose their leader and get another one."""

import os
import signal
from pathlib import Path

from tests.cluster.kit import Cluster, running_cluster
from tests.cluster.workload import PATIENT, connect
from tests.support.waiting import wait_for

GROUPS = 6


def _are_asleep(cluster: Cluster) -> bool:
    # The system group sleeps, too.
    return all(node.metric("rafter_groups_asleep") == GROUPS + 1 for node in cluster)


def test_sleeping_groups_of_a_node_that_stands_still_accept_writes(tmp_path: Path) -> None:
    """tests/sim/test_sleep.py bounds the failover time."""
    with running_cluster(tmp_path, 3, groups=GROUPS, extra=PATIENT) as cluster:
        wait_for(lambda: _are_asleep(cluster), "all groups sleep")
        stopped = wait_for(lambda: cluster.leader_of(1), "group 1 has a leader")
        survivor = next(node for node in cluster if node.node != stopped)
        client = connect(survivor.client_port, seconds=60)
        process = cluster[stopped].process
        assert process is not None
        for pid in (process.pid, *cluster[stopped].shard_pids()):
            os.kill(pid, signal.SIGSTOP)
        # Enough to fall into every group.
        pipeline = client.pipeline(transaction=False)
        for number in range(60):
            pipeline.set(f"key{number}", "value")
        assert pipeline.execute() == [True] * 60
        client.close()

"""At the level of the last release, a node can change between that and this version at will."""

from __future__ import annotations

from collections import Counter
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from bench.instructions import scripts
from rafter_core.features import FEATURE_LEVEL_MIN
from tests.cluster.kit import Cluster, Node
from tests.cluster.releases import RELEASES, packages_of
from tests.cluster.status import assert_replicas_agree, cli_passes
from tests.cluster.workload import PATIENT, Workload, connect, missing_writes
from tests.support.waiting import wait_for

HOLD = {"RAFTERD_HOLD_UPGRADE": "true"}
JOBS = 150
LIMITED = [b"limit:%d" % number for number in range(20)]


class Application:
    """A job queue and a rate limiter, whose every reply is known."""

    def __init__(self) -> None:
        self.jobs = 0

    def work(self, client: Any) -> None:
        for source in (scripts.ADD_JOB, scripts.FINISH_JOB, scripts.LIMITER):
            client.script_load(source)
        client.delete(*LIMITED)  # their window would end during the test
        counts = Counter[bytes]()
        for turn in range(JOBS):
            key = LIMITED[self.jobs % len(LIMITED)]
            pipeline = client.pipeline(transaction=False)
            pipeline.execute_command(*scripts.add_job(self.jobs))
            pipeline.execute_command(*scripts.finish_job(self.jobs if turn else 0))
            pipeline.execute_command(*scripts.call(scripts.LIMITER, [key]))
            added, taken, count = pipeline.execute()
            self.jobs += 1
            counts[key] += 1
            assert (int(added), int(taken[1]), count) == (self.jobs, self.jobs, counts[key])


def restart(cluster: Cluster, node: Node, packages: Path | None) -> None:
    assert cli_passes(cluster, "node", "wait-safe-to-stop", str(node.node))
    assert node.terminate() == 0
    node.start(HOLD, packages)
    node.wait_ready()


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_cluster_is_upgraded_and_taken_back_while_each_version_runs_scripts(
    tmp_path: Path,
) -> None:
    old = packages_of(RELEASES[FEATURE_LEVEL_MIN])
    extra = PATIENT | {"snapshot": "log_bytes = 262144"}
    cluster, application = Cluster(tmp_path / "cluster", 3, groups=1, extra=extra), Application()
    try:
        cluster.start(old)
        with Workload([node.client_port for node in cluster], 3, rest_seconds=0.02) as load:
            for packages in (None, old):
                for node in cluster:
                    restart(cluster, node, packages)
                    for leader in (node, cluster[node.node % 3 + 1]):
                        move = ("leader", "move", "1", str(leader.node))
                        wait_for(partial(cli_passes, cluster, *move), "it leads")
                        with connect(node.client_port, seconds=60) as client:
                            application.work(client)
                        assert_replicas_agree(cluster)
        assert load.has_more_than(100)
        for node in cluster:
            assert missing_writes(node.client_port, load.acknowledged()) == []
    finally:
        cluster.stop()

"""Automatic splits and merges on real nodes, with thresholds that a busy machine can reach."""

import re
import time
from collections.abc import Callable
from pathlib import Path

from tests.cluster.kit import Cluster, running_cluster
from tests.cluster.workload import connect

THRESHOLDS = "split_cpu = 0.02\nsplit_seconds = 1\nfree_cores_min = 0\nmerge_cpu = 0"
KEYS = [f"counter:{number}" for number in range(200)]
JOB = "redis.call('INCR', KEYS[1]) return redis.call('INCR', ARGV[1])"
PHASE_SECONDS = 90


class Counters:
    """Increments all KEYS in rounds, and checks every reply."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.client = connect(cluster[1].client_port, seconds=PHASE_SECONDS)
        self.rounds = self.jobs = 0

    def state(self) -> dict[bytes, int]:
        reply = self.client.execute_command("RAFTER.RESHARD", "STATE")
        return dict(zip(reply[::2], reply[1::2], strict=True))

    def status(self) -> str:
        with self.client as client:
            return str(client.execute_command("RAFTER.STATUS"))

    def log(self) -> str:
        lines = [line for node in self.cluster for line in node.log().splitlines()]
        return "\n".join(sorted(line for line in lines if "resharding de" in line))

    def run_until(self, condition: Callable[[], bool], *, as_jobs: bool) -> None:
        """As jobs, each increment is an undeclared key of a script on the key `queue`."""
        deadline = time.monotonic() + PHASE_SECONDS
        while not condition():
            assert time.monotonic() < deadline, f"{self.state()}\n{self.log()}"
            pipeline = self.client.pipeline(transaction=False)
            for key in KEYS:
                if as_jobs:
                    pipeline.eval(JOB, 1, "queue", key)
                else:
                    pipeline.incr(key)
            self.rounds += 1
            self.jobs += as_jobs * len(KEYS)
            assert pipeline.execute() == [self.rounds] * len(KEYS)


def test_independent_keys_split_a_group_and_a_job_queue_merges_it(tmp_path: Path) -> None:
    extra = {"sharding": THRESHOLDS, "client": 'pipeline_order = "group"'}
    with running_cluster(tmp_path, 3, shards=2, groups=1, extra=extra) as cluster:
        load = Counters(cluster)
        with load.client as client:
            client.execute_command("RAFTER.RESHARD", "AUTO")
            load.run_until(lambda: load.state()[b"active_groups"] > 1, as_jobs=False)
            load.run_until(lambda: load.state()[b"active_groups"] == 1, as_jobs=True)

            assert re.search('decided.*reason="(cross-group commands|harmful split)"', load.log())

            load.run_until(lambda: "job queue" in load.status(), as_jobs=True)
            load.run_until(lambda: "job queue" in cluster[2].http("/status.json")[1], as_jobs=False)
            assert load.state()[b"active_groups"] == 1
            assert client.mget(KEYS) == [b"%d" % load.rounds] * len(KEYS)
            assert (client.get("queue"), client.dbsize()) == (b"%d" % load.jobs, len(KEYS) + 1)

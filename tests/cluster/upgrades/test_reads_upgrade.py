"""Cross-group reads whose groups are led by the last release and by this version."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from rafter_core.features import FEATURE_LEVEL_MIN
from tests.cluster.kit import Cluster, Node
from tests.cluster.releases import RELEASES, packages_of
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

KEYS = "abcdef"
ROUNDS = 40


def write(node: Node) -> None:
    with connect(node.client_port, seconds=60) as client:
        for _ in range(ROUNDS):
            block = client.pipeline()
            for key in KEYS:
                block.incr(key)
            written = block.execute()[0]
            assert all(int(value or 0) >= written for value in client.mget([*KEYS]))


def read(node: Node) -> None:
    seen: list[int] = []
    with connect(node.client_port, seconds=60) as client:
        for number in range(ROUNDS):
            block = client.pipeline(transaction=number % 2 == 0)
            for key in KEYS:
                block.get(key)
            for values in (block.execute(), client.mget([*KEYS])):
                assert len({*values}) == 1
                seen.append(int(values[0] or 0))
    assert seen == sorted(seen)


def check_reads(cluster: Cluster) -> None:
    with ThreadPoolExecutor(8) as pool:
        jobs = [pool.submit(job, node) for node in cluster for job in (write, read, read, read)]
    for job in jobs:
        job.result()


@pytest.mark.long
def test_reads_see_whole_transactions_throughout_an_upgrade(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 2, shards=1, groups=2)
    old, new = cluster
    try:
        old.start(packages=packages_of(RELEASES[FEATURE_LEVEL_MIN]))
        new.start()
        old.wait_ready()
        new.wait_ready()
        wait_for(lambda: {*map(cluster.leader_of, (1, 2))} == {1, 2}, "each leads a group", 60)
        check_reads(cluster)
        old.kill()
        old.start()
        old.wait_ready()
        wait_for(new.has_all_commands)
        check_reads(cluster)
    finally:
        cluster.stop()

"""Deleted data leaves the files of whole simulated nodes, whose groups sleep meanwhile."""

import dataclasses

import pytest

from rafterd.multiraft.counters import Counter, CounterId
from tests.sim.plans import Plan
from tests.sim.scripted import ask, bring_back, let_pass, scripted
from tests.sim.simulation import Cluster, Simulation
from tests.support.scale import scaled

PURGE_SECONDS = 12
SECRET = "hunter2hunter2"
WRITES = (
    f"MSET a {SECRET} b {SECRET} {SECRET} v kept v",
    f"SET short {SECRET} PX 900",
    f"HSET hash kept v gone {SECRET}",
    f"RPUSH list {SECRET} kept",
    f"SADD set kept {SECRET}",
    f"ZADD zset 1 kept 2 {SECRET}",
    *(f"XADD stream {at} f {SECRET if at == 2 else 'v'}" for at in range(1, 300)),
    *(f"XADD trimmed {at} f {SECRET if at == 1 else 'v'}" for at in range(1, 300)),
)
DELETIONS = (
    f"DEL a {SECRET}", "SET b new", "HDEL hash gone", "LTRIM list 1 1", f"SREM set {SECRET}",
    f"ZREM zset {SECRET}", "XDEL stream 2", "XTRIM trimmed MINID 2",
)  # fmt: skip


def files_with_secret(cluster: Cluster) -> list[str]:
    return [
        f"{number}: {name}"
        for number, node in cluster.nodes.items()
        for name, content in node.disk.files.images()
        if SECRET.encode() in (content or b"")
    ]


def total(cluster: Cluster, counter: CounterId) -> int:
    return sum(node._shared.total(counter) for node in cluster.nodes.values())


def test_deleted_data_leaves_every_file_in_time_and_the_rest_survives() -> None:
    with scripted(groups=2, settings={"snapshot.purge_seconds": PURGE_SECONDS}) as cluster:
        ask(cluster, 1, *WRITES, "SAVE")
        assert any("snapshots" in name for name in files_with_secret(cluster))
        ask(cluster, 1, *DELETIONS)
        let_pass(cluster, PURGE_SECONDS)
        assert files_with_secret(cluster) == []
        assert total(cluster, Counter.SNAPSHOTS_SENT_TOTAL) == 0
        for node in cluster.nodes.values():
            node.kill()
            bring_back(node)
        let_pass(cluster, 3)
        assert ask(cluster, 2, "GET b", "GET a", "XLEN stream") == ["new", "None", "298"]


def test_frequent_restarts_do_not_postpone_the_purge() -> None:
    with scripted(nodes=1, settings={"snapshot.purge_seconds": 40}) as cluster:
        ask(cluster, 1, f"SET a {SECRET}", "SAVE", "FLUSHALL")
        for _ in range(5):
            cluster.nodes[1].kill()
            bring_back(cluster.nodes[1])
            let_pass(cluster, 8)
        assert files_with_secret(cluster) == []


def test_the_last_reply_leaves_too_and_an_idle_group_then_keeps_two_snapshots() -> None:
    settings = {"snapshot.purge_seconds": 80, "storage.check_interval_seconds": 0}
    with scripted(nodes=1, settings=settings) as cluster:
        assert ask(cluster, 1, f"SET a {SECRET}", "GETDEL a")[1] == SECRET
        let_pass(cluster, 600 + 80)
        assert files_with_secret(cluster) == []
        taken = total(cluster, Counter.SNAPSHOTS_TAKEN_TOTAL)
        let_pass(cluster, 80)
        assert total(cluster, Counter.SNAPSHOTS_TAKEN_TOTAL) == taken
        paths = cluster.nodes[1].disk.files.paths()
        assert sorted(int(each.parts[-3]) for each in paths if each.name == "image") == [0, 0, 1, 1]


def test_an_emptied_group_replaces_its_full_snapshot() -> None:
    with scripted(nodes=1) as cluster:
        ask(cluster, 1, *(f"SETRANGE k{at} 500000 x" for at in range(4)), "SAVE", "FLUSHALL")
        let_pass(cluster, 11)
        files = cluster.nodes[1].disk.files
        newest = max(path for path in files.paths() if path.name == "image")
        assert len(files.contents(newest)) < 1000


@pytest.mark.parametrize("seed", range(scaled(1, 40)))
def test_a_cluster_that_sweeps_all_the_time_survives_its_faults(seed: int) -> None:
    def sweeping(plan: Plan) -> Plan:
        settings = plan.settings | {"snapshot.purge_seconds": 2}
        return dataclasses.replace(plan, operations=200, settings=settings)

    result = Simulation(seed, change=sweeping).run()
    assert not result.violation, result.violation

"""Shared reads in whole clusters: they see one state, and none suffers from another's keys."""

from __future__ import annotations

import pytest

from tests.sim.campaign import Summary, run_seed
from tests.sim.migrator import COMMITTED
from tests.sim.plans import Plan, small_with_migrations, with_readers
from tests.sim.readers import READ
from tests.sim.scripted import ask, let_pass, repeat, scripted, send
from tests.support.scale import scaled


def plan_of(plan: Plan) -> Plan:
    return with_readers(small_with_migrations(plan))


def test_every_read_of_a_crowd_sees_one_state_while_slots_move_under_faults() -> None:
    summary = Summary()
    for seed in range(1, 1 + scaled(1, 40)):
        summary.add(run_seed(seed, plan_of))
    assert [(run.seed, run.violation) for run in summary.violated] == []
    assert all(summary.tally[name] for name in (COMMITTED, READ))


@pytest.mark.long
def test_without_faults_no_read_of_a_crowd_fails() -> None:
    run = run_seed(2, plan_of, kinds=())
    assert not run.violation
    assert run.tally[READ] > 0


def test_a_group_without_a_leader_delays_only_the_reads_that_need_it() -> None:
    with scripted(replication=1, groups=3) as cluster:  # b, c and a are in the groups 1, 2 and 3
        world, nodes = cluster.world, cluster.nodes
        lost = next(each for each in nodes if 3 in nodes[each].shards[0].services.host.services)
        node = lost % 3 + 1
        ask(cluster, node, "MSET a 1 b 2 c 3")
        nodes[lost].is_kept_down = True
        nodes[lost].kill()
        waiting = []
        for seconds_max in (0.1, 0.025, 0.025):  # only the first wait for a shared round
            let_pass(cluster, 0.1)
            began = world.now
            reads = [send(cluster, node, line) for line in ["MGET b c", "MGET a b"] * 6]
            assert [each() for each in reads[::2]] == [["[b'2', b'3']"]] * 6
            assert world.now - began <= seconds_max
            waiting += reads[1::2]
        assert all(each()[0].startswith("CLUSTERDOWN") for each in waiting)


@pytest.mark.parametrize("seed", range(1, 5))
def test_reads_that_take_locks_when_a_group_is_lost_fail_no_other_client(seed: int) -> None:
    with scripted(replication=1, groups=3, seed=seed) as cluster:
        nodes = cluster.nodes
        leaders = {g: each for each in nodes for g in nodes[each].shards[0].services.host.services}
        node = leaders[1]
        reads = [[f"GET {{{tag}}}{number}" for tag in "bca"] for number in range(80)]
        others = [repeat(cluster, node, 0.05, *lines[:2]) for lines in reads[:4]]
        needy = [repeat(cluster, node, 0.05, *lines) for lines in reads[4:]]
        for group, tag in [(1, "b"), (2, "c")] * 3:
            pairs = [f"{{{tag}}}{number} 1" for number in range(len(reads))]
            needy.append(repeat(cluster, leaders[group], 0.05, " ".join(["MSET", *pairs])))
        let_pass(cluster, 0.03)
        nodes[leaders[3]].is_kept_down = True
        nodes[leaders[3]].kill()
        let_pass(cluster, 0.03)
        rename = send(cluster, node, "SET {b}old 1", "RENAME {b}old {c}new")
        errors = [each() for each in [*others, *needy]]
        assert (rename(), errors[: len(others)]) == (["OK", "OK"], [[]] * len(others))


def test_a_huge_value_reaches_its_readers_and_fails_no_other() -> None:
    with scripted(groups=3) as cluster:
        value = "x" * (1100 << 10)
        ask(cluster, 1, f"SET a {value}", "MSET {a}small 1 b 2")
        lines = ["MGET {a}small b"] * 4 + ["MGET a b"]
        reads = [send(cluster, 1, line) for line in lines * 2]
        expected = [["[b'1', b'2']"]] * 4 + [[f"[b'{value}', b'2']"]]
        assert [each() for each in reads] == expected * 2

"""A node with a hung or slow disk gives up its leadership, and does not count as healthy."""

from __future__ import annotations

from dataclasses import replace

import pytest

from rafterd.multiraft.condition import condition_of
from rafterd.multiraft.counters import Condition
from rafterd.multiraft.leaders.progress_watch import IDLE_PROBE_CHECKS
from rafterd.supervisor.health import readiness_checks
from tests.sim.plans import quick
from tests.sim.scripted import ask, let_pass, scripted
from tests.sim.simulation import Cluster, Simulation

FAST = (1e-4, 1e-3)


def sick_nodes(cluster: Cluster) -> dict[int, Condition]:
    found = {number: condition_of(node._shared) for number, node in cluster.nodes.items()}
    return {number: condition for number, condition in found.items() if condition}


def write_for(cluster: Cluster, node: int, seconds: float) -> set[str]:
    end, replies = cluster.world.now + seconds, set()
    while cluster.world.now < end:
        replies.update(ask(cluster, node, "SET key value"))
        let_pass(cluster, 0.3)
    return replies


@pytest.mark.parametrize("condition", [Condition.STALLED, Condition.SLOW])
def test_a_sick_leader_hands_over_and_leads_again_only_after_it_recovers(
    condition: Condition,
) -> None:
    with scripted(shards=2) as cluster:
        [(sick, _)] = cluster._leader(1)
        node, other = cluster.nodes[sick], sick % 3 + 1
        node.disk.is_hung, node.disk.sync_seconds = condition is Condition.STALLED, (0.3, 0.3)
        write_for(cluster, other, 8)
        leaders = cluster._leader(0) + cluster._leader(1)
        assert len(leaders) == 2
        assert sick not in dict(leaders)
        assert write_for(cluster, other, 1) == write_for(cluster, sick, 1) == {"OK"}
        let_pass(cluster, 25)
        assert cluster._leader(0) + cluster._leader(1) == leaders
        assert sick_nodes(cluster) == {sick: condition}
        assert readiness_checks([], node._shared, [], is_stopping=False)[0].problem
        assert "NOQUORUM" in ask(cluster, other, f"RAFTER.REPLACE {other % 3 + 1}")[0]
        master = cluster.nodes[other].shards[0].services.front.clients.sentinel.master
        assert master is not None
        assert master.host != node.host
        node.disk.is_hung, node.disk.sync_seconds = False, FAST
        let_pass(cluster, 20)
        assert (sick_nodes(cluster), cluster._leader(1)[0][0]) == ({}, sick)


@pytest.mark.parametrize("seconds", [(0.1, 0.5), (1.0, 2.0)])
def test_nothing_changes_when_all_disks_are_slow(seconds: tuple[float, float]) -> None:
    with scripted() as cluster:
        leader = cluster._leader(1)
        for node in cluster.nodes.values():
            node.disk.sync_seconds = seconds
        for _ in range(15):
            write_for(cluster, 1, 1)
            assert (sick_nodes(cluster), cluster._leader(1)) == ({}, leader)


def test_leadership_does_not_go_round_when_all_disks_stall_repeatedly() -> None:
    with scripted() as cluster:
        [(_, term)] = cluster._leader(1)
        for node in cluster.nodes.values():
            node.disk.sync_seconds = (4.0, 4.5)
        write_for(cluster, 1, 45)
        assert cluster._leader(1)[0][1] == term


def test_all_groups_leave_a_sick_node_whatever_the_phase_of_their_quorum_checks() -> None:
    result = Simulation(
        1, change=lambda plan: quick(replace(plan, fault_kinds=("slow disk",)))
    ).run()
    assert (result.violation, result.tally["sick leader"]) == ("", 1)


def test_a_hung_disk_is_found_in_an_idle_cluster() -> None:
    with scripted() as cluster:
        cluster.nodes[3].disk.is_hung = True
        let_pass(cluster, IDLE_PROBE_CHECKS + 8)
        assert sick_nodes(cluster) == {3: Condition.STALLED}


@pytest.mark.interpreted
def test_a_follower_with_a_hung_disk_queues_a_bounded_amount_and_catches_up(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("rafterd.multiraft.engine.log_writer.WAITING_MAX", 10)
    monkeypatch.setattr("rafterd.multiraft.engine.log_writer.WAITING_PER_GROUP", 0)
    with scripted() as cluster:
        sick = cluster._leader(1)[0][0] % 3 + 1
        cluster.nodes[sick].disk.is_hung = True
        assert write_for(cluster, sick, 8) == {"OK"}
        assert cluster.live_replicas(1)[sick].readies_in_storage <= 12
        cluster.nodes[sick].disk.is_hung = False
        cluster._compare_replicas()

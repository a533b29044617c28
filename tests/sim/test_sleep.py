"""Groups that sleep lose their leader no later than others, and answer as soon."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import cycle

import pytest

from rafterd.counters import GroupCounter
from tests.sim.idle import (
    GROUPS,
    TICK_SECONDS,
    TIMEOUT_SECONDS,
    kill,
    leaders,
    replicas,
    running,
    sleeping,
)
from tests.sim.nodes import SimNode
from tests.sim.simulation import Cluster
from tests.support.scale import scaled

ELECTION_SECONDS = 0.15
"""For the votes, their syncs, and the ticks by which two nodes differ."""
FAILOVER_SECONDS = 3.0
MANY_SEEDS = range(1, 25)
"""Enough seeds to distinguish a probability of 1/12 from 1/6."""


def with_split_votes(cluster: Cluster, without: int) -> set[int]:
    """Return the groups whose other replicas stood at the same time, and voted for themselves."""
    terms: dict[int, set[int]] = {}
    for node, replica in replicas(cluster):
        if node != without:
            is_own_vote = replica.node.vote == node
            terms.setdefault(replica.group, set()).add(replica.node.term if is_own_vote else 0)
    return {group for group, found in terms.items() if len(found) == 1 and 0 not in found}


def stand_still(_cluster: Cluster, node: SimNode) -> None:
    for loop in node.loops:
        loop.pause(1e6)


def lose_power(_cluster: Cluster, node: SimNode) -> None:
    node.is_kept_down = True
    node.lose_power()


def unplug(cluster: Cluster, node: SimNode) -> None:
    for other in cluster.nodes.values():
        if other is not node:
            cluster.network.cut(node.host, other.host)
            cluster.network.cut(other.host, node.host)


@pytest.mark.long
@pytest.mark.parametrize("strikes", [(stand_still, kill), (lose_power, unplug)])
@pytest.mark.parametrize("sleeps", [True, False])
def test_the_groups_of_a_node_that_is_gone_have_another_leader_within_two_timeouts(
    strikes: Sequence[Callable[[Cluster, SimNode], None]], sleeps: bool
) -> None:
    split = count = 0
    for seed, strike in zip(MANY_SEEDS, cycle(strikes)):
        with running(seed, sleeps=sleeps) as cluster:
            victim = cluster.nodes[1 + seed % 3]
            led = {group for group, node in leaders(cluster).items() if node == victim.node}
            others = {group for group in leaders(cluster) if group not in led}
            count += len(led)
            strike(cluster, victim)
            cluster.world.run_until(cluster.world.now + 2 * TIMEOUT_SECONDS + ELECTION_SECONDS)
            late = led - set(leaders(cluster, victim.node))
            assert late <= with_split_votes(cluster, victim.node)
            split += len(late)
            awake = {
                replica.group
                for node, replica in replicas(cluster)
                if node != victim.node and not replica.node.is_quiesced
            }
            assert awake == (led if sleeps else led | others)
    assert count >= 2 * len(MANY_SEEDS)
    # Two draw the same one of a dozen ticks to stand at: asleep or awake.
    assert split <= count // 6


@pytest.mark.parametrize("strike", [stand_still, kill, *scaled([], [lose_power, unplug])])
@pytest.mark.parametrize("sleeps", [True, False])
def test_all_groups_accept_writes_within_three_seconds_of_a_node_failure(
    strike: Callable[[Cluster, SimNode], None], sleeps: bool
) -> None:
    with running(1, sleeps=sleeps) as cluster:
        client = cluster._make_idle_client()
        cluster.world.run_until(cluster.world.now + 0.5)
        victim = cluster.nodes[1 + client.node % 3]
        assert victim.node in leaders(cluster).values()
        strike(cluster, victim)
        client.ask(cluster.workload.probes())
        cluster.world.run_until(cluster.world.now + FAILOVER_SECONDS)
        assert len(client.succeeded) == GROUPS


def test_a_sleeping_group_answers_at_once() -> None:
    with running(1, sleeps=True) as cluster:
        client = cluster._make_idle_client()
        cluster.world.run_until(cluster.world.now + 0.5)
        client.ask(cluster.workload.probes())
        cluster.world.run_until(cluster.world.now + TICK_SECONDS)
        assert client.is_idle
        assert len(client.succeeded) == GROUPS


def test_a_key_expires_in_its_time_while_its_group_sleeps() -> None:
    with running(1, sleeps=True) as cluster:
        client = cluster._make_idle_client()
        cluster.world.run_until(cluster.world.now + 0.5)
        (probe, *_) = cluster.workload.probes()
        group = cluster.workload.group_of(probe)
        client.ask([probe._replace(command=(*probe.command, b"PX", b"4000"))])
        cluster.world.run_until(cluster.world.now + 3.5)
        found = cluster.live_replicas(group).values()
        assert [replica.node.is_quiesced for replica in found] == [True] * 3
        assert [replica.words[GroupCounter.KEYS] for replica in found] == [1] * 3
        cluster.world.run_until(cluster.world.now + 1.0)
        assert [replica.words[GroupCounter.KEYS] for replica in found] == [0] * 3


def test_a_sleeping_leader_that_is_partitioned_steps_down() -> None:
    with running(2, sleeps=True) as cluster:
        victim = cluster.nodes[2]
        unplug(cluster, victim)
        cluster.world.run_until(cluster.world.now + 3 * TIMEOUT_SECONDS)
        assert victim.node not in leaders(cluster).values()


def test_a_returning_node_rejoins_and_all_sleep_again() -> None:
    with running(3, sleeps=True) as cluster:
        victim = cluster.nodes[3]
        kill(cluster, victim)
        cluster.world.run_until(cluster.world.now + 5.0)
        victim.is_kept_down = False
        victim.start()
        cluster.world.run_until(cluster.world.now + 8.0)
        assert len(sleeping(cluster)) == 3 * GROUPS


@pytest.mark.parametrize("strike", [stand_still, kill, lose_power])
def test_the_others_sleep_without_a_node_that_is_gone_and_it_catches_up(
    strike: Callable[[Cluster, SimNode], None],
) -> None:
    with running(5, sleeps=True) as cluster:
        victim = cluster.nodes[2]
        strike(cluster, victim)
        client = cluster._make_idle_client()
        cluster.world.wait(20.0, lambda: cluster._has_committed(client))
        cluster.world.run_until(cluster.world.now + 5.0)
        asleep = [node for node, _ in sleeping(cluster) if node != victim.node]
        assert len(asleep) == 2 * GROUPS
        if victim.is_kept_down:
            victim.is_kept_down = False
            victim.power_up()
        for loop in victim.loops:
            loop.resume()
        cluster.world.run_until(cluster.world.now + 8.0)
        assert len(sleeping(cluster)) == 3 * GROUPS
        assert cluster._are_level()


def test_a_node_that_stood_still_while_its_groups_went_on_and_fell_asleep_catches_up() -> None:
    with running(6, sleeps=True) as cluster:
        client = cluster._make_idle_client()
        cluster.world.run_until(cluster.world.now + 0.5)
        victim = cluster.nodes[1 + client.node % 3]
        stand_still(cluster, victim)
        client.ask(cluster.workload.probes())
        cluster.world.run_until(cluster.world.now + 7.0)
        assert len(client.succeeded) == GROUPS
        assert len(sleeping(cluster)) == 3 * GROUPS
        assert not cluster._are_level()
        for loop in victim.loops:
            loop.resume()
        cluster.world.run_until(cluster.world.now + TIMEOUT_SECONDS)
        assert cluster._are_level()


def test_one_node_that_never_sleeps_keeps_the_others_from_it() -> None:
    with running(4, sleeps=True) as cluster:
        odd = cluster.nodes[1]
        odd.kill()
        odd.settings["raft.quiesce_after_ticks"] = 0
        odd.start()
        cluster.world.run_until(cluster.world.now + 8.0)
        before = leaders(cluster)
        stand_still(cluster, cluster.nodes[2])
        cluster.world.run_until(cluster.world.now + 4 * TIMEOUT_SECONDS)
        assert set(leaders(cluster, without=2)) == set(before)

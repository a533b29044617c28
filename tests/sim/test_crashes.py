"""A crashed leader is replaced at once, and a living one is not."""

from __future__ import annotations

import pytest

from tests.sim.gateways import GATEWAY
from tests.sim.idle import GROUPS, TICK_SECONDS, kill, leaders, replicas, running
from tests.sim.plans import CLIENT_PORT
from tests.sim.scripted import ask, let_pass, scripted, send
from tests.sim.simulation import Cluster

SLOW_TICKS = {"raft.tick_milliseconds": 400}
PAUSE_SECONDS_MAX = 0.05
"""With `SLOW_TICKS`, whatever waits for a tick is unlikely to be done in this time."""


def terms(cluster: Cluster) -> dict[int, int]:
    return {replica.group: replica.node.term for _, replica in replicas(cluster)}


@pytest.mark.slow
@pytest.mark.parametrize("is_only_shard", [False, True])
def test_every_router_reaches_the_successor_without_a_tick(is_only_shard: bool) -> None:
    """There are clients at a gateway, and at each shard of the followers and of a fourth node."""
    with scripted(nodes=4, replication=3, shards=2, gateways=1, settings=SLOW_TICKS) as cluster:
        leader = cluster.nodes[leaders(cluster)[1]]
        others = [node for node in cluster.nodes if node != leader.node]
        ports = [(node, CLIENT_PORT + 1 + shard) for node in others for shard in (0, 1)]
        if is_only_shard:
            leader.kill_shard(next(n for n, s in leader.shards.items() if 1 in s.services.replicas))
        else:
            kill(cluster, leader)
        began = cluster.world.now
        sent = [send(cluster, node, "INCR key", port=port) for node, port in ports]
        sent.append(send(cluster, GATEWAY, "INCR key"))
        assert sorted(replies()[0] for replies in sent) == [*"1234567"]
        assert cluster.world.now - began < PAUSE_SECONDS_MAX


@pytest.mark.slow
def test_the_sleeping_groups_of_a_crashed_node_are_spread_over_the_others_at_once() -> None:
    with running(1, first_leader="none") as cluster:
        before = leaders(cluster)
        crashed = max(cluster.nodes, key=[*before.values()].count)
        kill(cluster, cluster.nodes[crashed])
        let_pass(cluster, TICK_SECONDS)
        after = leaders(cluster)
        assert len(after) == GROUPS
        assert len({after[group] for group in before if before[group] == crashed}) == 2


@pytest.mark.slow
def test_reset_links_and_short_freezes_cause_no_election() -> None:
    with scripted() as cluster:
        leader, before = cluster.nodes[leaders(cluster)[1]], terms(cluster)
        for number in range(6):
            if number % 2:
                for loop in leader.loops:
                    loop.pause(0.2)
            cluster.network.break_some(leader.host, 1.0)
            assert ask(cluster, leader.node % 3 + 1, "INCR key") == [str(number + 1)]
            let_pass(cluster, 1.5)
        assert terms(cluster) == before

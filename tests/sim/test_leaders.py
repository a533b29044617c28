"""Leaders of a cluster that is left alone: they go back to where they belong, and rest there."""

from __future__ import annotations

import pytest

from rafterd.multiraft.leaders.leadership import PAUSE_SECONDS, SETTLED_SECONDS
from rafterd.multiraft.placement import group_members
from tests.sim.idle import GROUPS, kill, leaders, replicas, running, sleeping
from tests.sim.scripted import bring_back, let_pass
from tests.sim.simulation import Cluster

HOMES = {group: group_members(group, (1, 2, 3), 3)[0] for group in range(1, GROUPS + 1)}


def terms(cluster: Cluster) -> dict[int, int]:
    return {replica.group: replica.node.term for _, replica in replicas(cluster)}


def test_groups_go_back_to_a_node_that_was_away_and_sleep_on() -> None:
    with running(1) as cluster:
        assert leaders(cluster) == HOMES
        kill(cluster, cluster.nodes[2])
        let_pass(cluster, 5.0)
        assert 2 not in leaders(cluster).values()
        bring_back(cluster.nodes[2])
        let_pass(cluster, SETTLED_SECONDS + 5.0)
        assert leaders(cluster) == HOMES
        assert len(sleeping(cluster)) == 3 * GROUPS
        settled = terms(cluster)
        let_pass(cluster, 60.0)
        assert terms(cluster) == settled


def test_leaders_stay_unless_balancing_is_on() -> None:
    for rule in ("none", "self"):
        with running(2, first_leader=rule) as cluster:
            kill(cluster, cluster.nodes[2])
            let_pass(cluster, 5.0)
            before = leaders(cluster)
            bring_back(cluster.nodes[2])
            let_pass(cluster, 2 * SETTLED_SECONDS)
            assert leaders(cluster) == before


@pytest.mark.long
def test_leadership_returns_less_often_to_a_node_that_keeps_failing() -> None:
    """Each return costs them their leader once more."""
    with running(3) as cluster:
        node = cluster.nodes[3]
        returns: list[int] = []
        for _ in range(8):
            kill(cluster, node)
            let_pass(cluster, 3.0)
            bring_back(node)
            let_pass(cluster, SETTLED_SECONDS + 4.0)
            returns.append(list(leaders(cluster).values()).count(node.node))
        # All of them at first.
        assert returns[0] == len([home for home in HOMES.values() if home == node.node])
        assert sum(returns) <= len(returns) * returns[0] // 2


def test_a_sleeping_group_is_not_woken_for_a_node_that_is_away() -> None:
    with running(4) as cluster:
        kill(cluster, cluster.nodes[1])
        let_pass(cluster, 10.0)
        for _ in range(30):
            let_pass(cluster, PAUSE_SECONDS / 5)
            assert len(sleeping(cluster)) == 2 * GROUPS


def test_a_group_that_was_moved_by_hand_stays_there() -> None:
    with running(5) as cluster:
        group = next(group for group, home in HOMES.items() if home != 2)
        (shard,) = (
            shard for shard in cluster.nodes[2].shards.values()
            if group in shard.services.engine.replicas
        )  # fmt: skip
        shard.loop.enter(lambda: shard.services.host.leadership.take_over(group))
        let_pass(cluster, 1.0)
        assert leaders(cluster) == HOMES | {group: 2}
        let_pass(cluster, 3 * SETTLED_SECONDS)
        assert leaders(cluster) == HOMES | {group: 2}


def test_shards_keep_their_groups_if_none_of_them_should_lead() -> None:
    """They passed each group on once a second while the disks of all were full."""
    with running(6) as cluster:
        before = terms(cluster)
        for node in cluster.nodes.values():
            for shard in node.shards.values():
                shard.loop.enter(shard.services.host.leadership.begin_stop)
        let_pass(cluster, 30.0)
        after = terms(cluster)
        assert max(after[group] - term for group, term in before.items()) <= 2

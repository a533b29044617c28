"""Groups change their members, under conditions that drawn faults seldom bring about."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import Mock

import pytest

from rafter_core.conf_change import Change, ChangeKind
from rafter_storage.errors import CorruptionError, Damage
from rafterd.multiraft.engine.member_changes import take_step
from rafterd.multiraft.placement import SYSTEM_GROUP
from rafterd.multiraft.reconciler import Step
from tests.sim.idle import GROUPS, leaders, replicas, running
from tests.sim.intents import Intent
from tests.sim.simulation import Cluster

SECONDS = 60.0


def ask_node_2_to(cluster: Cluster, action: bytes) -> None:
    for words in (b"REPLICATION", b"2"), (action, b"2"):
        intent = Intent("", None, (), (b"RAFTER.NODE", *words))
        cluster._ask_all(cluster._make_idle_client(), 0, [intent])


@pytest.mark.quick
def test_a_node_whose_system_group_is_damaged_still_moves_the_groups_that_it_leads() -> None:
    with running(1) as cluster:
        cluster._upgrade()
        assert 2 in leaders(cluster).values()
        shard = cluster.nodes[2].shards[0]
        engine = shard.services.engine
        error = CorruptionError(Damage(Path("log"), 0, "a bit has flipped"), SYSTEM_GROUP)
        shard.loop.enter(lambda: engine._condemn(engine.replicas[SYSTEM_GROUP], error))
        ask_node_2_to(cluster, b"DRAIN")

        def is_drained() -> bool:
            return [node for node, _ in replicas(cluster)] == [1, 3] * GROUPS

        cluster.world.wait(SECONDS, is_drained)
        assert is_drained()


def test_a_node_is_not_removed_because_a_new_node_has_not_heard_of_it() -> None:
    with running(1) as cluster:
        cluster._upgrade()
        shard = cluster.nodes[2].shards[0]
        links = Mock(wraps=shard.services.exchanger, nodes_forgetting_us=lambda: {4})
        shard.services._map._exchanger = links
        ask_node_2_to(cluster, b"REMOVE")
        cluster.world.wait(SECONDS, lambda: shard.boot.shared.is_removed)
        assert shard.boot.shared.is_removed
        state = cluster.nodes[1].map_state
        assert state is not None
        assert 2 not in state.nodes


@pytest.mark.parametrize("kind", [ChangeKind.REMOVE_NODE, ChangeKind.ADD_LEARNER])
def test_a_group_gets_back_a_voter_that_a_leader_with_an_old_map_took(kind: ChangeKind) -> None:
    with running(1) as cluster:
        cluster._upgrade()
        leader = leaders(cluster)[1]
        shards = cluster.nodes[leader].shards.values()
        (shard,) = [each for each in shards if 1 in each.services.engine.replicas]
        engine = shard.services.engine
        replica = engine.replicas[1]
        shard.loop.enter(lambda: take_step(replica, Step((Change(kind, leader % 3 + 1),))))
        shard.loop.enter(lambda: engine.mark(replica))
        cluster.world.wait(SECONDS, lambda: len(replica.voters) == 2)
        assert len(replica.voters) == 2
        cluster.world.wait(SECONDS, lambda: len(replica.voters) == 3)
        assert sorted(replica.voters) == [1, 2, 3]

"""Administrative commands at a server while a node is down or damaged."""

import pytest

from rafterd.cluster_map.requests import REQUESTS_MAX
from rafterd.multiraft.counters import GroupCounter, GroupState
from tests.sim.idle import kill
from tests.sim.scripted import ask, scripted


def test_commands_that_may_cost_a_quorum_need_force() -> None:
    with scripted() as cluster:
        kill(cluster, cluster.nodes[3])
        risky = ("RAFTER.REPLACE 2", "RAFTER.NODE REMOVE 2", "RAFTER.NODE REPLICATION 2")
        for reply in ask(cluster, 1, *risky):
            assert reply.startswith("NOQUORUM ")
            assert "(down or damaged: node 3)" in reply
        assert ask(cluster, 1, *[risky[0]] * (REQUESTS_MAX + 1))[-1].startswith("BUSY")
        assert "node 2 is up" in ask(cluster, 1, "RAFTER.REPLACE 2 force")[0]
        assert ask(cluster, 1, "RAFTER.NODE REPLICATION 2 FORCE") == ["OK"]


@pytest.mark.slow
def test_a_damaged_replica_does_not_count_for_a_quorum() -> None:
    with scripted() as cluster:
        kill(cluster, cluster.nodes[3])
        cluster.world.run_until(cluster.world.now + 3.0)
        shared = cluster.nodes[2]._shared
        for group in (0, 1):
            shared.set_group(group, GroupCounter.STATE, GroupState.DAMAGED)
            assert f"group {group} may have no quorum" in ask(cluster, 1, "RAFTER.REPLACE 3")[0]
            shared.set_group(group, GroupCounter.STATE, GroupState.SERVING)
        assert ask(cluster, 1, "RAFTER.REPLACE 3") == ["OK"]

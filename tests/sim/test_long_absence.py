"""A node is away for a day of writes, and comes back with what its disk has.

Between two bursts of writes the other nodes stand still while their clocks go on: to simulate each
tick of a day would take many minutes.
"""

from __future__ import annotations

import dataclasses

import pytest

from rafterd.testing.determinism import determined_by
from rafterd.testing.world import World
from tests.sim.idle import kill
from tests.sim.intents import Intent
from tests.sim.plans import make_plan
from tests.sim.simulation import DRAIN_SECONDS, Cluster

GROUPS = 4
AWAY = 2
HOURS = 24
HOUR_SECONDS = 3600
OPERATIONS_PER_HOUR = 60


def ask(cluster: Cluster, *command: bytes) -> object:
    """Return the reply to a command that may be repeated."""
    client = cluster._make_idle_client()
    cluster._ask_all(client, 0, [Intent("", None, (), command)])
    return client.answered[command]


def groups_of_absent_node(cluster: Cluster) -> list[int]:
    """Return the groups whose leaders count it among their members."""
    return [
        group
        for group in range(1, GROUPS + 1)
        for replica in cluster.live_replicas(group).values()
        if replica.is_leader and AWAY in replica.members
    ]


def write_for_a_day(cluster: Cluster) -> None:
    world, writer = cluster.world, cluster._make_idle_client()
    cluster.clients.append(writer)
    for _ in range(HOURS):
        for node in cluster.nodes.values():
            for loop in node.loops:
                loop.pause(HOUR_SECONDS)
        world.run_until(world.now + HOUR_SECONDS)
        cluster._come_back()
        for _ in range(3):
            world.wait(DRAIN_SECONDS, lambda: writer.is_ready)
            writer.ask([cluster.workload.next(0) for _ in range(OPERATIONS_PER_HOUR // 3)])
        world.wait(DRAIN_SECONDS, lambda: writer.is_ready)
    assert world.tally["operations ok"] > HOURS * OPERATIONS_PER_HOUR


@pytest.mark.parametrize(
    ("nodes", "kept"), [(3, GROUPS), pytest.param(4, 0, marks=pytest.mark.long)]
)
def test_a_node_that_was_away_for_a_day_of_writes_has_its_share_and_the_same_states(
    nodes: int, kept: int
) -> None:
    """Of three nodes it keeps its replicas meanwhile; a fourth node takes them over."""
    world = World(nodes)
    with determined_by(world):
        plan = make_plan(world.draw, ())
        plan = dataclasses.replace(
            plan, nodes=nodes, replication=3, groups=GROUPS, shards=1, databases=1,
            delay_seconds=(50e-6, 500e-6), sync_seconds=(100e-6, 3e-3), starts_old=False,
            has_moves=False, has_transactions=False,
            settings=plan.settings | {"snapshot.log_entries": 10},
        )  # fmt: skip
        cluster = Cluster(world, plan)
        for node in cluster.nodes.values():
            node.start()
        cluster._come_back()
        cluster._upgrade()
        ask(cluster, b"RAFTER.NODE", b"REPLICATION", b"3")
        for key, hours in (b"shorter", HOURS - 1), (b"longer", HOURS + 1):
            ask(cluster, b"SET", key, b"value", b"EX", b"%d" % (hours * HOUR_SECONDS))
        share = len(groups_of_absent_node(cluster))
        absent = cluster.nodes[AWAY]
        kill(cluster, absent)

        write_for_a_day(cluster)
        assert len(groups_of_absent_node(cluster)) == kept

        absent.is_kept_down = False
        absent.start()
        cluster._mover = cluster._make_mover()
        cluster._mover.finish()
        cluster._read_back()
        cluster._compare_replicas()
        cluster._check_history()
        world.raise_violation()
        assert len(groups_of_absent_node(cluster)) == share
        assert ask(cluster, b"MGET", b"shorter", b"longer") == [None, b"value"]

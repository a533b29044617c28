"""Three nodes with a dozen groups that nobody asks anything, and what can be seen of them."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from contextlib import contextmanager

from rafterd.multiraft.engine.replica import Replica
from rafterd.testing.determinism import determined_by
from rafterd.testing.world import World
from tests.sim.nodes import SimNode
from tests.sim.plans import make_plan
from tests.sim.simulation import Cluster

GROUPS = 12
TIMEOUT_TICKS = 12
TICK_SECONDS = 0.05
TIMEOUT_SECONDS = TIMEOUT_TICKS * TICK_SECONDS


@contextmanager
def running(
    seed: int, *, sleeps: bool = True, first_leader: str = "spread", batches_max: int = 0
) -> Iterator[Cluster]:
    """Run three nodes that nobody asks anything, until their groups sleep, if they do."""
    world = World(seed)
    with determined_by(world):
        plan = make_plan(world.draw, ())
        settings: dict[str, int | float | str] = plan.settings | {
            "raft.quiesce_after_ticks": int(sleeps),
            "raft.heartbeat_ticks": 2,
            "raft.first_leader": first_leader,
            "peer.idle_seconds": 10.0,
        }
        if batches_max:
            settings["raft.batches_in_flight_max"] = batches_max
        plan = dataclasses.replace(
            plan, nodes=3, replication=3, groups=GROUPS, tick_milliseconds=50,
            election_timeout_ticks=TIMEOUT_TICKS, delay_seconds=(50e-6, 500e-6),
            sync_seconds=(100e-6, 3e-3), settings=settings, buggify_chance=0.0,
            has_moves=False,
        )  # fmt: skip
        cluster = Cluster(world, plan)
        for node in cluster.nodes.values():
            node.start()
        # Longer than peers are waited for at the start, and groups have to be idle.
        world.run_until(8.0)
        assert len(sleeping(cluster)) == (3 * GROUPS if sleeps else 0)
        yield cluster
        world.raise_violation()


def replicas(cluster: Cluster) -> Iterator[tuple[int, Replica]]:
    """Yield the replicas of all data groups, with their nodes."""
    for group in range(1, GROUPS + 1):
        yield from cluster.live_replicas(group).items()


def sleeping(cluster: Cluster) -> list[tuple[int, int]]:
    return [(node, each.group) for node, each in replicas(cluster) if each.node.is_quiesced]


def leaders(cluster: Cluster, without: int = 0) -> dict[int, int]:
    """Return the leader of each group, as the nodes but one have it."""
    return {
        replica.group: node
        for node, replica in replicas(cluster)
        if node != without and replica.is_leader
    }


def kill(_cluster: Cluster, node: SimNode) -> None:
    node.is_kept_down = True
    node.kill()

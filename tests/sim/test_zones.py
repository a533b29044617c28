"""Leaders stay in the preferred zones, and group 0 survives the loss of a zone."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from rafterd.multiraft.leaders.leadership import SETTLED_SECONDS
from rafterd.testing.determinism import determined_by
from rafterd.testing.world import World
from tests.sim.idle import kill
from tests.sim.plans import make_plan
from tests.sim.scripted import bring_back, let_pass
from tests.sim.simulation import Cluster

GROUPS = range(4)


@contextmanager
def zoned(zones: str, leader_zones: str = "", first_leader: str = "spread") -> Iterator[Cluster]:
    """Run a node in the zone of each letter, until replicas and leaders have settled."""
    world = World(1)
    with determined_by(world):
        plan = make_plan(world.draw, ())
        settings: dict[str, int | float | str] = plan.settings | {
            "raft.quiesce_after_ticks": 1,
            "raft.heartbeat_ticks": 2,
            "raft.first_leader": first_leader,
            "peer.idle_seconds": 10.0,
            "cluster.leader_zones": leader_zones,
        }
        plan = dataclasses.replace(
            plan, nodes=len(zones), shards=1, replication=3, groups=GROUPS[-1],
            tick_milliseconds=100, election_timeout_ticks=10, delay_seconds=(50e-6, 500e-6),
            sync_seconds=(100e-6, 3e-3), settings=settings, buggify_chance=0.0, has_moves=False,
            starts_old=False,
        )  # fmt: skip
        cluster = Cluster(world, plan)
        for node, zone in zip(cluster.nodes.values(), zones, strict=True):
            node.settings["node.zone"] = zone
            node.start()
        world.run_until(SETTLED_SECONDS + 8)
        yield cluster
        world.raise_violation()


def leading_zones(cluster: Cluster) -> str:
    """Return the zone of the leader of each group, from group 0 on."""
    return "".join(
        str(cluster.nodes[node].settings["node.zone"])
        for group in GROUPS
        for node, replica in cluster.live_replicas(group).items()
        if replica.is_leader
    )


def terms(cluster: Cluster) -> list[int]:
    return [each.node.term for group in GROUPS for each in cluster.live_replicas(group).values()]


def test_the_second_zone_leads_until_the_first_is_back_and_then_leaders_rest() -> None:
    with zoned("cba", "a,b") as cluster:
        assert leading_zones(cluster) == "aaaa"
        let_pass(cluster, 20)
        kill(cluster, cluster.nodes[3])
        let_pass(cluster, 5)
        assert leading_zones(cluster) == "bbbb"
        bring_back(cluster.nodes[3])
        let_pass(cluster, SETTLED_SECONDS - 2)
        assert leading_zones(cluster) == "bbbb", "it has not been up for long enough"
        let_pass(cluster, 40)
        assert leading_zones(cluster) == "aaaa"
        settled = terms(cluster)
        let_pass(cluster, 30)
        assert terms(cluster) == settled


@pytest.mark.quick
def test_a_node_that_stops_hands_over_to_the_best_zone() -> None:
    with zoned("cba", "a,b", first_leader="none") as cluster:
        shard = cluster.nodes[3].shards[0]
        assert leading_zones(cluster) == "aaaa"
        shard.loop.enter(shard.services.host.leadership.begin_stop)
        shard.loop.enter(shard.services.host.leadership.hand_over)
        let_pass(cluster, 0.1)
        assert leading_zones(cluster) == "bbbb"


def test_all_groups_have_a_leader_without_the_largest_zone() -> None:
    with zoned("aaabc") as cluster:
        for node in (1, 2, 3):
            kill(cluster, cluster.nodes[node])
        let_pass(cluster, 5)
        assert len(leading_zones(cluster)) == len(GROUPS)

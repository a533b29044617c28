"""Reads by leases: answered without the others, but never by a leader that time has passed by."""

from __future__ import annotations

import dataclasses
import random
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from rafterd.testing.determinism import determined_by
from rafterd.testing.world import World
from tests.sim.clients import SimClient
from tests.sim.intents import Intent
from tests.sim.nodes import SimNode
from tests.sim.plans import make_plan, with_leases
from tests.sim.simulation import Cluster
from tests.support.scale import scaled

TICK_SECONDS = 0.05
TIMEOUT_TICKS = 12
TIMEOUT_SECONDS = TIMEOUT_TICKS * TICK_SECONDS
OLD, NEW = b"old", b"new"
SEEDS = range(1, 1 + scaled(2, 5))


class Scene:
    """Three nodes with leases, a leader, and a client that is connected to it."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.near = cluster._make_idle_client()
        self.far = cluster._make_idle_client()
        self.run(0.5)
        while self.far.node == self.near.node:
            self.far.move_on()
            self.run(0.5)
        self.leader: SimNode = cluster.nodes[self.near.node]
        self.probe = next(
            probe
            for probe in cluster.workload.probes()
            if cluster.live_replicas(cluster.workload.group_of(probe))[self.near.node].is_leader
        )

    def run(self, seconds: float) -> None:
        self.cluster.world.run_until(self.cluster.world.now + seconds)

    def write(self, client: SimClient, value: bytes) -> None:
        command = (b"SET", self.probe.command[1], value)
        client.ask([self.probe._replace(arguments=(value,), command=command)])

    def ask(self) -> None:
        """Let the client of the leader read."""
        command = (b"GET", self.probe.command[1])
        self.near.ask([Intent(self.probe.key, "read", (), command)])

    def answers(self) -> list[bytes]:
        """Return what that client has read."""
        found = self.near.history.operations
        return [operation.result for operation in found if operation.kind == "read"]

    def unplug(self) -> None:
        """Cut the leader off from the other nodes, not from its client."""
        for other in self.cluster.nodes.values():
            if other is not self.leader:
                self.cluster.network.cut(self.leader.host, other.host)
                self.cluster.network.cut(other.host, self.leader.host)

    def plug_in(self) -> None:
        for other in self.cluster.nodes.values():
            if other is not self.leader:
                self.cluster.network.heal(self.leader.host, other.host)
                self.cluster.network.heal(other.host, self.leader.host)


@contextmanager
def scene(seed: int, **settings: float | str) -> Iterator[Scene]:
    """Run three nodes without faults until the leader has had a write acknowledged."""
    world = World(seed)
    with determined_by(world):
        plan = with_leases(make_plan(world.draw, ()))
        fixed: dict[str, int | float | str] = {
            "raft.heartbeat_ticks": 2,
            "raft.first_leader": "spread",
            "raft.quiesce_after_ticks": 0,
            "client.request_timeout_seconds": 5.0,
            "peer.idle_seconds": 10.0,
        }
        plan = dataclasses.replace(
            plan, nodes=3, replication=3, groups=6, tick_milliseconds=50,
            election_timeout_ticks=TIMEOUT_TICKS, delay_seconds=(50e-6, 500e-6),
            sync_seconds=(100e-6, 3e-3), settings=plan.settings | fixed | settings,
            buggify_chance=0.0, has_moves=False,
        )  # fmt: skip
        cluster = Cluster(world, plan)
        for node in cluster.nodes.values():
            node.start()
        world.run_until(8.0)
        made = Scene(cluster)
        made.write(made.near, OLD)
        made.run(0.5)
        assert made.near.succeeded == {made.probe.key}
        yield made
        world.raise_violation()


@pytest.mark.quick
def test_a_leader_with_a_lease_answers_reads_without_the_others() -> None:
    with scene(1) as found:
        found.unplug()
        found.ask()
        found.run(TICK_SECONDS)
        assert found.answers() == [OLD]


def test_a_leader_that_is_cut_off_answers_no_read_once_others_may_lead() -> None:
    with scene(1) as found:
        found.unplug()
        found.run(TIMEOUT_SECONDS * 4 / 5)
        found.ask()
        found.run(TIMEOUT_SECONDS / 2)
        assert found.answers() == []


def test_without_leases_a_leader_needs_the_others() -> None:
    with scene(1, **{"raft.read_mode": "safe"}) as found:
        found.unplug()
        found.ask()
        found.run(TICK_SECONDS)
        assert found.answers() == []


@pytest.mark.parametrize("seed", SEEDS)
def test_a_paused_leader_serves_no_stale_read(seed: int) -> None:
    with scene(seed) as found:
        found.unplug()
        for loop in found.leader.loops:
            loop.pause(1e6)
        found.run(4 * TIMEOUT_SECONDS)
        found.write(found.far, NEW)
        found.run(TIMEOUT_SECONDS)
        assert found.far.succeeded == {found.probe.key}, "another one leads"
        # It comes while nobody is there to read it.
        found.ask()
        found.run(TICK_SECONDS)
        for loop in found.leader.loops:
            loop.resume()
        found.run(TICK_SECONDS)
        assert found.answers() == []
        found.plug_in()
        found.run(3.0)
        assert found.answers() == [NEW]


def test_a_pause_shorter_than_the_election_timeout_costs_no_leadership() -> None:
    with scene(1) as found:
        for loop in found.leader.loops:
            loop.pause(1e6)
        found.run(TIMEOUT_SECONDS / 2)
        for loop in found.leader.loops:
            loop.resume()
        # Its lease was void: one round of heartbeats answers this, and begins another.
        found.ask()
        found.run(TICK_SECONDS)
        assert found.answers() == [OLD]
        found.run(3 * TICK_SECONDS)
        found.unplug()
        found.ask()
        found.run(TICK_SECONDS)
        assert found.answers() == [OLD, OLD]


def test_a_lease_does_not_outlive_sleep() -> None:
    with scene(1, **{"raft.quiesce_after_ticks": 1}) as found:
        found.run(3 * TIMEOUT_SECONDS)
        group = found.cluster.workload.group_of(found.probe)
        replica = found.cluster.live_replicas(group)[found.leader.node]
        assert replica.node.is_quiesced
        found.unplug()
        found.ask()
        found.run(TICK_SECONDS)
        assert found.answers() == []


def stale_reads(seed: int) -> int:
    """Cut a leader off, and maybe stop it for a while; count its answers that came too late.

    Its clock is as slow and those of the others are as fast as they may be. One client reads from
    it all the time, and nobody writes there: reads would wait for writes that cannot be committed.
    """
    with scene(seed) as found:
        draw = random.Random(seed)
        for node in found.cluster.nodes.values():
            node.clock.drift(0.9 if node is found.leader else 1.1)
            for loop in node.loops:
                loop.replan()
        found.run(1.0 + draw.uniform(0.0, 2 * TICK_SECONDS))
        found.unplug()
        found.write(found.far, NEW)
        stop_seconds = draw.choice((0.0, draw.uniform(0.0, 4 * TIMEOUT_SECONDS)))
        stop_at = draw.uniform(0.0, TIMEOUT_SECONDS / 2)
        began = found.cluster.world.now
        is_stopped = False
        while (passed := found.cluster.world.now - began) < 6 * TIMEOUT_SECONDS:
            if is_stopped != (stop_at <= passed < stop_at + stop_seconds):
                is_stopped = not is_stopped
                for loop in found.leader.loops:
                    loop.pause(1e6) if is_stopped else loop.resume()
            found.ask()
            found.run(TICK_SECONDS / 10)
        (written,) = (
            operation.completed
            for operation in found.far.history.operations
            if operation.arguments == (NEW,)
        )
        assert written is not None
        return sum(
            operation.invoked > written and operation.result == OLD
            for operation in found.near.history.operations
        )


@pytest.mark.parametrize("seed", range(11, 11 + scaled(2, 10)))
def test_no_leader_answers_with_what_others_have_replaced(seed: int) -> None:
    assert stale_reads(seed) == 0

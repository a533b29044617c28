"""An operator who keeps adding, draining and removing nodes, and changing the replica count.

At the end all nodes serve, with the replicas spread evenly, and none has a replica that the map
does not know.
"""

from __future__ import annotations

from rafter_kv.replica_placement import next_move
from rafterd.cluster_map.layout import Stage
from rafterd.cluster_map.layout_changes import (
    is_as_founded,
    placement_of,
    replication_of,
    serving_nodes,
)
from rafterd.cluster_map.records import MapState
from rafterd.cluster_map.requests import ATTEMPT_SECONDS, ATTEMPTS
from rafterd.cluster_map.sharding_changes import unused_groups
from rafterd.multiraft.placement import node_of
from rafterd.testing.world import World
from tests.sim.clients import SimClient
from tests.sim.growth import Growth
from tests.sim.intents import Intent
from tests.sim.nodes import SimNode, newest_map
from tests.sim.plans import Plan
from tests.sim.steps import in_flight

PAUSE_SECONDS = (0.2, 2.0)
LOOK_SECONDS = 0.05
FINISH_SECONDS = 90.0
NODES_MAX = 7
"""The maximum number of nodes; more would only be slower."""
MOVED = "placement settled"
"""Counts the groups that have reached their placement."""
OF_DISKS = frozenset({"bit flip", "damage", "misdirected read", "lost disk"})


class Mover:
    """Changes where replicas are, from the beginning to `finish`."""

    def __init__(
        self,
        world: World,
        nodes: dict[int, SimNode],
        plan: Plan,
        client: SimClient,
        growth: Growth,
    ) -> None:
        self._world = world
        self._nodes = nodes
        self._plan = plan
        self._client = client
        self._growth = growth
        # A group that loses one of two replicas has no majority.
        self._replicas_min = min(3, plan.replication) if OF_DISKS & {*plan.fault_kinds} else 1
        self._settled: dict[int, int] = {}
        client.left = 0
        self._is_over = False
        # Until then a request may still be executed that nobody waits for.
        self._late_until = 0.0
        self._wait()
        self._look()

    def _wait(self) -> None:
        self._world.after(self._world.between(*PAUSE_SECONDS), self._work)

    def _work(self) -> None:
        if self._is_over:
            return
        self._ask(self._next())
        self._wait()

    def _next(self) -> Intent:
        """Draw what to ask for."""
        draw = self._world.draw
        if self._growth.invitation is not None:
            return self._growth.invitation
        node = draw.choice(sorted(self._nodes))
        replicas = draw.randint(self._replicas_min, max(self._replicas_min, len(self._nodes)))
        if len(self._nodes) < NODES_MAX and draw.random() < 0.25:
            return self._growth.invite()
        return _request(
            *draw.choice(
                (
                    (b"DRAIN", node), (b"REMOVE", node), (b"SERVE", node), (b"SERVE", node),
                    (b"REPLICATION", replicas),
                )
            )
        )  # fmt: skip

    def _ask(self, intent: Intent) -> None:
        if self._client.is_idle:
            self._client.ask([intent])
        elif self._world.chance(0.5):
            self._client.move_on()  # maybe its node is cut off
            self._late_until = self._world.now + ATTEMPTS * ATTEMPT_SECONDS

    def _look(self) -> None:
        """Do what an operator does once the cluster has answered, or has done its part."""
        invitation = self._growth.invitation
        if invitation is not None and invitation.command in self._client.answered:
            self._growth.welcome(self._client.answered[invitation.command])
        state = newest_map(self._nodes)
        if state is not None:
            self._growth.poll(state)
            self._count(state)
        self._world.after(LOOK_SECONDS, self._look)

    def _count(self, state: MapState) -> None:
        """Count completed moves: a campaign without any would not test them."""
        for group, placement in state.layout.placements.items():
            if placement.is_settled and placement.version > self._settled.get(group, 0):
                self._settled[group] = placement.version
                self._world.tally[MOVED] += 1

    def steps(self) -> set[str]:
        """Return the changes in progress, according to the newest map."""
        state = newest_map(self._nodes)
        return set() if state is None else in_flight(state)

    def finish(self) -> None:
        """Return all remaining nodes to service, and wait until the cluster settles."""
        self._is_over = True
        self._insist()
        self._world.wait(FINISH_SECONDS, self._is_finished)
        unfinished = self._unfinished()
        if unfinished:
            self._world.violated(f"replicas are not where they should be: {unfinished}")

    def _is_finished(self) -> bool:
        """Tell whether all is as it should be, and no earlier request can change that any more."""
        is_late = not self._client.is_idle or self._world.now < self._late_until
        return not is_late and not self._unfinished()

    def _insist(self) -> None:
        """Repeat the requests that have not taken effect."""
        state = newest_map(self._nodes)
        if state is None:
            return
        drained = [
            node for node, plan in state.layout.plans.items() if plan.stage is Stage.DRAINING
        ]
        if self._growth.invitation is not None:
            self._ask(self._growth.invitation)
        elif drained:
            self._ask(_request(b"SERVE", drained[0]))
        elif replication_of(state) != self._replication(state):
            self._ask(_request(b"REPLICATION", self._replication(state)))
        elif self._is_finished():
            return
        self._world.after(0.5, self._insist)

    def _replication(self, state: MapState) -> int:
        """Return the final replica count: the initial one, if there are enough nodes."""
        serving = len(serving_nodes(state))
        # Who goes on alone is to have all groups.
        return serving if self._plan.ends_alone else min(self._plan.replication, serving)

    def _unfinished(self) -> str:
        """Describe the unfinished changes; empty if there are none."""
        state = newest_map(self._nodes)
        if state is None or replication_of(state) != self._replication(state):
            return "another number of replicas is wanted"
        if self._growth.invitation is not None:
            return "a node is being invited"
        if state.nodes.keys() != self._nodes.keys() or serving_nodes(state) != [*state.nodes]:
            return f"nodes have not left or joined: {state.nodes.keys()}, {state.layout.plans}"
        if not all(record.incarnation for record in state.nodes.values()):
            return "a node has not joined"
        members = {}
        for group in state.groups:
            placement = placement_of(state, group)
            if not placement.is_settled:
                return f"group {group} is not settled: {placement}"
            members[group] = [*map(node_of, placement.replicas)]
        unused = unused_groups(state)
        for groups in filter(None, (members.keys() - unused, unused)):  # each spread by itself
            spread = {group: members[group] for group in sorted(groups)}
            move = next_move(spread, dict.fromkeys(self._nodes, ""), self._replication(state))
            if move is not None and not is_as_founded(state):
                return f"{move} is left"
        for number, node in self._nodes.items():
            present = {group for shard in node.shards.values() for group in _groups(shard)}
            expected = {group for group, nodes in members.items() if number in nodes}
            if present != expected and not node.is_damaged:
                return f"node {number} has the groups {sorted(present)}, not {sorted(expected)}"
        return ""


def _request(action: bytes, number: int) -> Intent:
    force = () if action == b"SERVE" else (b"FORCE",)
    return Intent("", None, (), (b"RAFTER.NODE", action, b"%d" % number, *force))


def _groups(shard: object) -> set[int]:
    """Return the data groups that a shard has anything of."""
    host = shard.services.host  # type: ignore[attr-defined]
    return {*host.engine.replicas, *host.store.groups()} - {0}

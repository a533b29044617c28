"""An operator who reshards all the time, and aims faults and load at the steps of migrations."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence

from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.slots import SLOT_COUNT, slot_of
from rafterd.cluster_map.records import MapState
from rafterd.cluster_map.requests import ATTEMPT_SECONDS, ATTEMPTS
from rafterd.cluster_map.sharding_changes import CANCELLED, table_of
from rafterd.testing.world import World
from tests.sim.clients import SimClient
from tests.sim.faults import Faults
from tests.sim.gateways import Entrances, SimGateway
from tests.sim.intents import Intent
from tests.sim.nodes import SimNode, newest_map
from tests.sim.ownership import COPYING, Ownership
from tests.sim.plans import Plan

COMMITTED = "migrations committed"
ABORTED = "migrations aborted"
CREATED = "groups created"
GROUPS_MAX = 4
"""No groups are created beyond so many."""
LOOK_SECONDS = 0.05
PATIENCE_SECONDS = 1.0
FINISH_SECONDS = 90.0
CANCEL_CHANCE = 0.15
"""For each goal."""
STRIKE_CHANCE = 0.15
BURST_CHANCE = 0.6
RACE_CHANCE = 0.25
"""All for each step of a migration."""
LOST_REPLIES_CHANCE = 0.2
"""For each chunk."""


class Migrator:
    """Sends RAFTER.RESHARD through `client` from `begin` to `stop`. `tags` are in busy slots."""

    def __init__(
        self,
        world: World,
        plan: Plan,
        nodes: Mapping[int, SimNode],
        entrances: Entrances,
        ownership: Ownership,
        faults: Faults,
        client: SimClient,
        tags: Sequence[bytes],
    ) -> None:
        self._world = world
        self._plan = plan
        self._nodes = nodes
        self._entrances = entrances
        self._ownership = ownership
        self._faults = faults
        self._client = client
        self._tags = tags
        self._load: Sequence[SimClient] = ()
        self._race: Callable[[], None]
        self._leaders: dict[int, int] = {}
        """By group, the node that applied its latest step."""
        self._is_over = False
        self._asked: tuple[bytes, ...] = ()
        self._asked_seconds = 0.0
        self._late_until = 0.0
        """Until then an unanswered request may still be executed."""

    def begin(self, load: Sequence[SimClient], race: Callable[[], None]) -> None:
        self._race = race
        self._load = [*load]
        self._ownership.on_step = self._on_step
        self._look()

    def stop(self) -> None:
        """Set no further goal."""
        self._is_over = True

    def _look(self) -> None:
        world, state = self._world, newest_map(self._nodes)
        world.after(LOOK_SECONDS, self._look)
        if not self._client.is_idle:
            if world.now > self._asked_seconds + PATIENCE_SECONDS:
                self._client.move_on()
            return
        self._note_answer()
        if state is None or not state.groups:
            return
        if self._plan.expects_no_errors and state.sharding.error not in ("", CANCELLED):
            world.violated(f"a resharding fails without any fault: {state.sharding.error}")
        if not (self._is_over or state.sharding.is_running):
            self._ask(self._next_goal(state))
            if world.chance(CANCEL_CHANCE):
                world.after(world.draw.uniform(0.05, 0.8), self._ask, "CANCEL")

    def _note_answer(self) -> None:
        if self._asked and self._client.answered.pop(self._asked, None) is None:
            self._late_until = self._asked_seconds + ATTEMPTS * ATTEMPT_SECONDS
        self._asked = ()

    def _ask(self, arguments: str) -> None:
        if self._client.is_ready:
            self._note_answer()
            self._asked = (b"RAFTER.RESHARD", *arguments.encode().split())
            self._asked_seconds = self._world.now
            self._client.ask([Intent("", None, (), self._asked)])

    def _next_goal(self, state: MapState) -> str:
        """Draw an even layout, a merge, or a move of one busy slot or of the slots around it."""
        draw, table = self._world.draw, table_of(state)
        groups = range(1, len(state.groups) + 1 + (len(state.groups) < GROUPS_MAX))
        slot = slot_of(draw.choice(self._tags))
        source = table.group_by_slot[slot]
        target = draw.choice([group for group in groups if group != source])
        luck = draw.random()
        if luck < 0.2:
            return str(draw.choice([count for count in groups if count != len(table.groups)]))
        if luck < 0.45:
            ranges = [f"{first}-{last}" for _, first, last in table.ranges_of(source)]
            return f"MOVE {target} {' '.join(ranges)}"
        width = 0 if luck < 0.55 else draw.randrange(SLOT_COUNT // 3)
        return f"MOVE {target} {max(slot - width, 0)}-{min(slot + width, SLOT_COUNT - 1)}"

    def _on_step(self, step: str, node: int, group: int) -> None:
        """A handover takes milliseconds: random faults and commands would seldom meet it."""
        world = self._world
        world.note(f"migration: {step}, group {group} at node {node}")
        self._leaders.pop(group, None)
        self._leaders[group] = node
        if self._is_over:
            return
        if world.chance(BURST_CHANCE):
            client = world.draw.choice(self._load)
            for _ in range(2):
                world.after(world.between(1e-4, 0.1), client.hurry)
        if world.chance(RACE_CHANCE):
            world.after(0.0, self._race)
        if step == COPYING and self._plan.fault_kinds and world.chance(LOST_REPLIES_CHANCE):
            self._lose_replies()
        if world.chance(STRIKE_CHANCE):
            group, node = world.draw.choice([*self._leaders.items()][-2:])
            delay_seconds = world.draw.choice((0.0, world.between(1e-4, 0.02)))
            world.after(delay_seconds, self._faults.strike, node, group, step)

    def _lose_replies(self) -> None:
        """Have commands executed before the handover, and their router ask again after it."""
        world = self._world
        node = self._entrances.get(world.draw.choice(self._load).node)
        if node is not None:
            world.note(f"node {node.node} loses replies")
            node.message_faults.loses_replies_until = world.now + world.between(0.1, 1.5)
            for client in self._load:
                if client.node == node.node:
                    world.after(0.0, client.hurry)

    def finish(self) -> None:
        """Check that the last resharding ends by itself, and leaves nothing behind."""
        world = self._world
        world.wait(FINISH_SECONDS, lambda: not self._asked and world.now >= self._late_until)
        self.check_end()
        state = newest_map(self._nodes)
        assert state is not None
        world.tally[COMMITTED] += state.sharding.completed
        world.tally[ABORTED] += state.sharding.aborted
        world.tally[CREATED] += len(state.sharding.created)

    def check_end(self) -> None:
        """Wait until all shards and replicas agree on the table, and check the replicas' keys."""
        self._world.wait(FINISH_SECONDS, lambda: not any(self._unfinished()))
        for problem in self._unfinished():
            self._world.violated(f"long after the last fault, {problem}")
        for node, group, machine in self._machines():
            self._ownership.check_keys(node, group, machine)

    def _unfinished(self) -> Iterator[str]:
        state, table = newest_map(self._nodes), self._ownership.table
        if state is None or state.sharding.is_running or table_of(state) != table:
            yield f"the resharding has not ended with {table}: {state and state.sharding}"
        for node in self._nodes.values():
            for shard in node.shards.values():
                rerouter = shard.services.host.rerouter
                if not node.is_damaged and (rerouter.table != table or rerouter._is_busy):
                    yield f"shard {shard.name} reroutes, or has the outdated {rerouter.table}"
        for gateway in self._entrances.values():
            if isinstance(gateway, SimGateway) and gateway.shard is not None:
                rerouter = gateway.shard.services.host.rerouter
                if rerouter.table != table or rerouter._is_busy:
                    yield f"gateway {gateway.node} reroutes, or has the outdated {rerouter.table}"
        for number, group, machine in self._machines():
            own = machine.migration.table
            if machine.migration.moving is not None or machine.is_mid_entry:
                yield f"group {group} still has moving slots at node {number}"
            if own is not None and own.ranges_of(group) != table.ranges_of(group):
                yield f"group {group} has {own} at node {number}, and the cluster {table}"

    def _machines(self) -> Iterator[tuple[int, int, KeyValueMachine]]:
        for number, node in self._nodes.items():
            for shard in node.shards.values():
                for group, replica in shard.services.engine.replicas.items():
                    if isinstance(replica.machine, KeyValueMachine):
                        yield number, group, replica.machine

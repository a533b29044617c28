"""Decides the next step of a resharding. For the leader of the system group, in shard 0.

Everything that must survive a change of leader is in the map: the goal and the running migration.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_kv.replica_placement.room import Room
from rafter_kv.replica_placement.shards import NewGroups
from rafter_kv.slot_table import SlotTable
from rafterd.cluster_map.layout import PlaceGroup
from rafterd.cluster_map.layout_changes import placement_of, replication_of, shards_of_nodes
from rafterd.cluster_map.machine import apply_command
from rafterd.cluster_map.messages import Row
from rafterd.cluster_map.records import Command, MapState
from rafterd.cluster_map.sharding import (
    TEXT_LENGTH_MAX,
    CreateGroups,
    EndGoal,
    Goal,
    MigrationProgress,
    Mode,
    MoveSlots,
    SetAutomatic,
    SpreadSlots,
    StartMigration,
)
from rafterd.cluster_map.sharding_changes import goal_refusal, possible_members, table_of
from rafterd.multiraft.placement import node_of
from rafterd.split_policy.advisor import Advisor
from rafterd.split_policy.free_space import NoSpaceError
from rafterd.split_policy.moves import Move, is_even

logger = logging.getLogger(f"rafter.{__name__}")

GROUPS_AHEAD: Final = 16
"""How many groups are created at a time. They elect their leaders during earlier migrations."""
DECISION_SECONDS: Final = 30.0
"""An automatic decision is dropped if its target is not ready within this time."""
RECOVERY_SECONDS: Final = 10.0
"""A lack of space this soon after a migration ends no goal, since its source may still be freeing
the moved keys, and a cache may still be evicting."""


@dataclass(eq=False, repr=False)
class Resharder:
    """Turns the goal, the policy's decisions and the reports of migrations into commands.

    With `is_automatic`, a cluster that nobody has resharded becomes automatic. `present` returns
    the connected nodes. `lead(node, group)` asks a node to take over a group. `room` is
    `RoomWatch.room`; without it, everything fits. `pace` is `PaceControl.follow`.
    """

    advisor: Advisor
    is_automatic: bool
    present: Callable[[], Collection[int]]
    lead: Callable[[int, int], object]
    now_seconds: Callable[[], float]
    leader_zones: Callable[[], Sequence[str]] = tuple
    room: Callable[[MapState], Room | None] = lambda state: Room.unlimited(state.nodes)
    pace: Callable[[Room, int, bool], None] = lambda *_: None

    def __post_init__(self) -> None:
        self._report = MigrationProgress(0)
        self._waiting = ""
        self._migrated_seconds = -math.inf
        # An automatic move whose target is being prepared, its number, and its deadline.
        self._decision: tuple[Move, int, float] | None = None
        self._new_groups: tuple[object, NewGroups] | None = None

    def take_report(self, report: MigrationProgress) -> None:
        """Remember the progress of a migration, unless a later stage is already known."""
        self._report = max(
            report, self._report, key=lambda each: (each.number, each.is_over, each.is_committed)
        )

    def next_change(self, state: MapState) -> Command | None:
        """Return the next command, if any. Call it several times a second with the current map."""
        sharding = state.sharding
        self._waiting = ""
        self._pace_writes(state)
        if sharding.migration is not None:
            self._migrated_seconds = self.now_seconds()
            return None if apply_command(state, self._report) is state else self._report
        if sharding.goal is not None:
            try:
                return self._toward(state, sharding.goal)
            except NoSpaceError as error:
                text = str(error)[:TEXT_LENGTH_MAX]
                if self.now_seconds() >= self._migrated_seconds + RECOVERY_SECONDS:
                    return EndGoal(text)
                self._waiting = text
                return None
        if sharding.mode is Mode.AUTO:
            return self._automatic(state)
        return SetAutomatic() if sharding.mode is Mode.FOUNDED and self.is_automatic else None

    def describe(self, state: MapState) -> Row:
        """Return the reply to RAFTER.RESHARD STATE."""
        sharding, table = state.sharding, table_of(state)
        goal, report = sharding.goal, self._report
        number = source = target = slots = 0
        if sharding.migration is not None:
            source, target, before, after, _ = sharding.migration.unpack()
            slots = after.group_by_slot.count(target) - before.group_by_slot.count(target)
            number = sharding.number
        if report.number != number:
            report = MigrationProgress(number)
        return {
            b"mode": sharding.mode.name.lower().encode(),
            b"wanted_groups": goal.groups if isinstance(goal, SpreadSlots) else 0,
            b"running": int(sharding.is_running),
            b"epoch": table.epoch,
            b"table": table.pack(),
            b"groups": len(state.groups),
            b"active_groups": len(table.groups),
            b"migration": number,
            b"source": source,
            b"target": target,
            b"slots": slots,
            b"percent": report.percent,
            b"copied_bytes": report.copied_bytes,
            b"waiting": (report.error or self._waiting).encode(),
            b"error": sharding.error.encode(),
            b"completed": sharding.completed,
            b"aborted": sharding.aborted,
            b"can_spread": int(_can_spread(state)),
            b"spreading": int(_can_spread(state) and self.advisor.is_relieving),
        }

    def plan(self, state: MapState, count: int) -> list[Row] | str | None:
        """Return the migrations that would make this many even groups, or why that is refused.

        Returns None while figures from the nodes are awaited.
        """
        refusal = goal_refusal(state, SpreadSlots(count))
        if refusal:
            return refusal
        if (room := self._room_for_request(state)) is None:
            return None
        try:
            members = partial(self._members, state)
            moves = self.advisor.plan_even(table_of(state), count, members, room)
        except NoSpaceError as error:
            return str(error)[:TEXT_LENGTH_MAX]
        if moves is None:
            return None
        return [
            {
                b"source": move.source,
                b"target": move.target,
                b"slots": len(move.slots),
                b"data_bytes": move.size_bytes,
            }
            for move in moves
        ]

    def _pace_writes(self, state: MapState) -> None:
        if _can_spread(state) and (room := self.room(state)) is not None:
            migration = state.sharding.migration
            self.pace(room, 0 if migration is None else migration.target, self.advisor.is_relieving)

    def _room_for_request(self, state: MapState) -> Room | None:
        """Await the room only while replicas move. Otherwise the advisor's figures are stricter."""
        is_settled = all(each.is_settled for each in state.layout.placements.values())
        return Room.unlimited(state.nodes) if is_settled else self.room(state)

    def _toward(self, state: MapState, goal: Goal) -> Command | None:
        if (room := self._room_for_request(state)) is None:
            return None
        table, members = table_of(state), partial(self._members, state)
        if isinstance(goal, MoveSlots):
            whole = _next_explicit(table, goal)
            if whole is None:
                return EndGoal()
            move, last_group = self.advisor.fit(table, whole, members, room), goal.target
        elif is_even(table, goal.groups):
            return EndGoal()
        else:
            last_group = goal.groups
            move = self.advisor.next_even(table, goal.groups, members, room)
        return None if move is None else self._step(state, move, last_group)

    def _automatic(self, state: MapState) -> Command | None:
        number, now_seconds = state.sharding.number, self.now_seconds()
        room = self.room(state) if _can_spread(state) else Room.unlimited(state.nodes)
        if room is None:
            return None
        decision = self._decision
        if decision is None or decision[1] != number or decision[2] < now_seconds:
            members, zones = partial(self._members, state), self._zones(state)
            table, leader_zones = table_of(state), self.leader_zones()
            move = self.advisor.next_automatic(table, members, zones, leader_zones, room)
            if move is None:
                return None
            decision = self._decision = move, number, now_seconds + DECISION_SECONDS
        move = decision[0]
        nodes = move.nodes or self._members(state, move.target)
        if any(move.size_bytes > room.spare_bytes(node, 1) for node in nodes):
            self._decision = None  # replicas or writes have taken the space since the decision
            return None
        command = self._step(state, move)
        if command is not None and isinstance(apply_command(state, command), str):
            self._decision = None  # the nodes have changed since the decision
            return None
        return command

    def _step(self, state: MapState, move: Move, last_group: int = 0) -> Command | None:
        """Create and place the target of a move, then start its migration."""
        source, target, number = move.source, move.target, state.sharding.number
        if target not in state.groups:
            return self._create(state, move, max(target, last_group))
        if move.nodes:
            if [*move.nodes] != self._members(state, target):
                return PlaceGroup(target, [*move.nodes])
            if not placement_of(state, target).is_settled:
                return None
            self.lead(move.nodes[0], target)
        logger.info(
            LogEvent(
                "migration starts",
                number=number, source=source, target=target, slots=len(move.slots),
            )
        )  # fmt: skip
        after = table_of(state).with_moved(number, move.slots, target)
        return StartMigration(source, target, after.pack())

    def _create(self, state: MapState, move: Move, last_group: int) -> CreateGroups | None:
        first, replication = len(state.groups) + 1, replication_of(state)
        members = [
            [*(move.nodes if move.nodes and group == move.target else self._members(state, group))]
            for group in range(first, last_group + 1)[:GROUPS_AHEAD]
        ]
        present = {*self.present()}
        for nodes in members:
            if len(nodes) < replication or 2 * len(present.intersection(nodes)) <= len(nodes):
                self._waiting = (
                    f"a new group needs {replication} nodes that are not being drained or "
                    "replaced, and a majority of them up"
                )
                return None
        return CreateGroups(first, members)

    def _members(self, state: MapState, group: int) -> Sequence[int]:
        """Return the nodes of a group, or those that it would be created on."""
        if group in state.groups:
            return [*map(node_of, placement_of(state, group).replicas)]
        leader_zones = self.leader_zones()
        basis = state, {*self.present()}, leader_zones
        if self._new_groups is None or self._new_groups[0] != basis:
            members = (self._members(state, each) for each in state.groups)
            zones, shards = self._zones(state), shards_of_nodes(state)
            new = NewGroups(members, zones, shards, replication_of(state), leader_zones)
            self._new_groups = basis, new
        return self._new_groups[1].members(group)

    def _zones(self, state: MapState) -> dict[int, str]:
        """Return the nodes for new groups with their zones: connected ones, if there are enough."""
        possible, present = possible_members(state), self.present()
        nodes = [node for node in possible if node in present]
        if len(nodes) < replication_of(state):
            nodes = possible
        return {node: state.layout.plan(node).zone for node in nodes}


def _can_spread(state: MapState) -> bool:
    """Return whether automatic migrations can bring data to nodes that do not have it."""
    return state.sharding.mode is Mode.AUTO and len(state.nodes) > replication_of(state)


def _next_explicit(table: SlotTable, goal: MoveSlots) -> Move | None:
    """Return the move from the first group that still owns slots of the goal."""
    owners = table.group_by_slot
    slots = [slot for first, last in goal.ranges for slot in range(first, last + 1)]
    source = next((owners[slot] for slot in slots if owners[slot] != goal.target), 0)
    if not source:
        return None
    return Move(source, goal.target, tuple(slot for slot in slots if owners[slot] == source))

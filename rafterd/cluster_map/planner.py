"""Decides which replicas move next. For the leader of the system group, on the loop of shard 0."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from rafter_core.log_event import LogEvent
from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.replica_placement.plan import permit_requests, planned_moves
from rafter_kv.replica_placement.quorum_risks import listed
from rafter_kv.replica_placement.room import Room
from rafter_kv.replica_placement.shards import has_crowded_shard
from rafter_kv.replica_placement.spread import Load, Move, Steps
from rafterd.cluster_map.layout import PlaceGroup, Placement
from rafterd.cluster_map.layout_changes import (
    is_as_founded,
    placement_of,
    replication_of,
    serving_nodes,
    shards_of_nodes,
)
from rafterd.cluster_map.records import MapState
from rafterd.cluster_map.sharding_changes import unused_groups
from rafterd.multiraft.placement import SYSTEM_GROUP, generation_of, node_of

logger = logging.getLogger(f"rafter.{__name__}")

MOVES_MAX: Final = 2
"""The limit on concurrent membership changes, each of which copies a group's data."""
LOADS_SECONDS: Final = 60.0
"""How often a cluster without moves is checked for changed loads."""
ROOM_SECONDS: Final = 3.0
"""How often a move that found no room is tried again."""

ZONE_SECONDS: Final = 10.0
"""How long a node has to announce its zone after it has connected."""


class _Basis(NamedTuple):
    """The inputs of a plan, besides the replica placement."""

    zones: dict[int, str]
    leader_zones: Sequence[str]
    replication: int
    lost: frozenset[int]
    replaced: frozenset[int]
    sharding_version: int


class Planner:
    """Plans replica moves after the cluster has changed or lost a node.

    A node counts as lost when it has been away for `away_seconds`; with 0 it never does. `loads`
    gets the nodes that may have replicas, and returns the groups' loads. `leader_zones` returns
    the setting of that name. `room` is `RoomWatch.room`; without it, everything fits.

    A plan is computed incrementally while it is executed. It is discarded when nodes join, leave or
    are lost, when a group is not where the plan has left it, and when a move no longer fits.
    """

    def __init__(
        self,
        away_seconds: float,
        now_seconds: Callable[[], float],
        loads: Callable[[Collection[int]], Mapping[int, Load]] = lambda _: {},
        leader_zones: Callable[[], Sequence[str]] = tuple,
        room: Callable[[MapState], Room | None] = lambda state: Room.unlimited(state.nodes),
    ) -> None:
        self._room = room
        self._unplaced: set[int] = set()
        self._awaits_room = False
        self._planned_room = Room({})
        self.presence = Presence(away_seconds, now_seconds)
        self._now_seconds = now_seconds
        self._loads = loads
        self._leader_zones = leader_zones
        self._plan: Steps | None = None
        self._basis: _Basis | None = None
        # The map for which the plan was made, and the next move, which may have to wait.
        self._planned = MapState()
        self._next: Move | None = None
        self._as_founded: MapState | None = None
        # The last inputs that produced no move, and when that result expires.
        self._settled: tuple[MapState, _Basis] | None = None
        self._settled_until_seconds = 0.0
        # The groups that move, and the placements in which they were found.
        self._unsettled: tuple[Mapping[int, Placement], frozenset[int]] = ({}, frozenset())

    def next_change(self, state: MapState, present: Collection[int]) -> PlaceGroup | None:
        """Return the next command that moves a replica, None if there is nothing to move now.

        `present` are the nodes that are connected. Call it several times a second.
        """
        lost = self.presence.lost_nodes(state, present)
        if self.presence.awaits_zone(state):
            return None
        if self._is_settled(state, lost):
            return None
        if not lost and (state is self._as_founded or _needs_no_plan(state)):
            self._as_founded = state
            return None
        basis = _basis_of(state, lost, self._leader_zones())
        moving = self._moving(state, basis)
        if _count_copying(state, moving) >= MOVES_MAX or not basis.zones:
            return None
        if (room := self._room(state)) is None:
            return None
        if self._plan is None or basis != self._basis:
            self._planned_room = room.copy()
            self._plan = self._steps(state, basis, {*moving, *basis.replaced}, self._planned_room)
            self._basis, self._planned, self._next = basis, state, None
        move = self._next_move(state, basis)
        if move is None or move.group in moving:
            return None
        self._next = None
        placement = placement_of(state, move.group)
        if [*map(node_of, placement.replicas)] != [*move.before]:
            self._plan = None
            return None
        room = room.copy()
        room.requested = self._planned_room.requested
        is_repair = sum(node in basis.zones for node in move.before) < basis.replication
        if not all(room.fits(move.group, node, is_repair) for node in move.nodes):
            self._plan = None
            return None
        return PlaceGroup(move.group, move.nodes)

    def _is_settled(self, state: MapState, lost: frozenset[int]) -> bool:
        settled = self._settled
        return (
            settled is not None
            and settled[0] is state
            and (settled[1].lost, settled[1].leader_zones) == (lost, self._leader_zones())
            and self._now_seconds() < self._settled_until_seconds
        )

    def _moving(self, state: MapState, basis: _Basis) -> frozenset[int]:
        """Return the groups that are changing their members, and stay as they are until then."""
        placements = state.layout.placements
        if placements is not self._unsettled[0]:
            unsettled = (item.group for item in placements.values() if not item.is_settled)
            self._unsettled = placements, frozenset(unsettled) - {SYSTEM_GROUP}
        # A group that moves to a node which has gone since gets another one.
        return frozenset(
            group
            for group in self._unsettled[1]
            if basis.zones.keys() >= {*map(node_of, placements[group].replicas)}
        )

    def _steps(self, state: MapState, basis: _Basis, fixed: set[int], room: Room) -> Steps:
        """Balance the groups with slots, and then the empty groups separately."""
        unused, unplaced = unused_groups(state), set[int]()
        used = [group for group in state.groups if group not in unused]
        is_limited = any(map(room.limit_bytes, basis.zones))
        unmeasured = {*used} - room.sizes.keys() if is_limited else set()
        fixed |= unmeasured
        keeps_replicas = not basis.lost and is_as_founded(state)
        yield from permit_requests(room, basis.zones, basis.replication, {*serving_nodes(state)})
        for groups, loads in ((used, self._loads(basis.zones)), (sorted(unused), {})):
            shards = shards_of_nodes(state) if groups is used else None
            yield from planned_moves(
                _members(state, groups, basis.lost, fixed),
                basis.zones, basis.replication, fixed, loads, basis.leader_zones, room, unplaced,
                shards, keeps_replicas=keeps_replicas,
            )  # fmt: skip
        self._awaits_room = room.has_refused or bool(unmeasured)
        if unplaced - self._unplaced:
            advice = "start or add a node in the same zone, or free memory and disk space there"
            logger.warning(LogEvent("replica fits nowhere", groups=listed(unplaced), advice=advice))
        self._unplaced = unplaced

    def _next_move(self, state: MapState, basis: _Basis) -> Move | None:
        """Return the next move, if it is found within one loop iteration's budget."""
        steps_left = STEPS_PER_SLICE
        while self._next is None and self._plan is not None and steps_left > 0:
            item = next(self._plan, None)
            if item is None:
                self._plan = None
                if self._planned is state:
                    self._settled = state, basis
                    seconds = ROOM_SECONDS if self._awaits_room else LOADS_SECONDS
                    self._settled_until_seconds = self._now_seconds() + seconds
            elif isinstance(item, Move):
                self._next = item
            else:
                steps_left -= item
        return self._next


def _needs_no_plan(state: MapState) -> bool:
    """Whether the cluster has its initial replicas and leaders, and no shard leads too much."""
    if not is_as_founded(state):
        return False
    used = state.groups.keys() - unused_groups(state)
    leaders = {group: node_of(placement_of(state, group).replicas[0]) for group in used}
    if any(node != state.groups[group].members[0] for group, node in leaders.items()):
        return False
    shards = shards_of_nodes(state)
    return not (all(shards.values()) and has_crowded_shard(leaders, shards))


def _count_copying(state: MapState, moving: frozenset[int]) -> int:
    """Count the groups that move, except those whose repair may wait for a majority."""
    placements = (state.layout.placements[group] for group in moving)
    return sum(not item.superseded(item.leaving) for item in placements)


def _basis_of(state: MapState, lost: frozenset[int], leader_zones: Sequence[str]) -> _Basis:
    zones = {
        node: state.layout.plan(node).zone
        for node in serving_nodes(state)
        if state.nodes[node].incarnation and node not in lost
    }
    replaced = (group for item in state.replacements.values() for group in item.pending)
    return _Basis(
        zones,
        leader_zones,
        replication_of(state),
        lost,
        frozenset(replaced),
        state.sharding.version,
    )


def _members(
    state: MapState, groups: Iterable[int], lost: frozenset[int], fixed: set[int]
) -> Iterator[tuple[int, list[int]]]:
    """Yield the nodes of each group; add the groups to `fixed` that cannot change their members."""
    for group in groups:
        placement = placement_of(state, group)
        if _lacks_majority(placement, lost):
            fixed.add(group)
        yield group, [*map(node_of, placement.replicas)]


def _lacks_majority(placement: Placement, lost: frozenset[int]) -> bool:
    """Whether too many replicas of a group are lost; those that still have to join do not count."""
    nodes = [
        node_of(replica)
        for replica in (*placement.replicas, *placement.leaving)
        if placement.is_settled or generation_of(replica) != placement.version
    ]
    return 2 * len(lost.intersection(nodes)) >= len(nodes)


class Presence:
    """A node counts as lost when it has been away for `away_seconds`; with 0 it never does."""

    def __init__(self, away_seconds: float, now_seconds: Callable[[], float]) -> None:
        self._away_seconds = away_seconds
        self._now_seconds = now_seconds
        self._seen_seconds: dict[int, float] = {}
        self._joined_seconds: dict[int, float] = {}

    def lost_nodes(self, state: MapState, present: Collection[int]) -> frozenset[int]:
        """Record which nodes are connected now, and return the lost ones."""
        now_seconds, seen = self._now_seconds(), self._seen_seconds
        for node in state.nodes:
            if node in present or node not in seen:
                seen[node] = now_seconds
        if not self._away_seconds:
            return frozenset()
        lost_before = now_seconds - self._away_seconds
        return frozenset(node for node in state.nodes if seen[node] < lost_before)

    def awaits_zone(self, state: MapState) -> bool:
        """Return whether a node may be about to announce its zone, as others have.

        Until then it would count as a zone of its own, and attract the replicas of another. An
        initial member that is late would lose its replicas, so it is awaited until it is lost.
        """
        now_seconds, joined = self._now_seconds(), self._joined_seconds
        new = [
            node
            for node, record in state.nodes.items()
            if record.incarnation
            and now_seconds < joined.setdefault(node, now_seconds) + ZONE_SECONDS
        ]
        is_missing = any(not state.layout.plan(node).zone for node in new) or any(
            self._is_late(state, node) for node in serving_nodes(state)
        )
        return is_missing and any(plan.zone for plan in state.layout.plans.values())

    def _is_late(self, state: MapState, node: int) -> bool:
        if state.nodes[node].incarnation or node in state.replacements:
            return False
        now_seconds = self._now_seconds()
        is_lost = 0 < self._away_seconds < now_seconds - self._seen_seconds.get(node, now_seconds)
        return not is_lost and any(node in group.members for group in state.groups.values())

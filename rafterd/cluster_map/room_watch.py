"""Keeps a current `Room` for the leader of the system group, on the loop of shard 0."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final, NamedTuple

from rafter_core.slices import Work
from rafter_kv.replica_placement.room import Room, Space
from rafterd.cluster_map.layout_changes import placement_of
from rafterd.cluster_map.records import MapState
from rafterd.cluster_map.sharding_changes import table_of
from rafterd.multiraft.placement import SYSTEM_GROUP, node_of
from rafterd.split_policy.moves import slot_counts

PERIOD_SECONDS_MIN: Final = 0.5
PERIOD_SECONDS_MAX: Final = 5.0
GROUPS_PER_SECOND: Final = 200
"""Clusters with many groups are measured less often."""
LATE_SECONDS: Final = 2.0
"""How long figures stay in use after the next ones were due."""
GROWTH_SECONDS: Final = 60.0
OUTLOOK_SECONDS: Final = 600.0
"""The growth of the last GROWTH_SECONDS is expected to go on for this long."""


class Usage(NamedTuple):
    """What the nodes have reported: their space, and by group its bytes and its nodes."""

    spaces: Mapping[int, Space]
    sizes: Mapping[int, int]
    holders: Mapping[int, list[int]]


class RoomWatch:
    """Measures the nodes for as long as `room` is being called.

    `gather` asks all nodes, and then runs the given work exactly once with those that answered.
    """

    def __init__(
        self, gather: Callable[[Callable[[Usage], Work]], None], now_seconds: Callable[[], float]
    ) -> None:
        self._gather = gather
        self._now_seconds = now_seconds
        self._is_gathering = False
        self._due_seconds = -math.inf
        self._room = Room({})
        self._counted = MapState()
        """The map whose moves `_room` includes."""
        self._sizes: dict[int, int] = {}
        self._totals: deque[tuple[float, int]] = deque()

    def room(self, state: MapState) -> Room | None:
        """Return the room with all moves of this map, or None while figures are awaited."""
        has_migrated = state.sharding.number != self._counted.sharding.number
        if not self._is_gathering and (has_migrated or self._now_seconds() >= self._due_seconds):
            self._is_gathering = True
            self._gather(partial(self._measure, state))
        if has_migrated or self._now_seconds() > self._due_seconds + LATE_SECONDS:
            return None
        self._count_moves(state)
        return self._room

    def _measure(self, state: MapState, usage: Usage) -> Work:
        room = Room(usage.spaces)
        self._sizes.update(usage.sizes)  # a group whose nodes are all silent keeps its last size
        for group in state.groups:
            if group in self._sizes:
                placement = placement_of(state, group)
                holders = [*usage.holders.get(group, ()), *map(node_of, placement.leaving)]
                room.add(group, self._sizes[group], [*map(node_of, placement.replicas)], holders)
            yield 8
        is_exact = state.sharding.migration is None and room.sizes.keys() >= state.groups.keys()
        room.growth = self._growth(sum(room.sizes.values())) if is_exact else self._room.growth
        self._room, self._counted, self._is_gathering = room, state, False
        period_seconds = max(PERIOD_SECONDS_MIN, len(state.groups) / GROUPS_PER_SECOND)
        self._due_seconds = self._now_seconds() + min(period_seconds, PERIOD_SECONDS_MAX)

    def _growth(self, total_bytes: int) -> float:
        now_seconds, totals = self._now_seconds(), self._totals
        totals.append((now_seconds, total_bytes))
        while len(totals) > 2 and totals[1][0] <= now_seconds - GROWTH_SECONDS:
            totals.popleft()
        then_seconds, then_bytes = totals[0]
        rate = max(0, total_bytes - then_bytes) / max(GROWTH_SECONDS, now_seconds - then_seconds)
        return 1 + rate * OUTLOOK_SECONDS / max(1, total_bytes)

    def _count_moves(self, state: MapState) -> None:
        """Add the running migration, and the moves that have begun since the measurement."""
        room, counted = self._room, self._counted.layout.placements
        if state.layout.placements is not counted:
            for group, placement in state.layout.placements.items():
                if placement is not counted.get(group) and group != SYSTEM_GROUP:
                    room.place(group, [*map(node_of, placement.replicas)])
        if state.sharding.migration is not None and not room.is_migrating:
            source, target, _, after, _ = state.sharding.migration.unpack()
            slots = slot_counts(table_of(state))[source]
            share = (slots - slot_counts(after)[source]) / max(1, slots)
            room.place(target, [*map(node_of, placement_of(state, target).replicas)])
            room.expect_slots(target, math.ceil(share * room.sizes.get(source, 0)))
        self._counted = state

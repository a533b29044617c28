"""Moves slots from nodes that are short of memory to emptier ones. Pure.

Each move levels the fullest node that can be helped with an emptier one, so moves come to an end.
How keys are used together only influences which slots go, never whether they do.
"""

from __future__ import annotations

import heapq
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from rafter_kv.replica_placement.room import GAP, Room
from rafter_kv.replica_placement.spread import Spread
from rafter_kv.slot_table import SlotTable
from rafterd.split_policy.cuts import slots_of
from rafterd.split_policy.moves import Move, slot_sizes
from rafterd.split_policy.targets import Cluster, group_on

MEMORY: Final = "lack of memory"
_GROUPS_PER_NODE: Final = 4
"""Only the largest groups of a node are considered."""
_USEFUL_SHARE: Final = 0.25
"""A move must carry this much of the wanted bytes."""
_FILL_MIN: Final = 0.005
"""Less of a node's limit is not worth a migration."""


class Relief(NamedTuple):
    """To relieve `node`, about `size_bytes` of a group should go to a group on `nodes`."""

    node: int
    group: int
    nodes: tuple[int, ...]
    size_bytes: float


def reliefs(
    room: Room, table: SlotTable, zones: Mapping[int, str], leader_zones: Sequence[str]
) -> Iterator[Relief]:
    """Yield the ways to help short nodes, the fullest first. `zones` has the possible targets."""
    ordered = sorted(filter(room.limit_bytes, zones), key=room.fill)
    groups: dict[int, list[int]] = {
        node: []
        for node in reversed(ordered)
        if room.is_short(node) and room.fill(node) - room.fill(ordered[0]) >= GAP
    }
    for group in room.sizes.keys() & table.groups if groups else ():
        for node in groups.keys() & room.members[group]:
            groups[node].append(group)
    spread = Spread(zones, leader_zones, room)
    targets = [node for node in ordered if room.spare_bytes(node)]
    for node, held in groups.items():
        for group in heapq.nlargest(_GROUPS_PER_NODE, held, key=room.sizes.__getitem__):
            if (relief := _relief(spread, targets, node, group)) is not None:
                yield relief


def _relief(spread: Spread, targets: Sequence[int], node: int, group: int) -> Relief | None:
    """Replace the short node, those that are gone, and others that gain about as much."""
    room = spread.room
    members = room.members[group]
    nodes, size_bytes = [*members], float(room.sizes[group])
    gone = [each for each in members if each not in spread.zones]
    for source in dict.fromkeys([node, *gone, *sorted(members, key=room.fill, reverse=True)]):
        free = [each for each in targets if each not in nodes and each not in members]
        target = _substitute(spread, nodes, source, free)
        amount = _level_bytes(room, node if source in gone else source, target) if target else 0
        is_needed = source == node or source in gone
        if is_needed and not amount:
            return None
        if is_needed or amount >= size_bytes / 2:
            nodes[nodes.index(source)], size_bytes = target, min(size_bytes, amount)
    if size_bytes < _FILL_MIN * min(map(room.limit_bytes, ({*nodes} - {*members}) | {node})):
        return None
    is_spread = spread.crowding(nodes)[0] <= spread.least_crowding(len(nodes))[0]
    return Relief(node, group, tuple(nodes), size_bytes) if is_spread or not gone else None


def _substitute(spread: Spread, nodes: Sequence[int], source: int, free: Sequence[int]) -> int:
    """Return the first free node that can replace `source` without harm to the zones, or 0."""
    crowding, rest = spread.crowding(nodes), [each for each in nodes if each != source]
    if source not in spread.zones:
        return min(free, key=spread.crowding_beside(rest), default=0)
    beside = spread.crowding_beside(rest)
    return next((each for each in free if beside(each) <= crowding), 0)


def _level_bytes(room: Room, source: int, target: int) -> float:
    """Return the bytes that make two nodes equally full, as far as they fit."""
    gap = room.fill(source) - room.fill(target)
    if gap < GAP:
        return 0
    level_bytes = gap / (1 / room.limit_bytes(source) + 1 / room.limit_bytes(target))
    return min(level_bytes, room.spare_bytes(target))


def relieving_move(cluster: Cluster, relief: Relief, linked: Collection[int]) -> Move | str:
    """Return the move for a relief, or the obstacle. `linked` slots are the last to go."""
    table, figures, nodes = cluster.table, cluster.figures, {*relief.nodes}
    if relief.group not in figures.leaders or not nodes <= figures.shards.keys():
        return "it has no leader, or a node has not answered"
    by_slot = slot_sizes(table, figures.sizes, figures.large)
    # The group may have grown between the two measurements.
    wanted_bytes = (
        relief.size_bytes / cluster.room.sizes[relief.group] * figures.sizes[relief.group]
    )
    slots, moved_bytes = [], 0.0
    for slot in sorted(slots_of(table, relief.group), key=lambda slot: (slot in linked, -slot)):
        if round(moved_bytes + by_slot[slot]) <= wanted_bytes:
            slots.append(slot)
            moved_bytes += by_slot[slot]
    if moved_bytes <= _USEFUL_SHARE * wanted_bytes:
        return "one slot dominates it"
    existing = [
        group
        for group in table.groups
        if cluster.room.holders(group) == nodes == {*cluster.members(group)}
    ]
    if existing:
        smallest = min(existing, key=lambda group: figures.sizes.get(group, 0))
        return Move(relief.group, smallest, tuple(slots), reason=MEMORY)
    target = group_on(cluster, relief.nodes)
    if target is None:
        return "all group numbers are in use"
    return Move(relief.group, target.group, tuple(slots), 0, target.nodes, MEMORY)

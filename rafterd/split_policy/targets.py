"""Chooses where split slots go: the leader, the other replicas and the group's number. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from rafter_kv.replica_placement.room import Room
from rafter_kv.slot_table import SlotTable
from rafterd.multiraft.placement import groups_of_shard, shard_of_group
from rafterd.split_policy.free_space import STEPS_MAX, Members, capacity_bytes
from rafterd.split_policy.reports import Figures, Place

GROUP_NUMBER_MAX: Final = 1024


class Cluster(NamedTuple):
    """The inputs of a decision. `zones` has the nodes that may get replicas."""

    table: SlotTable
    figures: Figures
    members: Members
    zones: Mapping[int, str]
    room: Room
    leaders: Collection[int] = ()
    """The nodes that may lead a new group; all if it is empty."""


class Target(NamedTuple):
    """A group to move slots to. `nodes` is empty if it has slots, and so stays where it is."""

    group: int
    nodes: tuple[int, ...] = ()


def usable_nodes(cluster: Cluster, size_bytes: float) -> list[int]:
    """Return the serving nodes that have reported, and have space to begin a move of this size."""
    figures = cluster.figures
    return [
        node
        for node in sorted(cluster.zones.keys() & figures.shards.keys())
        if capacity_bytes([node], figures.rooms) > size_bytes / STEPS_MAX
    ]


def coolest_places(figures: Figures, nodes: Collection[int]) -> list[Place]:
    """Return the shards of some nodes, the best one to lead a further group first."""
    by_place = Counter(figures.leaders.values())
    by_node = Counter(node for node, _ in figures.leaders.values())
    return sorted(
        (place for place in figures.reports if place[0] in nodes),
        key=lambda place: (round(figures.cpu(place), 1), by_place[place], by_node[place[0]]),
    )


def group_on(cluster: Cluster, nodes: Sequence[int]) -> Target | None:
    """Return an unused group for exactly these nodes, led by a shard that leads few others.

    Low numbers are preferred, since all groups below a new one are created with it.
    """
    figures = cluster.figures
    by_place = Counter(figures.leaders.values())
    by_node = Counter(node for node, _ in figures.leaders.values())
    leader = min([n for n in nodes if n in cluster.leaders] or nodes, key=by_node.__getitem__)
    group = min(
        sorted({*range(1, GROUP_NUMBER_MAX + 1)}.difference(cluster.table.groups)),
        key=lambda group: by_place[leader, shard_of_group(group, figures.shards[leader])],
        default=0,
    )
    return Target(group, tuple(dict.fromkeys([leader, *nodes]))) if group else None


def new_target(
    cluster: Cluster, leader: Place, nodes: Collection[int], replication: int
) -> Target | None:
    """Return the lowest unused group that a shard would lead, with followers among `nodes`.

    Followers go to other zones first, and then to the idlest shards.
    """
    figures, used = cluster.figures, {*cluster.table.groups}
    numbers = groups_of_shard(leader[1], figures.shards[leader[0]], GROUP_NUMBER_MAX)
    group = next((number for number in numbers if number not in used), 0)
    if not group or len(nodes) < replication:
        return None
    counts = Counter(node for places in figures.replicas.values() for node, _ in places)
    chosen = [leader[0]]

    def rank(node: int) -> tuple[int, float, int]:
        zone = cluster.zones[node]
        sharing = sum(cluster.zones[other] == zone for other in chosen) if zone else 0
        cpu = figures.cpu((node, shard_of_group(group, figures.shards[node])))
        return sharing, round(cpu, 1), counts[node]

    while len(chosen) < replication:
        chosen.append(min((node for node in nodes if node not in chosen), key=rank))
    return Target(group, tuple(chosen))

"""The state of a plan: where all replicas are, and what moves have changed so far."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import NamedTuple, TypeAlias

from rafter_kv.replica_placement.room import Room
from rafter_kv.replica_placement.shards import ShardCounts
from rafter_kv.replica_placement.zones import leading_nodes, shares


class Move(NamedTuple):
    """A group's current and planned replica nodes, with the preferred leader first."""

    group: int
    before: Sequence[int]
    nodes: list[int]


Steps: TypeAlias = Iterator[Move | int]
"""Moves, and in between the work done since the last item: see `rafter_core.slices`."""


class Load(NamedTuple):
    """A group's load on its nodes. Command rates are averaged over a few minutes."""

    data_bytes: float = 0
    """Each replica has them in memory."""
    writes: float = 0
    """Commands a second that each replica executes."""
    commands: float = 0
    """Commands a second that the leader executes, reads and writes."""


class Spread:
    """The placement of all replicas after the moves planned so far.

    `zones` has each node that may have replicas, with its zone; nodes without a zone fail alone.
    `counts` are the replicas of these nodes, `leading` those that are preferred leaders.
    `leaders` are the nodes that should lead: those in the first of `leader_zones` that has any.
    Moves are recorded in `room`; without one, everything fits.
    `shards` has the number of shards of each node, and `on_shards` their replicas.
    """

    def __init__(
        self,
        zones: Mapping[int, str],
        leader_zones: Sequence[str] = (),
        room: Room | None = None,
        shards: Mapping[int, int] | None = None,
    ) -> None:
        self.shards = shards or {}
        self.on_shards = ShardCounts(self.shards)
        self.room = room or Room.unlimited(zones)
        self.zones = zones
        self.leaders = leading_nodes(zones, leader_zones)
        self.members: dict[int, Sequence[int]] = {}
        self.counts = Counter(dict.fromkeys(zones, 0))
        self.leading = Counter(dict.fromkeys(zones, 0))
        self._least: dict[int, tuple[int, bool]] = {}

    def put(self, group: int, nodes: Sequence[int]) -> None:
        """Have the replicas of a group on these nodes, preferred leader first."""
        counts, before = self.counts, self.members.get(group)
        if before:
            self.leading[before[0]] -= 1
            for node in before:
                counts[node] -= 1
        self.leading[nodes[0]] += 1
        for node in nodes:
            counts[node] += 1
        self.on_shards.add(group, before or (), -1)
        self.on_shards.add(group, nodes)
        self.members[group] = nodes

    def move(self, group: int, nodes: list[int]) -> Move:
        """Like `put`, but return the move."""
        before = self.members[group]
        self.put(group, nodes)
        self.room.place(group, nodes)
        return Move(group, before, nodes)

    def shard_excess(self, group: int, node: int) -> int:
        """Return the replicas that a group's shard on a node has beyond the node's average."""
        return self.on_shards.excess(group, node, self.counts[node])

    def crowding(self, nodes: Sequence[int]) -> tuple[int, bool]:
        """Rate the zones of a group's nodes; lower is better.

        An even spread comes first, and then a replica among the `leaders`.
        """
        squares = sum(share * share for share in shares(nodes, self.zones).values())
        return squares, self.leaders.isdisjoint(nodes)

    def crowding_beside(self, nodes: Sequence[int]) -> Callable[[int], tuple[int, bool]]:
        """Return a quick function for the `crowding` of these nodes and one more of `zones`."""
        (squares, lacks_leader), used = self.crowding(nodes), shares(nodes, self.zones)
        return lambda node: (
            squares + 2 * used[self.zones[node]] + 1,
            lacks_leader and node not in self.leaders,
        )

    def least_crowding(self, count: int) -> tuple[int, bool]:
        """Return the best `crowding` that so many nodes of `zones` can have."""
        if count not in self._least:
            nodes: list[int] = []
            for _ in range(min(count, len(self.zones))):
                nodes.append(min(self.zones.keys() - nodes, key=self.crowding_beside(nodes)))
            self._least[count] = self.crowding(nodes)
        return self._least[count]

    def replaced(self, group: int, source: int, target: int) -> list[int] | None:
        """Return a group's nodes after moving a replica, or None if the move is not allowed.

        The target must have no replica yet, and the group must not be spread worse over zones.
        """
        nodes = self.members[group]
        if target in nodes or source not in nodes:
            return None
        moved = [target if node == source else node for node in nodes]
        if self.zones.get(source) == self.zones.get(target):
            return moved
        return moved if self.crowding(moved) <= self.crowding(nodes) else None

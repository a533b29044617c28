"""Spreads replicas and leaders over the shards of the nodes.

A replica runs on shard `group % shards` of its node. So the choice of nodes decides which cores
work, and taking the nodes in turn leaves most idle if the two numbers have a common factor.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence

from rafter_kv.replica_placement.zones import failure_domain, leading_nodes


class ShardCounts:
    """Counts groups by shard. `shards` has the number of each node; one if it is unknown."""

    def __init__(self, shards: Mapping[int, int]) -> None:
        self._shards = shards
        self._counts: dict[tuple[int, int], int] = {}

    def add(self, group: int, nodes: Iterable[int], count: int = 1) -> None:
        """Count a group on each of the nodes; -1 removes it."""
        for node in nodes:
            place = node, group % (self._shards.get(node) or 1)
            self._counts[place] = self._counts.get(place, 0) + count

    def excess(self, group: int, node: int, per_node: int = 0) -> int:
        """Return how many groups the shard of `group` has beyond its part of `per_node`.

        This makes nodes with different numbers of shards comparable.
        """
        shards = self._shards.get(node) or 1
        return self._counts.get((node, group % shards), 0) - per_node // shards


def has_crowded_shard(leaders: Mapping[int, int], shards: Mapping[int, int]) -> bool:
    """Return whether a shard leads two groups more than another shard of the same node."""
    led = {node: [0] * (count or 1) for node, count in shards.items()}
    for group, node in leaders.items():
        led[node][group % len(led[node])] += 1
    return any(max(counts) - min(counts) > 1 for counts in led.values())


class NewGroups:
    """Chooses the nodes of the groups that do not exist yet, each after those before it.

    `members` are the nodes of groups 1, 2 and so on, preferred leader first. `zones` has the nodes
    that may get replicas. A group uses each zone once before repeating any, and then prefers the
    emptiest shards and nodes.
    """

    def __init__(
        self,
        members: Iterable[Sequence[int]],
        zones: Mapping[int, str],
        shards: Mapping[int, int],
        replication: int,
        leader_zones: Sequence[str] = (),
    ) -> None:
        self._zones = zones
        self._replication = replication
        self._leaders: Collection[int] = leading_nodes(zones, leader_zones)
        self._members: list[Sequence[int]] = []
        self._replicas, self._leading = Counter[int](), Counter[int]()
        self._shard_replicas, self._shard_leading = ShardCounts(shards), ShardCounts(shards)
        for nodes in members:
            self._append(nodes)

    def members(self, group: int) -> Sequence[int]:
        """Return the nodes of a group, preferred leader first; all nodes if there are too few."""
        while len(self._members) < group:
            self._append(self._choose(len(self._members) + 1) if self._zones else [])
        return self._members[group - 1]

    def _append(self, nodes: Sequence[int]) -> None:
        self._members.append(nodes)
        self._replicas.update(nodes)
        self._leading.update(nodes[:1])
        self._shard_replicas.add(len(self._members), nodes)
        self._shard_leading.add(len(self._members), nodes[:1])

    def _choose(self, group: int) -> list[int]:
        ring = sorted(self._zones)
        ring = ring[group % len(ring) :] + ring[: group % len(ring)]
        held, led = (group - 1) * self._replication // len(ring), (group - 1) // len(self._leaders)
        excess = {node: self._shard_replicas.excess(group, node, held) for node in ring}
        ring.sort(key=lambda node: (excess[node], self._replicas[node]))
        leader = min(
            (node for node in ring if node in self._leaders),
            key=lambda node: (
                self._shard_leading.excess(group, node, led),
                self._leading[node] > led,
                excess[node],
                self._leading[node],
            ),
        )
        seen: dict[str | int, int] = {}
        turns: dict[int, int] = {}
        for node in dict.fromkeys([leader, *ring]):
            domain = failure_domain(node, self._zones)
            turns[node] = seen[domain] = seen.get(domain, 0) + 1
        return sorted(turns, key=turns.__getitem__)[: self._replication]

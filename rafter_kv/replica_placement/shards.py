"""Spreads replicas and leaders over the shards of the nodes.

A replica runs on shard `group % shards` of its node. So the choice of nodes decides which cores
work, and taking the nodes in turn leaves most idle if the two numbers have a common factor.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from operator import attrgetter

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


class _Node:
    """The replicas and preferred leaders of a node, in all and by shard."""

    def __init__(self, node: int, domain: str | int, shards: int, may_lead: bool) -> None:
        self.id, self.domain, self.shards, self.may_lead = node, domain, shards, may_lead
        self.replicas = self.leading = 0
        self.shard_replicas, self.shard_leading = [0] * shards, [0] * shards
        # `ShardCounts.excess` of both, for the group that is being placed.
        self.excess = self.leading_excess = 0

    def add(self, group: int, *, is_leader: bool) -> None:
        self.replicas += 1
        self.leading += is_leader
        self.shard_replicas[group % self.shards] += 1
        self.shard_leading[group % self.shards] += is_leader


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
        leaders = leading_nodes(zones, leader_zones)
        self._nodes = {
            node: _Node(node, failure_domain(node, zones), shards.get(node) or 1, node in leaders)
            for node in sorted(zones)
        }
        self._replication = replication
        self._leader_count = len(leaders)
        self._members: list[Sequence[int]] = []
        for nodes in members:
            self._append(nodes)

    def members(self, group: int) -> Sequence[int]:
        """Return the nodes of a group, preferred leader first; all nodes if there are too few."""
        while len(self._members) < group:
            self._append(self._choose(len(self._members) + 1) if self._nodes else [])
        return self._members[group - 1]

    def _append(self, nodes: Sequence[int]) -> None:
        self._members.append(nodes)
        for node in nodes:
            if node in self._nodes:
                self._nodes[node].add(len(self._members), is_leader=node == nodes[0])

    def _choose(self, group: int) -> list[int]:
        """Keep the work per node small: one turn of the event loop may place 1,024 groups."""
        ring = [*self._nodes.values()]
        ring = ring[group % len(ring) :] + ring[: group % len(ring)]
        held, led = (group - 1) * self._replication // len(ring), (group - 1) // self._leader_count
        for node in ring:
            shard = group % node.shards
            node.excess = node.shard_replicas[shard] - held // node.shards
            node.leading_excess = node.shard_leading[shard] - led // node.shards
        ring.sort(key=attrgetter("replicas"))
        ring.sort(key=attrgetter("excess"))
        least = min([node.leading_excess for node in ring if node.may_lead])
        idlest = [node for node in ring if node.leading_excess == least and node.may_lead]
        idlest = [node for node in idlest if node.leading <= led] or idlest
        leader = min(idlest, key=attrgetter("excess", "leading"))
        ring.remove(leader)
        seen: dict[str | int, int] = {}
        turns: dict[int, int] = {}
        for node in leader, *ring:
            turns[node.id] = seen[node.domain] = seen.get(node.domain, 0) + 1
            if len(seen) == self._replication:
                break
        return sorted(turns, key=turns.__getitem__)[: self._replication]

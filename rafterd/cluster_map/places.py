"""The placement of data groups, according to a shard's newest map."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from rafter_kv.replica_placement.zones import leader_rank
from rafterd.cluster_map.layout import LayoutRecord, NodePlan, Placement, Stage
from rafterd.config.schema import Config
from rafterd.multiraft.placement import SYSTEM_GROUP, group_members, node_of


def drained_in(plans: Iterable[NodePlan]) -> set[int]:
    """Return the nodes that have given up their data, or are giving it up."""
    return {plan.node for plan in plans if plan.stage is not Stage.SERVING}


class Places:
    """The placements of all data groups: the initial ones, and the map's changes.

    `unsettled` are the placements that the members of their groups do not match yet. `version` is
    that of the map. The groups are 1 to `count`; `created` are the initial members of those that
    were created at run time. `leader_zones` is the setting in force.
    """

    def __init__(self, config: Config) -> None:
        self._config = config
        self._node = config.node.id
        self._founded: dict[int, tuple[int, ...]] = {}
        self._founders = config.founders
        self._moved: dict[int, Placement] = {}
        self.unsettled: list[Placement] = []
        self.version = 0
        self.count = config.cluster.groups
        self.created: Sequence[Sequence[int]] = ()
        self.zones: dict[int, str] = {}
        self.leader_zones: tuple[str, ...] = ()
        self.on_drained: Callable[[set[int], bool], None] = lambda _nodes, _is_own: None
        """Is told with each new layout which nodes are drained, and whether this one is."""

    def take_created(self, created: Sequence[Sequence[int]]) -> range:
        """Adopt the groups that a committed map has created; return the new ones."""
        first = self.count + 1
        for members in created[len(self.created) :]:
            self.count += 1
            self._founded[self.count] = tuple(members)
            self.created = created
        return range(first, self.count + 1)

    def take(self, layout: LayoutRecord, version: int) -> list[int]:
        """Adopt the layout of a newer map; return the groups whose placement changed."""
        moved = {item.group: item for item in layout.placements}
        known = self._moved
        # Most are the same objects as before.
        changed = [
            group
            for group, item in moved.items()
            if known.get(group) is not item and known.get(group) != item and group <= self.count
        ]
        self._moved = moved
        self.version = version
        self.zones = {plan.node: plan.zone for plan in layout.plans}
        self.unsettled = [item for item in layout.placements if not item.is_settled]
        drained = drained_in(layout.plans)
        self.on_drained(drained, self._node in drained)
        return changed

    def members(self, group: int) -> tuple[int, ...]:
        """Return the nodes that are assigned a replica of a group, preferred leader first.

        There are none for a group that a slot table names before this shard's map does.
        """
        if group > self.count:
            return ()
        placement = self._moved.get(group)
        if placement is not None and group != SYSTEM_GROUP:
            return tuple(map(node_of, placement.replicas))
        founded = self._founded.get(group)
        if founded is None:
            replication = self._config.cluster.replication
            founded = self._founded[group] = group_members(group, self._founders, replication)
        return founded

    def placement(self, group: int) -> Placement:
        """Return the placement of a group; it has version 0 while it is the initial one."""
        return self._moved.get(group) or Placement(group, 0, [*self.members(group)])

    def holders(self, group: int) -> tuple[int, ...]:
        """Return the nodes that may know who leads a group, in ascending order."""
        placement = self._moved.get(group)
        if placement is None:
            return tuple(sorted(self.members(group)))
        return tuple(sorted({*map(node_of, placement.replicas + placement.leaving)}))

    def preferred_leader(self, group: int) -> int:
        """Return the preferred leader of a group; 0 without `raft.first_leader` = "spread"."""
        members = self.members(group)
        if not members or self._config.raft.first_leader != "spread":
            return 0
        return min(members, key=self.leader_rank) if self.leader_zones else members[0]

    def leader_rank(self, node: int) -> int:
        """Return 0 for a node in the zone that should lead, and more for less preferred zones."""
        return leader_rank(self.zones.get(node, ""), self.leader_zones)

    def replica_on(self, group: int, node: int) -> int:
        """Return the Raft ID of the replica assigned to a node, or 0.

        A leaving replica must run until the group has removed it.
        """
        placement = self._moved.get(group)
        if placement is None:
            return node if group == SYSTEM_GROUP or node in self.members(group) else 0
        return placement.replica_on(node)

    def own_replica(self, group: int) -> int:
        """Return the Raft ID of the replica assigned to this node, or 0."""
        return self.replica_on(group, self._node)

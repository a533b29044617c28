"""The layout changes since bootstrap: added and removed nodes, and moved replicas.

These records are a part of the cluster's map; `rafterd.cluster_map.records` has the rest. A group
without a `Placement` has its replicas where the initial configuration put them.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import IntEnum
from typing import Annotated, NamedTuple

import msgspec
from msgspec import Meta

from rafterd.multiraft.placement import SYSTEM_GROUP, generation_of, node_of
from rafterd.multiraft.settings import GROUPS_MAX, NODES_MAX

NodeId = Annotated[int, Meta(ge=1, le=65535)]
Group = Annotated[int, Meta(ge=0, le=GROUPS_MAX)]
ReplicaId = Annotated[int, Meta(ge=1)]
Uint64 = Annotated[int, Meta(ge=0)]
"""msgpack has no greater integers, so there is no need to check the upper bound."""
Zone = Annotated[str, Meta(max_length=64)]
Replicas = Annotated[list[ReplicaId], Meta(max_length=NODES_MAX)]


class MapRecord(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The base of the map's records, commands and messages: an array with no unknown items."""


class Placement(MapRecord, frozen=True):
    """The desired replicas of a data group, by Raft ID, with the preferred leader first.

    While the placement is not settled, replicas in `leaving` may still be members. `version` is the
    map version that requested it.

    The placement of the system group lists only the replicas that were rebuilt. Every other node
    has one with the id of the node.
    """

    group: Group
    version: Uint64
    replicas: Replicas
    leaving: Replicas = []
    is_settled: bool = True

    def replica_on(self, node: int) -> int:
        """Return the replica that a node has to run, 0 for none: of two, the older one."""
        found = [item for item in (*self.replicas, *self.leaving) if node_of(item) == node]
        return min(found, default=node if self.group == SYSTEM_GROUP else 0)

    def superseded(self, replicas: Iterable[int]) -> list[int]:
        """Return the `replicas` whose node has been assigned a newer one."""
        wanted = {node_of(item): item for item in self.replicas}
        return [item for item in replicas if item < wanted.get(node_of(item), 0)]


class Stage(IntEnum):
    """The lifecycle stage of a node. The numbers are stored on disk.

    DRAINING: its replicas move away, and it remains a member. REMOVING: it then leaves the cluster.
    """

    SERVING = 0
    DRAINING = 1
    REMOVING = 2


class NodePlan(MapRecord, frozen=True):
    """The placement attributes of a node.

    `zone` is its failure domain, such as a rack; empty if unknown.
    """

    node: NodeId
    zone: Zone = ""
    stage: Stage = Stage.SERVING


class LayoutRecord(MapRecord, frozen=True):
    """The encoded form of a `Layout`."""

    replication: Annotated[int, Meta(ge=0, le=NODES_MAX)] = 0
    last_node: Annotated[int, Meta(ge=0, le=65535)] = 0
    placements: Annotated[list[Placement], Meta(max_length=GROUPS_MAX + 1)] = []
    plans: Annotated[list[NodePlan], Meta(max_length=NODES_MAX)] = []

    def layout(self) -> Layout:
        placements = {item.group: item for item in self.placements}
        plans = {item.node: item for item in self.plans}
        return Layout(self.replication, self.last_node, placements, plans)


class Layout(NamedTuple):
    """The changes since bootstrap. The mappings are sorted by ID.

    `replication` is 0 while it is the initial one. `last_node` is the highest id that a node
    was added with: no id is used twice.
    """

    replication: int = 0
    last_node: int = 0
    placements: Mapping[int, Placement] = {}
    plans: Mapping[int, NodePlan] = {}

    def plan(self, node: int) -> NodePlan:
        return self.plans.get(node) or NodePlan(node)

    @property
    def has_changed_replicas(self) -> bool:
        """Whether anything has changed besides the preferred leaders."""
        replicas = (replica for item in self.placements.values() for replica in item.replicas)
        return self._replace(placements={}) != AS_FOUNDED or any(map(generation_of, replicas))

    def record(self) -> LayoutRecord:
        placements, plans = list(self.placements.values()), list(self.plans.values())
        return LayoutRecord(self.replication, self.last_node, placements, plans)


AS_FOUNDED = Layout()


class AddNode(MapRecord, frozen=True, tag="add"):
    """Let a new node join, which will listen for other nodes at this address."""

    node: NodeId
    host: Annotated[str, Meta(min_length=1, max_length=255)]
    base_port: Annotated[int, Meta(ge=1, le=65535)]


class StageNode(MapRecord, frozen=True, tag="stage"):
    """Drain or remove a node, or let it serve again."""

    node: NodeId
    stage: Stage


class ForgetNode(MapRecord, frozen=True, tag="forget"):
    """Remove a node without replicas from the map."""

    node: NodeId


class LabelNode(MapRecord, frozen=True, tag="zone"):
    """Store the zone of a node."""

    node: NodeId
    zone: Zone


class SetReplication(MapRecord, frozen=True, tag="replication"):
    """Let each data group have this many replicas."""

    replication: Annotated[int, Meta(ge=1, le=NODES_MAX)]


class PlaceGroup(MapRecord, frozen=True, tag="place"):
    """Let a data group have its replicas on these nodes, preferred leader first."""

    group: Group
    nodes: Annotated[list[NodeId], Meta(min_length=1, max_length=NODES_MAX)]


class GroupSettled(MapRecord, frozen=True, tag="settled"):
    """Reports that a group's leader has applied the membership of its placement."""

    group: Group
    version: Uint64


class GroupUnsettled(MapRecord, frozen=True, tag="unsettled"):
    """Report that the members of a group differ from its settled placement of this version."""

    group: Group
    version: Uint64


class RebuildReplica(MapRecord, frozen=True, tag="rebuild"):
    """Report a damaged replica, so that its node gets a new one."""

    group: Group
    replica: ReplicaId


class ReplicaRemoved(MapRecord, frozen=True, tag="removed"):
    """Report that a group has committed the removal of a replica that is being rebuilt."""

    group: Group
    replica: ReplicaId


GroupReport = GroupSettled | GroupUnsettled | RebuildReplica | ReplicaRemoved
LayoutCommand = (
    AddNode | StageNode | ForgetNode | LabelNode | SetReplication | PlaceGroup | GroupReport
)

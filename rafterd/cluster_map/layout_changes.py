"""The commands that change the layout of the cluster, as the map applies them.

Each returns the map after the command, or the reason why the map refuses it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, TypeVar

import msgspec

from rafter_core.features import LAYOUT_LEVEL, REPAIR_LEVEL
from rafterd.cluster_map.layout import (
    AS_FOUNDED,
    AddNode,
    ForgetNode,
    GroupReport,
    GroupSettled,
    GroupUnsettled,
    LabelNode,
    LayoutCommand,
    PlaceGroup,
    Placement,
    RebuildReplica,
    ReplicaRemoved,
    SetReplication,
    Stage,
    StageNode,
)
from rafterd.cluster_map.records import MapState, NodeRecord, Phase
from rafterd.multiraft.placement import SYSTEM_GROUP, node_of, replica_id
from rafterd.multiraft.settings import NODES_MAX

Record = TypeVar("Record")


def change_layout(state: MapState, command: LayoutCommand) -> MapState | str:
    """Return the map after a command, or the reason why the map refuses the command."""
    if state.feature_level < LAYOUT_LEVEL:
        return (
            "not all nodes have been started with this version of rafter yet: "
            "upgrade or start them first"
        )
    if isinstance(command, AddNode):
        return _add_node(state, command)
    if isinstance(command, PlaceGroup):
        return _place_group(state, command)
    if isinstance(command, GroupReport):
        return _record_report(state, command)
    if isinstance(command, SetReplication):
        return _set_replication(state, command.replication)
    if command.node not in state.nodes:
        return f"node {command.node} is not in the map"
    if isinstance(command, ForgetNode):
        return _forget_node(state, command.node)
    return _plan_node(state, command)


def placement_of(state: MapState, group: int) -> Placement:
    """Return the desired replicas of a group."""
    placement = state.layout.placements.get(group)
    if group == SYSTEM_GROUP:
        return placement or Placement(group, 0, [])
    return placement or Placement(group, 0, list(state.groups[group].members))


def is_as_founded(state: MapState) -> bool:
    """Whether the layout has not changed, except for preferred leaders and rebuilt replicas."""
    return state.layout._replace(placements={}) == AS_FOUNDED and all(
        group == SYSTEM_GROUP or {*map(node_of, item.replicas)} == {*state.groups[group].members}
        for group, item in state.layout.placements.items()
    )


def shards_of_nodes(state: MapState) -> dict[int, int]:
    """Return the number of shards of each node; 0 for one that has never connected."""
    return {node: record.shards for node, record in state.nodes.items()}


def groups_on(state: MapState, node: int) -> list[int]:
    """Return the data groups that have a replica on a node, or may still have one; ascending."""
    found = []
    for group in state.groups:
        placement = placement_of(state, group)
        if node in map(node_of, (*placement.replicas, *placement.leaving)):
            found.append(group)
    return found


def replication_of(state: MapState) -> int:
    """Return the replication factor of data groups."""
    first = next(iter(state.groups.values()), None)
    return state.layout.replication or (1 if first is None else len(first.members))


def serving_nodes(state: MapState) -> list[int]:
    """Return the nodes that may have replicas, ascending."""
    return [node for node in state.nodes if state.layout.plan(node).stage is Stage.SERVING]


def zones_of(state: MapState) -> dict[int, str]:
    """Return the zone of each node; it is empty if the node has announced none."""
    return {node: state.layout.plan(node).zone for node in state.nodes}


def _add_node(state: MapState, command: AddNode) -> MapState | str:
    node = command.node
    record = NodeRecord(node, 0, command.host, command.base_port)
    if state.nodes.get(node) == record:
        return state  # the request was repeated
    if node <= max(state.layout.last_node, *state.nodes):
        return f"the id {node} has been used: a new node gets a new one"
    for other in state.nodes.values():
        if (other.host, other.base_port) == (command.host, command.base_port):
            return f"node {other.node} has the address {command.host}:{command.base_port}"
    if len(state.nodes) >= NODES_MAX:
        return f"a cluster has at most {NODES_MAX} nodes"
    layout = state.layout._replace(last_node=node)
    return state._replace(nodes=with_record(state.nodes, node, record), layout=layout)


def _plan_node(state: MapState, command: StageNode | LabelNode) -> MapState | str:
    node, plan = command.node, state.layout.plan(command.node)
    if isinstance(command, LabelNode):
        plan = msgspec.structs.replace(plan, zone=command.zone)
    else:
        others = [other for other in serving_nodes(state) if other != node]
        replication = replication_of(state)
        if command.stage is not Stage.SERVING and len(others) < replication:
            return (
                f"each group has {replication} replicas, and without node {node} there are "
                f"{len(others)} nodes for them: add a node first, or ask for fewer replicas"
            )
        plan = msgspec.structs.replace(plan, stage=command.stage)
    return _with_layout(state, plans=with_record(state.layout.plans, node, plan))


def _forget_node(state: MapState, node: int) -> MapState | str:
    if state.layout.plan(node).stage is not Stage.REMOVING:
        return f"node {node} is not being removed"
    if groups_on(state, node):
        return f"node {node} still has replicas"
    system = state.layout.placements.get(SYSTEM_GROUP)
    if system is not None:
        replicas = [item for item in system.replicas if node_of(item) != node]
        leaving = [item for item in system.leaving if node_of(item) != node]
        rest = Placement(SYSTEM_GROUP, system.version, replicas, leaving, not leaving)
        state = _with_placement(state, rest)
    plans = {other: plan for other, plan in state.layout.plans.items() if other != node}
    last_node = max(state.layout.last_node, *state.nodes)
    return _with_layout(state, plans=plans, last_node=last_node)._replace(
        nodes={other: record for other, record in state.nodes.items() if other != node},
        replacements={other: item for other, item in state.replacements.items() if other != node},
    )


def _set_replication(state: MapState, replication: int) -> MapState | str:
    count = len(serving_nodes(state))
    if replication > count:
        return f"{replication} replicas of a group need as many nodes, and there are {count}"
    return _with_layout(state, replication=replication)


def _place_group(state: MapState, command: PlaceGroup) -> MapState | str:
    group, nodes = command.group, command.nodes
    if group not in state.groups:
        return f"there is no group {group}"
    if len({*nodes}) < len(nodes) or not {*nodes} <= state.nodes.keys():
        return f"these are not nodes of the cluster, each once: {nodes}"
    before = placement_of(state, group)
    if any(group in item.pending for item in state.replacements.values()):
        return f"a node of group {group} is being replaced"
    version = state.version + 1
    # Until a placement is settled, replicas that leave have all that they had.
    present = [*before.replicas, *before.leaving]
    known = {node_of(replica): replica for replica in sorted(present)}
    replicas = [known.get(node) or replica_id(node, version) for node in nodes]
    if replicas == before.replicas:
        return state
    leaving = [replica for replica in present if replica not in replicas]
    is_settled = before.is_settled and {*replicas} == {*before.replicas}
    placement = Placement(group, version, replicas, leaving, is_settled)
    return _with_placement(state, placement)


def _record_report(state: MapState, command: GroupReport) -> MapState:
    """Apply a report. Reports are repeated, so one that does not fit is ignored, not refused."""
    if isinstance(command, GroupSettled):
        return _group_settled(state, command)
    if isinstance(command, GroupUnsettled):
        return _group_unsettled(state, command)
    is_known = command.group == SYSTEM_GROUP or command.group in state.groups
    if state.feature_level < REPAIR_LEVEL or not is_known:
        return state
    if isinstance(command, RebuildReplica):
        return _rebuild_replica(state, command)
    return _replica_removed(state, command)


def _rebuild_replica(state: MapState, command: RebuildReplica) -> MapState:
    """Give a node a new replica. The old one is in `leaving` until its group has removed it."""
    group, old, node = command.group, command.replica, node_of(command.replica)
    before = placement_of(state, group)
    if node not in state.nodes or before.replica_on(node) != old or old in before.leaving:
        return state
    replaced = state.replacements.get(node)
    if replaced is not None and (replaced.phase is Phase.LEAVING or group in replaced.pending):
        return state
    if len(state.nodes if group == SYSTEM_GROUP else before.replicas + before.leaving) == 1:
        return state
    version = state.version + 1
    listed = before.replicas if old in before.replicas else [*before.replicas, old]
    replicas = [replica_id(node, version) if item == old else item for item in listed]
    placement = Placement(group, version, replicas, [*before.leaving, old], is_settled=False)
    return _with_placement(state, placement)


def _replica_removed(state: MapState, command: ReplicaRemoved) -> MapState:
    before = placement_of(state, command.group)
    if command.replica not in before.superseded(before.leaving):
        return state
    leaving = [item for item in before.leaving if item != command.replica]
    # `advance_system_members` adds the new replicas of the system group.
    is_settled = command.group == SYSTEM_GROUP and not leaving
    placement = msgspec.structs.replace(before, leaving=leaving, is_settled=is_settled)
    return _with_placement(state, placement)


def _group_settled(state: MapState, command: GroupSettled) -> MapState:
    placement = state.layout.placements.get(command.group)
    if placement is None or placement.is_settled or placement.version != command.version:
        return state
    return _with_placement(state, msgspec.structs.replace(placement, leaving=[], is_settled=True))


def _group_unsettled(state: MapState, command: GroupUnsettled) -> MapState:
    """Have a group placed again, unless it lacks a member because that node is being replaced."""
    if command.group not in state.groups:
        return state
    placement = placement_of(state, command.group)
    is_replacing = any(node_of(replica) in state.replacements for replica in placement.replicas)
    if is_replacing or not placement.is_settled or placement.version != command.version:
        return state
    again = msgspec.structs.replace(placement, version=state.version + 1, is_settled=False)
    return _with_placement(state, again)


def _with_placement(state: MapState, placement: Placement) -> MapState:
    placements = with_record(state.layout.placements, placement.group, placement)
    return _with_layout(state, placements=placements)


def _with_layout(state: MapState, **changes: Any) -> MapState:  # noqa: ANN401 - of its fields
    return state._replace(layout=state.layout._replace(**changes))


def with_record(records: Mapping[int, Record], key: int, record: Record) -> dict[int, Record]:
    """Return a copy of records that are sorted by ID, with one added or replaced."""
    changed = {**records, key: record}
    return changed if key in records else dict(sorted(changed.items()))

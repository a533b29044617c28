"""What fits on the nodes of a status reply, by the rules of the cluster's own planner."""

from __future__ import annotations

from collections.abc import Iterator

from rafter_kv.client.cluster_status import ClusterStatus, members_of, number_of, records_of
from rafter_kv.replica_placement.plan import permit_requests, unplaced_groups
from rafter_kv.replica_placement.quorum_risks import listed
from rafter_kv.replica_placement.room import Room, Space
from rafter_kv.terminal.output import cell_text


def room_of(status: ClusterStatus) -> Room:
    """Return the room of the nodes that are up."""
    room = Room(
        {
            number_of(row.get("id")): Space(*(number_of(row.get(name)) for name in Space._fields))
            for row in status.nodes
            if cell_text(row.get("state")) != "unreachable"
        }
    )
    for row in status.groups:
        if members := members_of(row):
            holders = [number_of(each.get("node")) for each in records_of(row["replicas"])]
            room.add(
                number_of(row.get("group")), number_of(row.get("data_bytes")), members, holders
            )
    serving, replication = serving_zones(status), number_of(status.others.get("replication"))
    zones = {node: zone for node, zone in serving.items() if node in room.spaces}
    for _ in permit_requests(room, zones, replication, serving):
        pass
    return room


def serving_zones(status: ClusterStatus) -> dict[int, str]:
    """Return the nodes that may have replicas, with their zones."""
    return {
        number_of(row.get("id")): cell_text(row.get("zone"))
        for row in status.nodes
        if row.get("incarnation") and cell_text(row.get("stage")) == "serving"
    }


def unplaced_text(status: ClusterStatus) -> str:
    """Name the groups that need a new replica for which no node has room; empty if none does."""
    room, zones, replication = _inputs(status)
    if not (groups := unplaced_groups(room, zones, replication)):
        return ""
    return (
        f"a new replica of group {listed(groups)} fits nowhere; add a node, memory or disk space "
        "in the zone that lacks it"
    )


def room_advice(status: ClusterStatus) -> Iterator[str]:
    """Yield a line if replicas fit nowhere, now or after the loss of one node."""
    if text := unplaced_text(status):
        yield text
        return
    room, zones, replication = _inputs(status)
    spare = {node: room.spare_bytes(node) for node in zones}
    largest_bytes = max(room.sizes.values(), default=0)

    def is_replaceable(node: int) -> bool:
        others = {other: zone for other, zone in zones.items() if other != node}
        # A trial plan takes long in a large cluster, where a lower bound mostly suffices.
        near = sorted(spare[other] for other in others if zones[other] == zones[node])
        sure_bytes = sum(max(0, each - largest_bytes) for each in near[:-replication])
        is_sure = room.spaces[node].data_bytes <= max(sure_bytes, min(spare.values()))
        return is_sure or not unplaced_groups(room, others, replication)

    nodes = [node for node in zones if len(zones) > replication and not is_replaceable(node)]
    if nodes:
        yield (
            f"if lost, node {listed(nodes)} could not be rebuilt on the others, for lack of memory "
            "or disk space; see docs/guides/sizing.md"
        )


def _inputs(status: ClusterStatus) -> tuple[Room, dict[int, str], int]:
    room, replication = room_of(status), number_of(status.others.get("replication"))
    zones = {node: zone for node, zone in serving_zones(status).items() if node in room.spaces}
    return room, zones if replication else {}, replication

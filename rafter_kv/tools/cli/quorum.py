"""Finds the groups that have no quorum in the status of a cluster, or would have none."""

from __future__ import annotations

from typing import Final

from rafter_kv.client.cluster_status import ClusterStatus, Record, members_of, number_of, records_of
from rafter_kv.replica_placement.quorum_risks import Replicas, listed
from rafter_kv.terminal.output import cell_text

RECOVERY_ADVICE: Final = (
    "Start the nodes that are down. If they are permanently lost, use `rafterd recover`: see "
    "docs/guides/recovery.md#permanent-quorum-loss."
)


def groups_without_quorum(status: ClusterStatus) -> list[int]:
    """Return the groups of which too few replicas are healthy."""
    return [each.group for each in _all_groups(status) if each.lacks_quorum()]


def critical_nodes(status: ClusterStatus) -> list[int]:
    """Return the nodes whose loss would leave a group without a quorum."""
    return [*map(number_of, _items(status, "critical_nodes"))]


def critical_zones(status: ClusterStatus) -> list[str]:
    """Return the zones whose loss would leave a group without a quorum."""
    return [*map(cell_text, _items(status, "critical_zones"))]


def survival_text(status: ClusterStatus) -> str:
    """Say which single failures the cluster survives now.

    Returns "" if a quorum is already lost, or the status does not tell.
    """
    if "critical_nodes" not in status.others or groups_without_quorum(status):
        return ""
    nodes, zones = critical_nodes(status), ", ".join(critical_zones(status))
    if nodes:
        return f"does not survive the loss of node {listed(nodes)}" + (
            zones and f", or of zone {zones}"
        )
    if zones:
        return f"survives the loss of any node, but not of zone {zones}"
    has_zones = any(row.get("zone") for row in status.nodes)
    return "survives the loss of any node" + (" or zone" if has_zones else "")


def _items(status: ClusterStatus, field: str) -> list[object]:
    items = status.others.get(field)
    return items if isinstance(items, list) else []


def groups_that_need(node: int, status: ClusterStatus, earlier: ClusterStatus) -> list[int]:
    """Return the groups whose other usable replicas are no quorum, as far as a status shows.

    These must also have stored the entries that were committed in the `earlier` status. Groups
    that are planned with fewer than three replicas are left out, since they can never spare one.
    So is a sole voter while no other node of its group is up, as after a recovery.
    """
    committed = {
        group.get("group"): max(
            (number_of(row.get("commit")) for row in records_of(group["replicas"])), default=0
        )
        for group in earlier.groups
    }
    current = {
        group.get("group"): _counted_without(node, group)
        & {
            number_of(row.get("node"))
            for row in records_of(group["replicas"])
            if number_of(row.get("last_index")) >= committed.get(group.get("group"), 0)
        }
        for group in status.groups
    }
    current[0] = _numbers(status.others.get("system_usable"))
    up = {number_of(row.get("id")) for row in status.nodes if cell_text(row.get("state")) == "up"}
    planned = {group.get("group"): {*members_of(group)} for group in status.groups}
    joined = [row for row in status.nodes if row.get("incarnation") or row.get("replacing")]
    planned[0] = up | {number_of(row.get("id")) for row in joined}
    needing = []
    for each in _all_groups(status):
        usable = each.healthy & current.get(each.group, each.healthy)
        # A replica that is being replaced or rebuilt has no vote for a while.
        expected = each.members | planned[each.group]
        can_spare = len(expected) >= 3 and len(each.members | (expected & up)) > 1
        if can_spare and node in each.members and each._replace(healthy=usable).lacks_quorum(node):
            needing.append(each.group)
    return needing


def _counted_without(node: int, group: Record) -> set[int]:
    """Return the nodes that count while one is stopped.

    Waiting does not help a replica that has given up an index, so it counts if another can search.
    """
    usable = usable_nodes(group) - {node}
    return usable | _numbers(group.get("keys_only")) if usable else usable


def usable_nodes(group: Record) -> set[int]:
    """Return the nodes whose replica of a group could serve."""
    return _numbers(group.get("usable"))


def unusable_voters(status: ClusterStatus, reason: str) -> dict[int, list[int]]:
    """Return, by node, the groups in which it votes, but is unusable for a reason."""
    found: dict[int, list[int]] = {}
    for group in status.groups:
        for node in _numbers(group.get(reason)) & _numbers(group.get("voters")):
            found.setdefault(node, []).append(number_of(group.get("group")))
    return dict(sorted(found.items()))


def _numbers(items: object) -> set[int]:
    return {*map(number_of, items)} if isinstance(items, list) else set()


def _all_groups(status: ClusterStatus) -> list[Replicas]:
    """Return the voters of group 0, then of the data groups. Invited nodes are not members yet."""
    up = {number_of(row.get("id")) for row in status.nodes if cell_text(row.get("state")) == "up"}
    joined = {number_of(row.get("id")) for row in status.nodes if row.get("incarnation")}
    damaged = {number_of(row.get("node")) for row in status.shards if row.get("map_damaged")}
    joined |= up
    up -= {number_of(row.get("id")) for row in status.nodes if row.get("sick")}
    voters = {*map(number_of, _items(status, "system_voters"))}
    found = [Replicas(0, voters or joined, (voters or joined) & (up - damaged), bool(voters))]
    for group in status.groups:
        damaged = {
            number_of(row.get("node"))
            for row in records_of(group["replicas"])
            if cell_text(row.get("state")) == "damaged"
        }
        if members := _numbers(group.get("voters")) or {*members_of(group)}:
            found.append(Replicas(number_of(group.get("group")), members, (members & up) - damaged))
    return found

"""Finds the groups that have no quorum in the status of a cluster."""

from __future__ import annotations

from typing import Final

from rafter_kv.balancing.quorum_risks import Replicas
from rafter_kv.client.cluster_status import ClusterStatus, members_of, number_of, records_of
from rafter_kv.command_line.output import cell_text

RECOVERY_ADVICE: Final = (
    "Start the nodes that are down. If they are permanently lost, use `rafterd recover`: see "
    "docs/guides/recovery.md#permanent-quorum-loss."
)


def groups_without_quorum(status: ClusterStatus) -> list[int]:
    """Return the groups of which too few replicas are healthy."""
    return [each.group for each in _all_groups(status) if each.lacks_quorum()]


def _all_groups(status: ClusterStatus) -> list[Replicas]:
    """Return group 0, then the data groups. Nodes that were only invited are no members."""
    up = {number_of(row.get("id")) for row in status.nodes if cell_text(row.get("state")) == "up"}
    joined = {number_of(row.get("id")) for row in status.nodes if row.get("incarnation")}
    damaged = {number_of(row.get("node")) for row in status.shards if row.get("map_damaged")}
    found = [Replicas(0, up | joined, up - damaged)]
    for group in status.groups:
        damaged = {
            number_of(row.get("node"))
            for row in records_of(group["replicas"])
            if cell_text(row.get("state")) == "damaged"
        }
        if members := {*members_of(group)}:
            found.append(Replicas(number_of(group.get("group")), members, (members & up) - damaged))
    return found

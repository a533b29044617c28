"""Finds groups that have no quorum, or would have none after an administrative command.

The `…_risk` functions return the reason to refuse a command, or "". The status does not say which
nodes vote in group 0, so all count as its members.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final, NamedTuple

from rafter_kv.cli.output import cell_text
from rafter_kv.cli.status import ClusterStatus, members_of, number_of, records_of

RECOVERY_ADVICE: Final = (
    "Start the nodes that are down. If they are lost for good, use `rafterd recover`: see "
    '"When a majority is lost" in operations.md.'
)
_LISTED_MAX: Final = 10


class Replicas(NamedTuple):
    """The nodes of a group, and those of them that are up with an undamaged replica."""

    group: int
    members: set[int]
    healthy: set[int]


def listed(numbers: Collection[int]) -> str:
    """Return the lowest of some ids, for a message."""
    rest = len(numbers) - _LISTED_MAX
    text = ", ".join(map(str, sorted(numbers)[:_LISTED_MAX]))
    return f"{text} and {rest} more" if rest > 0 else text


def groups_without_quorum(status: ClusterStatus) -> list[int]:
    """Return the groups of which too few replicas are healthy."""
    return [each.group for each in _all_groups(status) if _lacks_quorum(each, each.healthy)]


def replace_risk(status: ClusterStatus, node: int) -> str:
    """Check that no group needs the data of a node for its quorum."""
    return _reason(
        f"without node {node}",
        (
            each
            for each in _all_groups(status)
            # The server refuses to give up an only replica, forced or not.
            if {node} < each.members and _lacks_quorum(each, each.healthy - {node})
        ),
    )


def leave_risk(status: ClusterStatus, node: int, *, is_removed: bool) -> str:
    """Check that groups keep a quorum when a healthy replica leaves a node."""
    system, *groups = _all_groups(status)
    serving = _serving_nodes(status)
    found = [
        each
        for each in groups
        if node in each.healthy
        and serving <= each.members < system.members
        and _lacks_quorum(each, each.healthy - {node})
    ]
    is_counted = is_removed and node in system.healthy and len(system.members) > 1
    if is_counted and 2 * (len(system.healthy) - 1) <= len(system.members) - 1:
        found.append(system)
    return _reason(f"without node {node}", found)


def replication_risk(status: ClusterStatus, count: int) -> str:
    """Check that groups keep a quorum with fewer replicas, whichever of them stay."""
    return _reason(
        f"with a replication of {count}",
        (
            each
            for each in _all_groups(status)[1:]
            if count < len(each.members) and 2 * len(each.members - each.healthy) >= count
        ),
    )


def _reason(change: str, found: Iterable[Replicas]) -> str:
    groups = list(found)
    if not groups:
        return ""
    failed = {node for each in groups for node in each.members - each.healthy}
    cause = f" (down or damaged: node {listed(failed)})" if failed else ""
    return f"{change}, group {listed([each.group for each in groups])} may have no quorum{cause}"


def _lacks_quorum(replicas: Replicas, healthy: set[int]) -> bool:
    # Of an even number of nodes, one may have no vote in group 0.
    return 2 * len(healthy) + (replicas.group == 0) <= len(replicas.members)


def _serving_nodes(status: ClusterStatus) -> set[int]:
    return {
        number_of(row.get("id"))
        for row in status.nodes
        if (cell_text(row.get("state")), cell_text(row.get("stage"))) == ("up", "serving")
    }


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

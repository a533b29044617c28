"""Decides which replicas count toward a quorum. Every assurance to the operator rests on this.

A replica is *usable* if it could serve now, should another fail:

- it is a voter in its group's configuration, whatever the cluster map plans;
- its node has answered, is not sick, and has disk space;
- it is in service, and is not receiving a snapshot;
- it does not lag: it has applied all that any replica had applied `LAG_SECONDS` ago. So neither a
  burst of writes nor a long command makes it unusable, unless it stays behind for that long;
- it has built as many search indexes as any other. So an index that none has costs nothing;
- it and the other usable replicas hear each other, since an idle group shows no lag.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final, NamedTuple

from rafter_kv.replica_placement.quorum_risks import Replicas
from rafterd.multiraft.counters import GroupState
from rafterd.multiraft.placement import unpack_nodes

LAG_SECONDS: Final = 3

Rows = Mapping[int, Mapping[str, int]]
"""What each node reports of its replica of a group."""


class Verdict(NamedTuple):
    """The voters of a group, and their state."""

    live: Replicas
    """With those that are up and undamaged: without a quorum of them, waiting does not help."""
    usable: Replicas
    lagging: set[int]
    """The nodes whose replica lags, with or without a vote."""
    cut_off: set[int]
    """The voters that would be usable if they and the others heard each other."""
    unindexed: set[int]
    """The nodes whose replica lacks a search index that another has."""
    keys_only: set[int]
    """The voters that would be usable but for an index that they have given up."""


def judge_group(planned: Replicas, rows: Rows, up: set[int], full: Collection[int]) -> Verdict:
    """Judge a group. `planned` has the voters according to the map, for want of better.

    `up` are the nodes that have answered and are not sick, and `full` those without disk space.
    """
    voters = _voters(rows)
    members, is_exact = voters or planned.members, bool(voters) or planned.is_exact
    damaged = {node for node, row in rows.items() if row["state"] == GroupState.DAMAGED}
    live = (members & (up - damaged)) if voters else planned.healthy
    behind, lacking = lagging(rows), unindexed(rows)
    usable = {
        node
        for node in live.difference(behind, full)
        if node in rows and rows[node]["state"] == GroupState.SERVING
    }
    # One that has just started may not have been heard yet, which is no sign of a broken link.
    usable -= {other for _, other in _unheard(usable, rows) if rows[other]["applied_earlier"] == 0}
    keys_only = {node for node in usable & lacking if _has_given_up(rows[node])}
    usable -= lacking
    cut_off = _cut_off(usable, rows)
    usable -= cut_off
    keys_only.difference_update(*_unheard(usable | keys_only, rows))
    found = Replicas(planned.group, members, live, is_exact)
    return Verdict(found, found._replace(healthy=usable), behind, cut_off, lacking, keys_only)


def _unheard(nodes: set[int], rows: Rows) -> list[tuple[int, int]]:
    """Return the pairs of these nodes of which the first does not hear the second."""
    known = nodes & rows.keys()
    return [
        (node, other) for node in known for other in unpack_nodes(rows[node]["unheard"], 0) & known
    ]


def _cut_off(nodes: set[int], rows: Rows) -> set[int]:
    """Return some of the nodes, without which the others all hear each other."""
    broken = {frozenset(pair) for pair in _unheard(nodes, rows)}
    found = set()
    while broken:
        counts = Counter(node for pair in broken for node in pair)
        worst = max(counts, key=lambda node: (counts[node], rows[node]["leader"] != node, node))
        found.add(worst)
        broken = {pair for pair in broken if worst not in pair}
    return found


def lagging(rows: Rows) -> set[int]:
    """Return the nodes whose replica is in service, but has to catch up."""
    rows = {node: row for node, row in rows.items() if serves(row)}
    due = max((row["applied_earlier"] for row in rows.values()), default=0)
    return {node for node, row in rows.items() if row["applied"] < due or row["snapshot_percent"]}


def unindexed(rows: Rows) -> set[int]:
    """Return the nodes whose replica is in service, but has fewer search indexes than another."""
    behind = lagging(rows)  # these may have an index that was dropped
    rows = {node: row for node, row in rows.items() if serves(row) and node not in behind}
    due = max((row["indexes_built"] for row in rows.values()), default=0)
    return {node for node, row in rows.items() if row["indexes_built"] < due}


def awaits_indexes(node: int, rows: Rows) -> bool:
    """Return whether a replica is `unindexed`, and has not given up."""
    return node in unindexed(rows) and not _has_given_up(rows[node])


def may_take_over(node: int, leaving: Collection[int], rows: Rows) -> bool:
    """Return whether a new replica may replace others, as far as search indexes go.

    It must have the indexes, unless those that leave cannot serve them either. If it has given up,
    waiting does not help, and it is enough that a replica with the indexes stays.
    """
    current = {each for each, row in rows.items() if serves(row)} - lagging(rows)
    indexed = current - unindexed(rows)
    if node in indexed or indexed.isdisjoint(leaving):
        return True
    return node in current and _has_given_up(rows[node]) and bool(indexed.difference(leaving))


def _has_given_up(row: Mapping[str, int]) -> bool:
    return bool(row["indexes_failed"]) and not row["index_percent"]


def serves(row: Mapping[str, int]) -> bool:
    """Return whether a replica has replayed its log, and is undamaged."""
    return row["state"] in (GroupState.SERVING, GroupState.SICK)


def _voters(rows: Rows) -> set[int]:
    """Return the voters as the leader, or else the most advanced replica, knows them."""
    known = [
        (row["term"] if row["leader"] == node else 0, row["applied"], node)
        for node, row in rows.items()
        if row["voters"] and serves(row)
    ]
    if not known:
        return set()
    # A deposed leader may not know it yet.
    newest = max(row["term"] for row in rows.values())
    *_, node = max(known, key=lambda each: (each[0] == newest, each[1]))
    return unpack_nodes(rows[node]["voters"], rows[node]["more_voters"])

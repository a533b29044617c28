"""Judges the status of a cluster, for `rafter-cli health`, `status` and the status page.

A *problem* makes the cluster unhealthy, and a *warning* does not. The page needs no password, so
neither may contain keys, paths or the text of errors.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple

from rafter_kv.client.cluster_status import ClusterStatus, Record, number_of, records_of
from rafter_kv.replica_placement.quorum_risks import listed
from rafter_kv.replica_placement.zones import zones_in
from rafter_kv.terminal.output import EXPIRY_WARNING_DAYS, cell_text, expires_within, expiry_text
from rafter_kv.tools.cli.node_room import room_advice
from rafter_kv.tools.cli.quorum import (
    RECOVERY_ADVICE,
    critical_zones,
    groups_without_quorum,
    unusable_voters,
    usable_nodes,
)

_WAIT: Final = "Stop no node until all replicas have caught up."
_REPAIR: Final = (
    "A damaged replica is rebuilt automatically if a majority of its group is healthy. If this "
    "lasts, see `repair is blocked` in its node's log; without a majority, use `rafterd recover`."
)
_SATURATION_ADVICE: Final = (
    "Find the load with `rafter-cli top`, then reduce it or add CPU: see "
    "docs/guides/monitoring.md#saturation."
)
_ALARMS: Final = {
    "disk_full": ("has a full disk", "Free disk space: a full node refuses writes."),
    "map_damaged": ("has a damaged replica of group 0", _REPAIR),
    "integrity_alarms": (
        "has an integrity alarm; see its log",
        (
            "Integrity alarm: replicas differ or are damaged, and have no healthy majority. "
            "Run `rafter-cli check`, and see docs/guides/integrity.md."
        ),
    ),
}


class Problem(NamedTuple):
    """What is wrong, and what helps. A mere consequence of other problems has no advice."""

    text: str
    advice: str = ""


class Diagnosis(NamedTuple):
    """What an operator needs to read first."""

    verdict: str
    """Healthy, Saturated, Degraded or Unavailable. Only the last two have problems."""
    problems: list[str]
    advice: list[str]
    warnings: list[str]


def diagnose(status: ClusterStatus) -> Diagnosis:
    """Return the verdict on a cluster, with its reasons."""
    problems = [*_problems(status)]
    advice = [*dict.fromkeys(each.advice for each in problems if each.advice)]
    if problems and not advice:
        advice = ["If this persists, read the logs of the nodes."]
    has_unserved_slots = any(each.get("slot_count", 1) for each in status.groups_without_leader())
    is_closed = has_unserved_slots or status.others.get("unfinished_restore")
    if is_closed or not status.groups or groups_without_quorum(status):
        verdict = "Unavailable"
    elif problems:
        verdict = "Degraded"
    elif any(_saturation(status)):
        verdict, advice = "Saturated", [_SATURATION_ADVICE]
    else:
        verdict = "Healthy"
    return Diagnosis(verdict, [each.text for each in problems], advice, warnings_of(status))


def problems_of(status: ClusterStatus, certificate_days_min: int | None = None) -> list[str]:
    """Return a line for each problem of the cluster."""
    return [
        *(each.text for each in _problems(status)),
        *(() if certificate_days_min is None else _expiring(status, certificate_days_min)),
    ]


def warnings_of(status: ClusterStatus) -> list[str]:
    """Return a line for each risk that does not make the cluster unhealthy."""
    found = [*_saturation(status), *_expiring(status, EXPIRY_WARNING_DAYS), *room_advice(status)]
    found += _spanning(status)
    zones = {cell_text(row.get("zone")) for row in status.nodes}
    if (critical := critical_zones(status)) and not problems_of(status):
        found.append(
            f"losing zone {' or '.join(critical)} would cost a quorum; see docs/guides/zones.md"
        )
    found += [
        f"no node is in the leader zone {zone}"
        for zone in zones_in(cell_text(status.others.get("leader_zones")))
        if zone not in zones
    ]
    return found


def nodes_with_spanning_keys(status: ClusterStatus) -> list[int]:
    """Return the nodes on which cross-group transactions keep locking the same keys."""
    return sorted({number_of(row.get("node")) for row in status.shards if row.get("spanning_keys")})


def is_up(node: Record) -> bool:
    """Return whether a node has answered."""
    return cell_text(node.get("state")) == "up"


def lacks_replica(status: ClusterStatus, group: Record) -> bool:
    """Return whether a group has fewer usable replicas than it should."""
    return len(usable_nodes(group)) < number_of(status.others.get("replication"))


def _problems(status: ClusterStatus) -> Iterator[Problem]:
    yield from _port_problems(status)
    yield from _zone_problems(status)
    yield from _node_problems(status)
    yield from _clock_problems(status)
    yield from _replica_problems(status)
    yield from _group_problems(status)
    yield from _index_problems(status)
    yield from _backup_problems(status)


def _port_problems(status: ClusterStatus) -> Iterator[Problem]:
    closed = records_of(status.others.get("closed_ports", []))
    for node in sorted({number_of(row.get("node")) for row in closed}):
        ports, sources = (
            listed({number_of(row.get(field)) for row in closed if row.get("node") == node})
            for field in ("port", "source")
        )
        yield Problem(
            f"peer port {ports} of node {node} cannot be reached from node {sources}",
            "Open one peer port per shard between all nodes, counting up from that of peer.listen. "
            "If they are open, see `cannot connect` in the logs.",
        )


def _zone_problems(status: ClusterStatus) -> Iterator[Problem]:
    zones = {cell_text(row.get("zone")) for row in status.nodes}
    alive = {cell_text(row.get("zone")) for row in status.nodes if is_up(row)}
    for zone in sorted(zones - alive - {""}):
        yield Problem(f"zone {zone} is down")


def _node_problems(status: ClusterStatus) -> Iterator[Problem]:
    down = listed([number_of(row.get("id")) for row in status.nodes if not is_up(row)])
    for row in status.nodes:
        name = f"node {cell_text(row.get('id'))}"
        if not is_up(row):
            yield Problem(f"{name} is down", f"Start node {down}, or check the network.")
        elif sickness := cell_text(row.get("sick")):
            yield Problem(f"{name} is {sickness}", f"Check the disk and CPU of {name}.")
        elif row.get("replacing"):
            yield Problem(f"{name} is being replaced", _WAIT)
    for field, (text, advice) in _ALARMS.items():
        for node in sorted({number_of(row.get("node")) for row in status.shards if row.get(field)}):
            yield Problem(f"node {node} {text}", advice)


def _clock_problems(status: ClusterStatus) -> Iterator[Problem]:
    errors_ms = {
        number_of(row.get("node")): error_ms
        for row in status.shards
        if (error_ms := number_of(row.get("clock_error_ms")))
    }
    for node, error_ms in sorted(errors_ms.items()):
        yield Problem(
            f"the clock of node {node} is wrong by {round(error_ms / 1000):,} s",
            "Compare the system clocks of the nodes, and run NTP on all of them.",
        )


def _replica_problems(status: ClusterStatus) -> Iterator[Problem]:
    damaged: dict[int, list[int]] = {}
    for group in status.groups:
        for replica in records_of(group["replicas"]):
            if cell_text(replica.get("state")) == "damaged":
                node = number_of(replica.get("node"))
                damaged.setdefault(node, []).append(number_of(group.get("group")))
    for node, groups in sorted(damaged.items()):
        yield Problem(f"node {node} has a damaged replica of group {listed(groups)}", _REPAIR)


def _group_problems(status: ClusterStatus) -> Iterator[Problem]:
    lacking = [group for group in status.groups if lacks_replica(status, group)]
    for rows, what in ((lacking, "replica"), (status.groups_without_leader(), "leader")):
        if rows:
            names = listed([number_of(row.get("group")) for row in rows])
            is_moving = any(row.get("moving") for row in rows)
            subject = "group" if len(rows) == 1 else "each of groups"
            yield Problem(f"{subject} {names} lacks a {what}", _WAIT if is_moving else "")
    for node, groups in unusable_voters(status, "lagging").items():
        behind = f", {seconds} s behind" if (seconds := _lag_seconds(status, node)) else ""
        yield Problem(f"node {node} is catching up in group {listed(groups)}{behind}", _WAIT)
    for node, groups in unusable_voters(status, "cut_off").items():
        text = f"node {node} is cut off from another voter of group {listed(groups)}"
        yield Problem(text, "Check the network.")
    if lost := groups_without_quorum(status):
        yield Problem(f"group {listed(lost)} has no quorum. {RECOVERY_ADVICE}")


def _lag_seconds(status: ClusterStatus, node: int) -> int:
    rows = [row for group in status.groups for row in records_of(group["replicas"])]
    return max((number_of(r.get("lag_seconds")) for r in rows if r.get("node") == node), default=0)


def _index_problems(status: ClusterStatus) -> Iterator[Problem]:
    failed: dict[int, list[int]] = {}
    for group in status.groups:
        for replica in records_of(group["replicas"]):
            if replica.get("indexes_failed"):
                node = number_of(replica.get("node"))
                failed.setdefault(node, []).append(number_of(group.get("group")))
    for node, groups in sorted(failed.items()):
        yield Problem(
            f"node {node} cannot build a search index in group {listed(groups)}",
            "See `index failed` in the node's log. An index that does not fit needs more memory.",
        )
    for node, groups in unusable_voters(status, "unindexed").items():
        if building := {*groups}.difference(failed.get(node, ())):
            text = f"node {node} is building search indexes in group {listed(building)}"
            yield Problem(text, _WAIT)


def _backup_problems(status: ClusterStatus) -> Iterator[Problem]:
    for row in archives_of(status):
        if row.get("late"):
            text = f"archive {cell_text(row.get('name'))} is late: {_reach(row)}"
            yield Problem(text, "Read the archiver's log.")
    if restore := cell_text(status.others.get("unfinished_restore", b"")):
        yield Problem(f"clients get -LOADING: {restore}", "See docs/guides/backup.md#restoring.")
    if status.others.get("drill_failed"):
        yield Problem("the last restore drill failed", "Read the drill's log.")


def _saturation(status: ClusterStatus) -> Iterator[str]:
    """Yield a line for each node with saturated shards, with their worst figures."""
    saturated = [row for row in status.shards if row.get("saturated")]
    for node in sorted({number_of(row.get("node")) for row in saturated}):
        shards, percents, delays = (
            [number_of(row.get(field)) for row in saturated if row.get("node") == node]
            for field in ("shard", "busy_percent", "queue_ms")
        )
        queue = f", and commands queue {max(delays):,} ms for a leader" if any(delays) else ""
        yield f"shard {listed(shards)} of node {node} is saturated: {max(percents)}% busy{queue}"
    gateways = records_of(status.others.get("gateways", []))
    if ids := [number_of(row.get("id")) for row in gateways if row.get("saturated")]:
        yield f"gateway {listed(ids)} is saturated, or its commands queue for a leader"


def _spanning(status: ClusterStatus) -> Iterator[str]:
    if nodes := nodes_with_spanning_keys(status):
        is_fixed = cell_text(status.others.get("sharding")) != "auto"
        yield (
            f"cross-group transactions keep locking the same keys on node {listed(nodes)}, which "
            "makes a job queue several times slower. Give the keys that are used together one "
            "{tag}" + ", or run `rafter-cli reshard auto`" * is_fixed + "; see "
            "docs/guides/monitoring.md#keys-that-span-groups"
        )


def _expiring(status: ClusterStatus, days: int) -> Iterator[str]:
    for row in status.nodes:
        if expires_within(expiry := number_of(row.get("certificate_expiry")), days):
            yield f"a certificate of node {cell_text(row.get('id'))} {expiry_text(expiry)}"
    hosts: dict[int, set[str]] = {}  # gateways share certificates
    for row in records_of(status.others.get("gateways", [])):
        if expires_within(expiry := number_of(row.get("certificate_expiry")), days):
            hosts.setdefault(expiry, set()).add(cell_text(row.get("host")))
    for expiry, found in sorted(hosts.items()):
        more = f" and {len(found) - 1} more" if len(found) > 1 else ""
        yield f"the certificate of the gateways on {min(found)}{more} {expiry_text(expiry)}"


def archives_of(status: ClusterStatus) -> list[Record]:
    """Return the archives that the cluster knows."""
    return records_of(status.others.get("archives", []))


def archive_ages(status: ClusterStatus) -> Iterator[str]:
    """Yield the age of each archive, without what only authenticated users may see."""
    for row in archives_of(status):
        yield f"Archive {cell_text(row.get('name'))}: {_reach(row)}"


def archive_details(status: ClusterStatus) -> Iterator[str]:
    """Yield the location, age, archiver and last error of each archive."""
    for row in archives_of(status):
        name, location, archiver, error = (
            cell_text(row.get(field)) for field in ("name", "location", "archiver", "error")
        )
        facts = [
            ("late, " if row.get("late") else "") + _reach(row),
            f"written by {archiver}" if archiver else "no archiver is active",
            f"last error: {error}" if error else "",
        ]
        yield f"Archive {name} in {location}: {'; '.join(filter(None, facts))}"


def _reach(row: Record) -> str:
    age = number_of(row.get("age_seconds"))
    if row.get("restorable_ms"):
        return f"restorable up to {age:,} s ago"
    return f"no restore point after {age:,} s"

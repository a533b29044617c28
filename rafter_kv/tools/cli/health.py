"""`rafter-cli health`: whether the cluster has its full redundancy, and a recent backup."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Final

import click

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import (
    ClusterStatus,
    Record,
    fetch_status,
    number_of,
    records_of,
)
from rafter_kv.client.connection import RafterError, ServerError
from rafter_kv.replica_placement.quorum_risks import listed
from rafter_kv.replica_placement.zones import zones_in
from rafter_kv.terminal.output import EXPIRY_WARNING_DAYS, cell_text, expires_within, expiry_text
from rafter_kv.terminal.printing import complain, printable
from rafter_kv.tools.cli.options import SECONDS, Settings, pass_settings
from rafter_kv.tools.cli.quorum import (
    RECOVERY_ADVICE,
    critical_nodes,
    critical_zones,
    groups_without_quorum,
    survival_text,
    unusable_voters,
    usable_nodes,
)

_ALARMS: Final = {
    "disk_full": "has a full disk",
    "map_damaged": "has a damaged replica of group 0",
    "integrity_alarms": "has an integrity alarm; see its log",
}


@click.command()
@click.option(
    "--backup-age-max", type=SECONDS, help="Also fail if the last backup is older than this."
)
@click.option(
    "--survive",
    type=click.Choice(["node", "zone"]),
    help="Also fail unless the cluster survives the loss of any one node, or any one zone.",
)
@click.option(
    "--certificate-days-min",
    type=click.IntRange(0, 36500),
    metavar="DAYS",
    help="Also fail if a TLS certificate of a node expires sooner; with 0, if one has expired.",
)
@pass_settings
def health(
    settings: Settings,
    backup_age_max: float | None,
    survive: str | None,
    certificate_days_min: int | None,
) -> None:
    """Check the health of the cluster.

    Exits with code 1 if a node is down, sick or has an alarm, a group lacks a leader or replica, an
    archive is late, or the last recorded restore drill failed.
    """
    with settings.client() as client:
        status = fetch_status(client)
    problems = problems_of(status, certificate_days_min)
    if survive and not _survives(status, survive):
        problems.append(f"the cluster may not survive the loss of a {survive}")
    warnings = [line for line in warnings_of(status) if line not in problems]
    backup_ms = number_of(status.others.get("last_backup_ms"))
    age = max(0, round(time.time() - backup_ms / 1000)) if backup_ms else None
    drill_ms = number_of(status.others.get("last_drill_ms"))
    drill_age = max(0, round(time.time() - drill_ms / 1000)) if drill_ms else None
    if backup_age_max is not None and (age is None or age > backup_age_max):
        problems.append(f"no backup within {backup_age_max:g} s")
    output = settings.output()
    if output.format == "json":
        output.json(
            {
                "healthy": not problems,
                "problems": problems,
                "warnings": warnings,
                "critical_nodes": status.others.get("critical_nodes"),
                "critical_zones": status.others.get("critical_zones"),
                "last_backup_age_seconds": age,
                "last_drill_age_seconds": drill_age,
                "archives": archives_of(status),
            }
        )
    else:
        for line in problems or ["healthy"]:
            output.line(line)
        output.line("last backup: " + ("none recorded" if age is None else f"{age} s ago"))
        if drill_age is not None:
            output.line(f"last drill that passed: {drill_age} s ago")
        for line in archive_details(status):
            output.line(line)
        if survival := survival_text(status):
            output.line(survival)
        for line in warnings:
            complain(f"Warning: {line}")
    if len(status.nodes) > 1 and status.others.get("replication") == 1:
        complain("Warning: each group has one replica, and is lost with its node")
    if problems:
        raise click.exceptions.Exit(1)


def problems_of(status: ClusterStatus, certificate_days_min: int | None = None) -> list[str]:
    """Return a line for each problem of the cluster. The status page shows the same lines."""
    return [
        *_node_problems(status),
        *_group_problems(status),
        *archive_problems(status),
        *(["the last restore drill failed"] if status.others.get("drill_failed") else []),
        *(() if certificate_days_min is None else _expiring(status, certificate_days_min)),
    ]


def warnings_of(status: ClusterStatus) -> list[str]:
    """Return a line for each risk that does not make the cluster unhealthy."""
    found = [*_expiring(status, EXPIRY_WARNING_DAYS)]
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


def _survives(status: ClusterStatus, failure: str) -> bool:
    if not survival_text(status) or critical_nodes(status):
        return False
    members = [row for row in status.nodes if row.get("incarnation")]
    return failure == "node" or (
        all(row.get("zone") for row in members) and not critical_zones(status)
    )


def _expiring(status: ClusterStatus, days: int) -> Iterator[str]:
    for row in status.nodes:
        if expires_within(expiry := number_of(row.get("certificate_expiry")), days):
            yield f"a certificate of node {cell_text(row.get('id'))} {expiry_text(expiry)}"


def record_backup(client: Client, moment_ms: int) -> None:
    """Report a completed backup to the cluster. A failure is only a warning."""
    try:
        client.call(b"RAFTER.NODE", b"BACKUP", moment_ms)
    except RafterError as error:
        # Clusters before feature level 2 answer ERR.
        if not (isinstance(error, ServerError) and error.code == "ERR"):
            complain(f"Warning: the time of the backup was not recorded: {printable(str(error))}")


def _node_problems(status: ClusterStatus) -> Iterator[str]:
    for row in status.nodes:
        if cell_text(row.get("state")) != "up":
            yield f"node {cell_text(row.get('id'))} is down"
        elif row.get("sick"):
            yield f"node {cell_text(row.get('id'))} is {cell_text(row.get('sick'))}"
        elif row.get("replacing"):
            yield f"node {cell_text(row.get('id'))} is being replaced"
    for field, text in _ALARMS.items():
        for node in sorted({number_of(row.get("node")) for row in status.shards if row.get(field)}):
            yield f"node {node} {text}"


def _group_problems(status: ClusterStatus) -> Iterator[str]:
    wanted = number_of(status.others.get("replication"))
    lacking = [group for group in status.groups if _complete_replicas(group) < wanted]
    for groups, what in ((lacking, "replica"), (status.groups_without_leader(), "leader")):
        if groups:
            yield f"group {listed([number_of(row.get('group')) for row in groups])} lacks a {what}"
    for node, behind in unusable_voters(status, "lagging").items():
        yield f"node {node} is catching up in group {listed(behind)}"
    for node, groups_cut in unusable_voters(status, "cut_off").items():
        yield f"node {node} is cut off from another voter of group {listed(groups_cut)}"
    if lost := groups_without_quorum(status):
        yield f"group {listed(lost)} has no quorum. {RECOVERY_ADVICE}"


def _complete_replicas(group: Record) -> int:
    """Count the usable replicas. Earlier versions also count one that moves and has no vote yet."""
    return len(usable_nodes(group)) - bool(group.get("moving") and "usable" not in group)


def archives_of(status: ClusterStatus) -> list[Record]:
    """Return the archives that the cluster knows. There are none below feature level 4."""
    return records_of(status.others.get("archives", []))


def archive_problems(status: ClusterStatus) -> Iterator[str]:
    """Yield a line for each late archive."""
    for row in archives_of(status):
        if row.get("late"):
            yield f"archive {cell_text(row.get('name'))} is late: {_reach(row)}"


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

"""`rafter-cli health`: whether the cluster has its full redundancy, and a recent backup."""

from __future__ import annotations

import time

import click

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import (
    ClusterStatus,
    fetch_status,
    number_of,
)
from rafter_kv.client.connection import RafterError
from rafter_kv.terminal.printing import complain, printable
from rafter_kv.tools.cli.diagnosis import archive_details, archives_of, problems_of, warnings_of
from rafter_kv.tools.cli.options import SECONDS, Settings, pass_settings
from rafter_kv.tools.cli.quorum import (
    critical_nodes,
    critical_zones,
    survival_text,
)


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
    help="Also fail if a certificate of a node or gateway expires sooner; with 0, if one has.",
)
@pass_settings
def health(
    settings: Settings,
    backup_age_max: float | None,
    survive: str | None,
    certificate_days_min: int | None,
) -> None:
    """Check the health of the cluster.

    Exits with code 1 if a node is down or sick, has an alarm or a wrong clock, a peer port cannot
    be reached, a group lacks a leader or replica, an archive is late, a restore is unfinished, or
    the last recorded restore drill failed.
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


def _survives(status: ClusterStatus, failure: str) -> bool:
    if not survival_text(status) or critical_nodes(status):
        return False
    members = [row for row in status.nodes if row.get("incarnation")]
    return failure == "node" or (
        all(row.get("zone") for row in members) and not critical_zones(status)
    )


def record_backup(client: Client, moment_ms: int) -> None:
    """Report a completed backup to the cluster. A failure is only a warning."""
    try:
        client.call(b"RAFTER.NODE", b"BACKUP", moment_ms)
    except RafterError as error:
        complain(f"Warning: the time of the backup was not recorded: {printable(str(error))}")

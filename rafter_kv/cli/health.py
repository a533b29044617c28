"""`rafter-cli health`: whether the cluster has its full redundancy, and a recent backup."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Final

import click

from rafter_kv.cli.options import SECONDS, Settings, common_options
from rafter_kv.cli.quorum import RECOVERY_ADVICE, groups_without_quorum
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
from rafter_kv.terminal.output import cell_text
from rafter_kv.terminal.printing import complain, printable

_ALARMS: Final = {
    "disk_full": "has a full disk",
    "map_damaged": "has a damaged replica of group 0",
    "integrity_alarms": "has an integrity alarm; see its log",
}


@click.command()
@click.option(
    "--backup-age-max", type=SECONDS, help="Also fail if the last backup is older than this."
)
@common_options(top=False)
@click.pass_obj
def health(settings: Settings, backup_age_max: float | None) -> None:
    """Check the health of the cluster.

    Exits with code 1 if a node is down, sick or has an alarm, or a group lacks a leader or replica.
    """
    with settings.client() as client:
        status = fetch_status(client)
    problems = problems_of(status)
    backup_ms = number_of(status.others.get("last_backup_ms"))
    age = max(0, round(time.time() - backup_ms / 1000)) if backup_ms else None
    if backup_age_max is not None and (age is None or age > backup_age_max):
        problems.append(f"no backup within {backup_age_max:g} s")
    output = settings.output()
    if output.format == "json":
        output.json({"healthy": not problems, "problems": problems, "last_backup_age_seconds": age})
    else:
        for line in problems or ["healthy"]:
            output.line(line)
        output.line("last backup: " + ("none recorded" if age is None else f"{age} s ago"))
    if len(status.nodes) > 1 and status.others.get("replication") == 1:
        complain("Warning: each group has one replica, and is lost with its node")
    if problems:
        raise click.exceptions.Exit(1)


def problems_of(status: ClusterStatus) -> list[str]:
    """Return a line for each problem of the cluster. The status page shows the same lines."""
    return [*_node_problems(status), *_group_problems(status)]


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
    if lost := groups_without_quorum(status):
        yield f"group {listed(lost)} has no quorum. {RECOVERY_ADVICE}"


def _complete_replicas(group: Record) -> int:
    """Count the replicas that serve. While a group moves, one of them does not vote yet."""
    states = [cell_text(row.get("state")) for row in records_of(group["replicas"])]
    return states.count("serving") - bool(group.get("moving"))

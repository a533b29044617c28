"""Runs commands in all groups at one point in time, for backups and archives."""

from __future__ import annotations

from collections.abc import Sequence

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import ClusterStatus, number_of
from rafter_kv.client.connection import RafterError, ServerError, Unavailable
from rafter_kv.terminal.output import cell_text


def execute_together(client: Client, commands: Sequence[Sequence[bytes | str]]) -> object:
    """Execute commands in a transaction, and return the reply of EXEC.

    Raises RafterError: Unavailable also if too many other transactions are in flight.
    """
    *queued, reply = client.call_many([[b"MULTI"], *commands, [b"EXEC"]])
    for refusal in (*queued, reply):
        if isinstance(refusal, ServerError) and refusal.code == "BUSY":
            raise Unavailable(refusal.message)
        if isinstance(refusal, RafterError):
            raise refusal
    return reply


def slot_owners(status: ClusterStatus) -> list[int]:
    """Return the groups that own slots. Raises Unavailable if one of them has no leader."""
    owners = [record for record in status.groups if record.get("slots", True)]
    for record in owners:
        if not record.get("leader"):
            raise Unavailable(f"group {cell_text(record.get('group'))} has no leader")
    return [number_of(record.get("group")) for record in owners]


def incarnations(status: ClusterStatus) -> list[str]:
    """Return the incarnations of the nodes, and the cluster's lineage, which outlasts them.

    No two clusters share one of these.
    """
    names = [status.others.get("lineage"), *(node.get("incarnation") for node in status.nodes)]
    return sorted(cell_text(name) for name in names if name)


def check_count(asked: int, groups: int) -> None:
    """Raise ServerError if fewer groups were asked than there are."""
    if asked != groups:
        raise ServerError(
            f"ERR only {asked} of {groups} groups were asked: connect to the port that all shards "
            "of a node share"
        )


def milliseconds(seconds: bytes, microseconds: bytes) -> int:
    """Convert a TIME reply to Unix milliseconds."""
    return int(seconds) * 1000 + int(microseconds) // 1000

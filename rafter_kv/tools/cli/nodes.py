"""`rafter-cli node` and `replicas`: adding and removing nodes."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

import click

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import (
    ClusterStatus,
    NodeRemoved,
    Record,
    fetch_status,
    members_of,
    number_of,
    records_of,
)
from rafter_kv.client.connection import RafterError, ServerError
from rafter_kv.replica_placement.quorum_risks import listed
from rafter_kv.terminal.output import cell_text
from rafter_kv.terminal.printing import complain
from rafter_kv.tools.cli.node_room import unplaced_text
from rafter_kv.tools.cli.options import Settings, pass_settings
from rafter_kv.tools.cli.quorum import groups_that_need, groups_without_quorum

COLUMNS: Final = ("id", "state", "stage", "zone", "replicas", "address", "version")
POLL_SECONDS: Final = 0.5
NO_QUORUM_SECONDS: Final = 20.0
"""For this long, a group without a quorum may only have a peer that is paused or restarts."""
_NODE: Final = click.IntRange(1, 65535)
_force = click.option("--force", is_flag=True, help="Proceed even if quorum may be lost.")
_no_wait = click.option("--no-wait", is_flag=True, help="Do not wait until all replicas are moved.")


@click.group()
def node() -> None:
    """Add, drain, remove and replace nodes."""


@node.command(name="list")
@pass_settings
def list_nodes(settings: Settings) -> None:
    """List the nodes and their target replica counts."""
    with settings.client() as client:
        nodes = fetch_status(client).nodes
    settings.output(default="table").records(COLUMNS, nodes)


@node.command()
@click.argument("address", metavar="HOST:PORT")
@pass_settings
def add(settings: Settings, address: str) -> None:
    """Add a node whose peer address is HOST:PORT.

    Prints the settings that the new node needs. Once started, it receives its share of the
    replicas.
    """
    _invite(settings, b"ADD", address)


@node.command()
@click.argument("number", metavar="ID", type=_NODE)
@pass_settings
def token(settings: Settings, number: int) -> None:
    """Print the join settings of node ID again.

    An initial member that uses them as its [cluster] section never bootstraps a new cluster.
    """
    _invite(settings, b"TOKEN", number)


@node.command(name="wait-safe-to-stop")
@click.argument("name", metavar="ID|HOST")
@pass_settings
def wait_safe_to_stop(settings: Settings, name: str) -> None:
    """Wait until a node can stop without costing a quorum.

    HOST is the host of its peer address. Groups with fewer than three replicas are ignored, and so
    are those that have had no quorum for 20 s although the node is up. Nothing is reserved, so stop
    one node at a time. The command keeps waiting while no node answers.
    """
    with settings.client() as client:
        earlier = wait_until_done(client, lambda _: "")
        found = [
            number_of(row.get("id"))
            for row in earlier.nodes
            if name in (cell_text(row.get("id")), cell_text(row.get("address")).rpartition(":")[0])
        ]
        if len(found) != 1:
            raise click.UsageError(f"{name!r} matches {len(found)} nodes; see rafter-cli node list")

        lost_since: dict[int, float] = {}

        def needed(status: ClusterStatus) -> str:
            nonlocal earlier, lost_since
            now = time.monotonic()
            # If the node does not answer, it may have a quorum on the other side of a partition.
            is_up = any(
                row.get("id") == found[0] and cell_text(row.get("state")) == "up"
                for row in status.nodes
            )
            lost = groups_without_quorum(status) if is_up else []
            lost_since = {group: lost_since.get(group, now) for group in lost}
            groups = [
                group
                for group in groups_that_need(found[0], status, earlier)
                if now - lost_since.get(group, now) < NO_QUORUM_SECONDS
            ]
            earlier = status
            return f"group {listed(groups)} needs node {found[0]} for a quorum" if groups else ""

        wait_until_done(client, needed)
    settings.output().fields({"id": found[0]}, plain="OK")


def _invite(settings: Settings, action: bytes, argument: str | int) -> None:
    with settings.client() as client:
        reply = client.call(b"RAFTER.NODE", action, argument)
    if not isinstance(reply, list) or len(reply) != 3 or not isinstance(reply[2], list):
        raise ServerError("ERR unexpected reply to RAFTER.NODE: expected id, token and nodes")
    number, text, joined = reply[0], cell_text(reply[1]), [cell_text(each) for each in reply[2]]
    output = settings.output()
    if output.format == "json":
        output.json({"node": number, "token": text, "join": joined})
        return
    nodes = ", ".join(f'"{each}"' for each in joined)
    output.line(f'# node {cell_text(number)}\n[cluster]\njoin = [{nodes}]\ntoken = "{text}"')


@node.command()
@click.argument("number", metavar="ID", type=_NODE)
@click.option("--undo", is_flag=True, help="Allow replicas on the node again.")
@_no_wait
@_force
@pass_settings
def drain(settings: Settings, number: int, undo: bool, no_wait: bool, force: bool) -> None:
    """Move all replicas off node ID.

    The node remains a member and still serves clients. The command is safe to interrupt and repeat:
    the moves continue.
    """
    with settings.client() as client:
        action = b"SERVE" if undo else b"DRAIN"
        _change(client, b"RAFTER.NODE", action, number, force=force and not undo)
        if not (undo or no_wait):
            wait_until_done(client, lambda status: _groups_left(status, number))
    settings.output().fields({"node": number, "drained": not undo}, plain="OK")


@node.command()
@click.argument("number", metavar="ID", type=_NODE)
@_no_wait
@_force
@pass_settings
def remove(settings: Settings, number: int, no_wait: bool, force: bool) -> None:
    """Drain node ID and remove it permanently.

    Stop the node afterwards. The command is safe to interrupt and repeat: the removal continues.
    """
    with settings.client() as client:
        _change(client, b"RAFTER.NODE", b"REMOVE", number, force=force)
        if not no_wait:
            try:
                wait_until_done(
                    client, lambda status: _groups_left(status, number, is_removed=True)
                )
            except NodeRemoved as error:
                if error.node != number:
                    raise
    settings.output().fields({"node": number, "removed": True}, plain="OK")


@node.command()
@click.argument("number", metavar="ID", type=_NODE)
@click.option(
    "--incarnation",
    metavar="HEX",
    help="Replace only this incarnation (see `status -o json`), which makes retries safe.",
)
@_force
@pass_settings
def replace(settings: Settings, number: int, incarnation: str | None, force: bool) -> None:
    """Replace node ID after it has lost its data.

    Stop the lost node first. Start an empty node with the same ID at any time: it is admitted once
    all groups have removed the old one, and then catches up. `status -o json` shows the progress.
    Every group needs a quorum.
    """
    named = [] if incarnation is None else [incarnation]
    with settings.client() as client:
        _change(client, b"RAFTER.REPLACE", number, *named, force=force)
    settings.output().fields({"node": number, "replacing": True}, plain="OK")


@click.command()
@click.argument("count", type=click.IntRange(1, 256))
@_no_wait
@_force
@pass_settings
def replicas(settings: Settings, count: int, no_wait: bool, force: bool) -> None:
    """Set the number of replicas per group to COUNT."""

    def left(status: ClusterStatus) -> str:
        groups = [each for each in status.groups if len(members_of(each)) != count]
        moving = [each for each in status.groups if each.get("moving")]
        total = len(groups) + len(moving)
        return _with_obstacle(status, f"{total} groups left") if total else ""

    with settings.client() as client:
        _change(client, b"RAFTER.NODE", b"REPLICATION", count, force=force)
        if not no_wait:
            wait_until_done(client, left)
    settings.output().fields({"replicas": count}, plain="OK")


def _change(client: Client, *command: bytes | str | int, force: bool) -> None:
    """Send a command that may cost a quorum. Servers that never refuse it do not know FORCE."""
    try:
        client.call(*command)
    except ServerError as error:
        if not (force and error.code == "NOQUORUM"):
            raise
        client.call(*command, b"FORCE")


def _groups_left(status: ClusterStatus, number: int, *, is_removed: bool = False) -> str:
    """Describe how many groups a node must still leave; empty if none."""
    if is_removed and all(each.get("id") != number for each in status.nodes):
        return ""
    left = [
        each
        for each in status.groups
        if number in members_of(each) or (each.get("moving") and _has_replica(each, number))
    ]
    if not left and not is_removed:
        return ""
    return _with_obstacle(status, f"{len(left)} groups left on node {number}")


def _with_obstacle(status: ClusterStatus, progress: str) -> str:
    return ": ".join(filter(None, (progress, unplaced_text(status))))


def _has_replica(group: Record, number: int) -> bool:
    return any(replica.get("node") == number for replica in records_of(group["replicas"]))


def wait_until_done(client: Client, progress: Callable[[ClusterStatus], str]) -> ClusterStatus:
    """Print the remaining work until there is none, and return the status that shows it.

    Keeps asking while no node answers, or the node is busy.
    """
    shown = ""
    while True:
        try:
            status = fetch_status(client)
            if not (text := progress(status)):
                return status
        except NodeRemoved:
            raise
        except RafterError as error:
            if isinstance(error, ServerError) and error.code != "BUSY":
                raise
            text = f"status unavailable: {error}"
        if text != shown:
            complain(text)
            shown = text
        time.sleep(POLL_SECONDS)

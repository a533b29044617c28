"""`rafter-cli node` and `replicas`: nodes that come and go."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

import click

from rafter_kv.cli.settings import Settings, common_options
from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import (
    ClusterStatus,
    NodeRemoved,
    Record,
    fetch_status,
    members_of,
)
from rafter_kv.client.connection import RafterError, ServerError
from rafter_kv.command_line.output import cell_text
from rafter_kv.command_line.printing import complain

COLUMNS: Final = ("id", "state", "stage", "zone", "replicas", "address", "version")
POLL_SECONDS: Final = 0.5
_NODE: Final = click.IntRange(1, 65535)
_force = click.option("--force", is_flag=True, help="Go on although a quorum may be lost.")
_no_wait = click.option("--no-wait", is_flag=True, help="Do not wait until all replicas are moved.")


@click.group()
def node() -> None:
    """Look after the nodes of a cluster."""


@node.command(name="list")
@common_options(top=False)
@click.pass_obj
def list_nodes(settings: Settings) -> None:
    """Show the nodes, and how many replicas each is to have."""
    with settings.client() as client:
        nodes = fetch_status(client).nodes
    settings.output(default="table").records(COLUMNS, nodes)


@node.command()
@click.argument("address", metavar="HOST:PORT")
@common_options(top=False)
@click.pass_obj
def add(settings: Settings, address: str) -> None:
    """Let a new node join, which the others will reach at HOST:PORT, its `peer.listen`.

    Prints what its configuration needs. Start it then: it gets its share of the replicas.
    """
    _invite(settings, b"ADD", address)


@node.command()
@click.argument("number", metavar="ID", type=_NODE)
@common_options(top=False)
@click.pass_obj
def token(settings: Settings, number: int) -> None:
    """Print what the configuration of node ID needs to join again, as `add` did.

    A founder that has it in the place of its section [cluster] never founds a cluster anew.
    """
    _invite(settings, b"TOKEN", number)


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
@click.option("--undo", is_flag=True, help="Let it have replicas again.")
@_no_wait
@_force
@common_options(top=False)
@click.pass_obj
def drain(settings: Settings, number: int, undo: bool, no_wait: bool, force: bool) -> None:
    """Move all replicas of node ID to others. It stays a node, and clients may use it.

    May be interrupted and repeated: the cluster goes on by itself.
    """
    with settings.client() as client:
        action = b"SERVE" if undo else b"DRAIN"
        _change(client, b"RAFTER.NODE", action, number, force=force and not undo)
        if not (undo or no_wait):
            _wait(client, lambda status: _groups_left(status, number))
    settings.output().fields({"node": number, "drained": not undo}, plain="OK")


@node.command()
@click.argument("number", metavar="ID", type=_NODE)
@_no_wait
@_force
@common_options(top=False)
@click.pass_obj
def remove(settings: Settings, number: int, no_wait: bool, force: bool) -> None:
    """Move all replicas of node ID to others, and take it out of the cluster for good.

    Stop it when this is done. May be interrupted and repeated: the cluster goes on by itself.
    """
    with settings.client() as client:
        _change(client, b"RAFTER.NODE", b"REMOVE", number, force=force)
        if not no_wait:
            try:
                _wait(client, lambda status: _groups_left(status, number, is_removed=True))
            except NodeRemoved as error:
                if error.node != number:
                    raise
    settings.output().fields({"node": number, "removed": True}, plain="OK")


@node.command()
@click.argument("number", metavar="ID", type=_NODE)
@click.option(
    "--incarnation",
    metavar="HEX",
    help="Only if it is this one, as `status -o json` shows it: so a script can ask again.",
)
@_force
@common_options(top=False)
@click.pass_obj
def replace(settings: Settings, number: int, incarnation: str | None, force: bool) -> None:
    """Give up node ID, whose data are lost, so that an empty one can take its place.

    Stop the lost node first. Start the empty one at once or later, under the same id: it is let in
    when all groups have taken the lost one out, and is then brought up to date. `status -o json`
    shows how far that has come. Without a majority in each group nothing happens.
    """
    named = [] if incarnation is None else [incarnation]
    with settings.client() as client:
        _change(client, b"RAFTER.REPLACE", number, *named, force=force)
    settings.output().fields({"node": number, "replacing": True}, plain="OK")


@click.command()
@click.argument("count", type=click.IntRange(1, 256))
@_no_wait
@_force
@common_options(top=False)
@click.pass_obj
def replicas(settings: Settings, count: int, no_wait: bool, force: bool) -> None:
    """Let each group have COUNT replicas, on as many nodes."""

    def left(status: ClusterStatus) -> str:
        groups = [each for each in status.groups if len(members_of(each)) != count]
        moving = [each for each in status.groups if each.get("moving")]
        return f"{len(groups) + len(moving)} groups left" if groups or moving else ""

    with settings.client() as client:
        _change(client, b"RAFTER.NODE", b"REPLICATION", count, force=force)
        if not no_wait:
            _wait(client, left)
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
    """Say how many groups a node has to leave yet; nothing if it has left all."""
    if is_removed and all(each.get("id") != number for each in status.nodes):
        return ""
    left = [
        each
        for each in status.groups
        if number in members_of(each) or (each.get("moving") and _has_replica(each, number))
    ]
    if not left and not is_removed:
        return ""
    return f"{len(left)} groups left on node {number}"


def _has_replica(group: Record, number: int) -> bool:
    replicas = group["replicas"]
    assert isinstance(replicas, list), "parse_status made it one"
    return any(replica.get("node") == number for replica in replicas)


def _wait(client: Client, progress: Callable[[ClusterStatus], str]) -> None:
    """Show what is left to do until that is nothing. A node that does not answer is asked again."""
    shown = ""
    while True:
        try:
            text = progress(fetch_status(client))
        except (ServerError, NodeRemoved):
            raise
        except RafterError as error:
            text = f"no status at present: {error}"
        if not text:
            return
        if text != shown:
            complain(text)
            shown = text
        time.sleep(POLL_SECONDS)

"""`rafterd library`: inspect and repair the nodes of programs that use the library."""

from __future__ import annotations

import contextlib
import json
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import click

from rafter_kv.terminal.inputs import FileName
from rafter_kv.terminal.printing import PrintingGroup, complain, printable
from rafter_storage.errors import StorageError
from rafter_transport.tls import TlsError
from rafterd.library.api.errors import GroupError
from rafterd.offline_tools.data_owner import path_as_owner

if TYPE_CHECKING:
    from rafterd.library.api.socket_client import NodeClient

_PATH = FileName(path_type=Path)
_NUMBER = click.IntRange(1, 65535)
_GROUP = click.argument("group", type=_NUMBER)
_SOCKET = click.option("--socket", type=_PATH, required=True, help="The node's NodeConfig.socket.")
_DATA = click.option("--data-dir", type=_PATH, required=True, help="The node's NodeConfig.data.")
_YES = click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
_TIMEOUT = click.option(
    "--timeout", type=click.FloatRange(0), default=60.0, show_default=True, help="Seconds to wait."
)


@contextlib.contextmanager
def _reporting() -> Iterator[None]:
    try:
        yield
    except (GroupError, StorageError, TlsError, ValueError, OSError) as error:
        complain(f"rafterd: {printable(str(error))}")
        sys.exit(1)


@contextlib.contextmanager
def _node(socket: Path) -> Iterator[NodeClient]:
    from rafterd.library.api.socket_client import NodeClient

    with _reporting(), NodeClient(socket) as client:
        if not socket.is_socket():
            raise ValueError(f"{socket} is not a socket: start the node with NodeConfig.socket")
        yield client


def _row(*cells: object) -> None:
    click.echo(" ".join(f"{cell!s:>10}" for cell in cells))


def _listed(nodes: tuple[int, ...] | list[int]) -> str:
    return ",".join(map(str, nodes)) or "-"


@click.group(cls=PrintingGroup)
def library() -> None:
    """Inspect and repair nodes of the Raft library."""


@library.command()
@_SOCKET
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
def status(socket: Path, as_json: bool) -> None:
    """Show a running node's groups. Exits with 1 if one has no leader or needs attention."""
    from rafterd.library.api.status import trouble_of

    with _node(socket) as node:
        groups = node.status()
    if as_json:
        click.echo(json.dumps([each._asdict() for each in groups]))
    else:
        _row("group", "role", "leader", "term", "committed", "applied", "lag", "voters")
        for each in groups:
            indexes = each.commit_index, each.applied_index, max(each.lag.values(), default="-")
            _row(
                each.group, each.role, each.leader or "-", each.term, *indexes, _listed(each.voters)
            )
            if note := each.failure or each.warning:
                click.echo(f"  {printable(note)}")
    sys.exit(int(any(trouble_of(each) or not each.leader for each in groups)))


@library.command("groups")
@_SOCKET
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
def stored_groups(socket: Path, as_json: bool) -> None:
    """List the replicas in a running node's data directory, open or not."""
    with _node(socket) as node:
        groups = node.stored_groups()
    if as_json:
        click.echo(json.dumps([each._asdict() for each in groups]))
        return
    _row("group", "stage", "open", "voters", "learners")
    for group, stage, is_open, voters, learners in groups:
        _row(group, stage, "yes" if is_open else "no", _listed(voters), _listed(learners))


@library.command()
@_GROUP
@_SOCKET
@click.option(
    "--from", "source", type=_NUMBER, required=True, help="The node that has the replica."
)
@click.option("--to", "target", type=_NUMBER, required=True, help="A node that opened the group.")
@click.option("--address", default="", metavar="HOST:PORT", help="Its peer address, if it is new.")
@_TIMEOUT
def move(group: int, socket: Path, source: int, target: int, address: str, timeout: float) -> None:
    """Move a replica to another node."""
    with _node(socket) as node:
        node.find_group(group, timeout=timeout).move(source, target, address, timeout=timeout)
    click.echo(f"The replica of group {group} is on node {target}.")


@library.command()
@_GROUP
@_SOCKET
@_YES
@_TIMEOUT
def drop(group: int, socket: Path, yes: bool, timeout: float) -> None:
    """Remove this node's replica of a group. The group continues on the other nodes."""
    if not yes:
        click.confirm(f"Delete the data of group {group} on this node?", abort=True)
    with _node(socket) as node:
        node.drop_replica(group, timeout=timeout)
    click.echo(f"This node has no replica of group {group}.")


@library.command()
@_GROUP
@_SOCKET
@_TIMEOUT
def check(group: int, socket: Path, timeout: float) -> None:
    """Compare the replicas of a group. Exits with 1 unless all are equal."""
    with _node(socket) as node:
        index, equal, missing = node.group(group).check(timeout=timeout)
    for number, nodes in enumerate(equal, 1):
        click.echo(f"State {number} at index {index}: nodes {_listed(nodes)}")
    if missing:
        click.echo(f"No digest from nodes {_listed(missing)}")
    sys.exit(int(len(equal) != 1 or bool(missing)))


@library.command()
@_GROUP
@_SOCKET
@_TIMEOUT
def rebuild(group: int, socket: Path, timeout: float) -> None:
    """Replace this node's replica with a copy from the leader."""
    with _node(socket) as node:
        node.rebuild_group(group, timeout=timeout)
    click.echo(f"The replica of group {group} is rebuilt.")


@library.command("replace-node")
@click.argument("node_id", type=_NUMBER)
@_SOCKET
@click.option(
    "--by", type=_NUMBER, help="ID of the new node. Default: the same, with an empty disk."
)
@click.option("--address", default="", metavar="HOST:PORT", help="Peer address of the new node.")
@_TIMEOUT
def replace_node(node_id: int, socket: Path, by: int | None, address: str, timeout: float) -> None:
    """Replace a lost node in its groups."""
    with _node(socket) as node:
        node.replace_node(node_id, by=by, address=address, timeout=timeout)
    click.echo(f"Node {node_id} is replaced.")


@library.command()
@_GROUP
@_SOCKET
@_YES
@_TIMEOUT
def delete(group: int, socket: Path, yes: bool, timeout: float) -> None:
    """Delete a group on all nodes."""
    if not yes:
        click.confirm(f"Delete all data of group {group} on all nodes?", abort=True)
    with _node(socket) as node:
        node.delete_group(group, timeout=timeout)
    click.echo(f"Group {group} is deleted.")


@library.command("reload-certificates")
@_SOCKET
def reload_certificates(socket: Path) -> None:
    """Make a running node read its TLS files again."""
    with _node(socket) as node:
        node.reload_certificates()
    click.echo("The certificates are reloaded.")


@library.command()
@_GROUP
@click.argument("directory", type=_PATH)
@_SOCKET
@click.option(
    "--stale", is_flag=True, help="Without a quorum, export this replica, which may lack writes."
)
@_TIMEOUT
def export(group: int, directory: Path, socket: Path, stale: bool, timeout: float) -> None:
    """Back up a group to a new directory."""
    with _node(socket) as node:
        info = node.group(group).export(directory, stale=stale, timeout=timeout)
    click.echo(f"Group {group} is exported at index {info.index}.")


@library.command("import")
@_GROUP
@click.argument("directory", type=_PATH)
@_DATA
@click.option("--id", "node_id", type=_NUMBER, required=True, help="ID of this node.")
@click.option(
    "--member", "members", type=_NUMBER, multiple=True, help="ID of another member. Repeatable."
)
@click.option("--cluster", default="default", show_default=True, help="NodeConfig.cluster.")
def import_(
    group: int,
    directory: Path,
    data_dir: Path,
    node_id: int,
    members: tuple[int, ...],
    cluster: str,
) -> None:
    """Begin a new group with a backup, on one stopped node."""
    from rafterd.library.api.config import NodeConfig
    from rafterd.library.api.offline import import_group

    with _reporting():
        source, data = directory.absolute(), path_as_owner(data_dir.resolve())
        # Addresses are not stored.
        config = NodeConfig(
            node_id=node_id, peers={node_id: "127.0.0.1:1"}, data=data, cluster=cluster
        )
        import_group(config, group, source, members={node_id, *members})
    click.echo(f"Group {group} is imported. Start node {node_id}, then the other members.")


@library.command()
@_DATA
@click.option("--group", "groups", type=_NUMBER, multiple=True, help="Only this group. Repeatable.")
@click.option(
    "--lost",
    type=_NUMBER,
    multiple=True,
    help="A lost node: only groups without a quorum are recovered. Repeatable.",
)
@click.option("--dry-run", is_flag=True, help="Only print what this node has.")
@click.option(
    "--force",
    is_flag=True,
    help="Also recover replicas that are damaged or empty, or named and removed.",
)
@_YES
def recover(
    data_dir: Path,
    groups: tuple[int, ...],
    lost: tuple[int, ...],
    dry_run: bool,
    force: bool,
    yes: bool,
) -> None:
    """Make a stopped node the only member of its groups, after permanent quorum loss."""
    from rafterd.library.api.offline import recover_groups

    if not (groups or lost or dry_run):
        raise click.UsageError("Pass --lost or --group, so that no healthy group is recovered.")
    with _reporting():
        data = path_as_owner(data_dir.resolve())
        found = recover_groups(data, groups or None, lost=lost, dry_run=True)
    _row("group", "last term", "last index", "committed", "abandoned")
    for each in found:
        _row(*each[:4], _listed(each.abandoned))
        if each.damage:
            click.echo(f"  {printable(each.damage)}")
    if dry_run:
        return
    click.echo("Stop the abandoned nodes first. Writes that only they had are lost.")
    if not yes:
        click.confirm("Make this node the only member?", abort=True)
    with _reporting():
        recover_groups(data, groups or None, lost=lost, force=force)
    click.echo(
        "Recovered. Start this node, then the others, and rebuild the replicas that stop there."
    )

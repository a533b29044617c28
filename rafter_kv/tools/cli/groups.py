"""`rafter-cli balance`, `leader` and `check`: the replicas and leaders of the groups."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping
from typing import Final

import click

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import (
    Record,
    fetch_status,
    members_of,
    number_of,
    records_of,
)
from rafter_kv.client.connection import RafterError, ServerError, Unavailable
from rafter_kv.replica_placement.plan import all_moves
from rafter_kv.replica_placement.spread import Load, Move
from rafter_kv.replica_placement.zones import zones_in
from rafter_kv.terminal.output import cell_text
from rafter_kv.terminal.printing import complain
from rafter_kv.tools.cli.node_room import room_of, serving_zones, unplaced_text
from rafter_kv.tools.cli.options import Settings, pass_settings
from rafter_kv.tools.cli.status import NO_LEADER_TEXT

MOVE_COLUMNS: Final = ("group", "from", "to", "keys", "bytes", "role")
NODE_COLUMNS: Final = ("node", "when", "replicas", "leads", "bytes", "writes", "commands")
_LOAD_FIELDS: Final = ("data_bytes", "writes_per_second", "commands_per_second")

LEADER_COLUMNS: Final = ("group", "leader", "preferred", "members")

CHECK_COLUMNS: Final = ("group", "result", "detail")
POLL_SECONDS: Final = 0.05
_INTERRUPTED: Final = ("incomplete", "the leader has changed")
ATTEMPTS_PER_NODE: Final = 3


@click.command()
@click.option("--nodes", is_flag=True, help="Show each node's current and planned share.")
@pass_settings
def balance(settings: Settings, nodes: bool) -> None:
    """Show the planned replica and leader moves.

    Rebalancing is automatic; this command changes nothing. Moves in progress are not shown.
    """
    with settings.client() as client:
        status = fetch_status(client)
    groups = {number_of(each.get("group")): each for each in status.groups if members_of(each)}
    places = {group: _ordered_members(each) for group, each in groups.items()}
    moving = {group for group, each in groups.items() if each.get("moving")}
    zones, room = serving_zones(status), room_of(status)
    loads = {group: _load(each) for group, each in groups.items()}
    copies = number_of(status.others.get("replication"))
    leader_zones = zones_in(cell_text(status.others.get("leader_zones")))
    # As the cluster does, plan the groups without slots separately.
    unused = {group: places[group] for group, each in groups.items() if each.get("slot_count") == 0}
    used = {group: nodes for group, nodes in places.items() if group not in unused}
    shards = {number_of(each.get("id")): number_of(each.get("shards")) for each in status.nodes}
    moves = [*all_moves(used, zones, copies, moving, loads, leader_zones, room, shards)]
    if unused:
        moves += all_moves(unused, zones, copies, moving, {}, leader_zones)
    after = places | {move.group: move.nodes for move in moves}
    output = settings.output(default="table")
    if nodes:
        rows = [*_node_rows(zones, places, loads, "now"), *_node_rows(zones, after, loads, "then")]
        rows.sort(key=lambda row: number_of(row["node"]))
        output.records(NODE_COLUMNS, rows)
    else:
        output.records(MOVE_COLUMNS, [row for move in moves for row in _move_rows(move, groups)])
    if unplaced := unplaced_text(status):
        complain(f"Warning: {unplaced}")
    if moves and not status.others.get("balanced"):
        complain(
            "The cluster keeps its initial placement. To enable rebalancing, run: rafter-cli "
            f"replicas {copies}"
        )


def _ordered_members(group: Record) -> list[int]:
    """Return the nodes of a group, the preferred leader first."""
    members = members_of(group)
    return [*dict.fromkeys([number_of(group.get("preferred")) or members[0], *members])]


def _load(group: Record) -> Load:
    return Load(*(number_of(group.get(field)) for field in _LOAD_FIELDS))


def _move_rows(move: Move, groups: Mapping[int, Record]) -> list[Record]:
    """Return a row for each added or removed replica, and for each leader-only change."""
    group, before, after = move.group, move.before, move.nodes
    came: list[int | None] = [node for node in after if node not in before]
    went: list[int | None] = [node for node in before if node not in after]
    role = "replica"
    if not came and not went:
        if not groups[group].get("preferred"):
            return []  # `raft.first_leader` is not "spread": leaders stay where they are
        came, went, role = [after[0]], [before[0]], "leader"
    count = max(len(came), len(went))
    came += [None] * (count - len(came))
    went += [None] * (count - len(went))
    replicas = records_of(groups[group]["replicas"])
    size: Record = {
        "keys": max((number_of(replica.get("keys")) for replica in replicas), default=0),
        "bytes": number_of(groups[group].get("data_bytes")),
    }
    nothing: Record = dict.fromkeys(size, 0)
    return [
        {"group": group, "from": source, "to": target, "role": role}
        | (size if target and role == "replica" else nothing)
        for source, target in zip(went, came, strict=True)
    ]


def _node_rows(
    nodes: Iterable[int], places: Mapping[int, list[int]], loads: Mapping[int, Load], when: str
) -> list[Record]:
    """Return the load of each node under a placement."""
    sums = {node: [0.0, 0.0, 0.0, 0.0, 0.0] for node in nodes}
    for group, members in places.items():
        data_bytes, writes, commands = loads[group]
        for node in members:
            leads = node == members[0]
            borne = (1, leads, data_bytes, writes, commands if leads else 0)
            if node in sums:
                sums[node] = [old + new for old, new in zip(sums[node], borne, strict=True)]
    return [
        dict(zip(NODE_COLUMNS, (node, when, *map(int, row)), strict=True))
        for node, row in sums.items()
    ]


@click.group()
def leader() -> None:
    """List and transfer group leadership."""


@leader.command(name="list")
@pass_settings
def list_leaders(settings: Settings) -> None:
    """Show the current and preferred leader of each group."""
    with settings.client() as client:
        groups = fetch_status(client).groups
    output = settings.output(default="table")
    if output.format != "json":
        for group in groups:
            group["leader"] = group.get("leader") or NO_LEADER_TEXT
            group["preferred"] = group.get("preferred") or None
    output.records(LEADER_COLUMNS, groups)


@leader.command()
@click.argument("group", type=click.IntRange(1))
@click.argument("node", type=click.IntRange(1, 65535))
@pass_settings
def move(settings: Settings, group: int, node: int) -> None:
    """Transfer leadership of GROUP to NODE.

    Client commands wait during the transfer and do not fail. NODE leads until the next election or
    transfer.
    """
    with settings.client() as client:
        client.call(b"RAFTER.LEAD", group, node)
    settings.output().fields({"group": group, "leader": node}, plain="OK")


@click.command()
@click.argument("groups", type=click.IntRange(0), nargs=-1)
@pass_settings
def check(settings: Settings, groups: tuple[int, ...]) -> None:
    """Compare the replicas of GROUPS (default: all), and verify their files.

    A replica that differs from a healthy majority is rebuilt. The exit code is 1 if a fault was
    found, and 5 if a replica could not be checked.
    """
    with settings.client() as client:
        status = fetch_status(client)
        nodes = [
            number_of(row.get("id")) for row in status.nodes if cell_text(row.get("state")) == "up"
        ]
        leaders = {0: 0} | {
            number_of(row.get("group")): number_of(row.get("leader")) for row in status.groups
        }
        for group in groups:
            if group not in leaders:
                raise click.UsageError(f"there is no group {group}: see `rafter-cli status`")
        rows = [_check_group(client, group, leaders[group], nodes) for group in groups or leaders]
    settings.output(default="table").records(CHECK_COLUMNS, rows)
    results = {row["result"] for row in rows}
    if results - {"ok", "incomplete"}:
        raise RafterError("the check found faults: see docs/guides/integrity.md")
    if "incomplete" in results:
        raise Unavailable("not every replica was checked: try again when all nodes are up")


def _check_group(client: Client, group: int, leader: int, nodes: list[int]) -> Record:
    """Find the leader of a group, have it check the group, and wait for the result.

    A check that a change of leader interrupts is repeated.
    """
    for other in nodes * ATTEMPTS_PER_NODE:
        asked = leader or other
        state, detail, node = _ask(client, group, asked, is_start=True)
        while state == "running":
            time.sleep(POLL_SECONDS)
            state, detail, node = _ask(client, group, asked, is_start=False)
        if state != "elsewhere" and (state, detail) != _INTERRUPTED:
            detail += f"; the replica on node {node} is being rebuilt" if node else ""
            return {"group": group, "result": state, "detail": detail}
        leader = node
        time.sleep(POLL_SECONDS)
    return {"group": group, "result": "incomplete", "detail": "no leader was reached"}


def _ask(client: Client, group: int, node: int, *, is_start: bool) -> tuple[str, str, int]:
    try:
        reply = client.call(b"RAFTER.CHECK", group, node, int(is_start), read_only=True)
    except Unavailable:
        return "elsewhere", "", 0
    except ServerError as error:
        if error.code != "TRYAGAIN":
            raise
        return "elsewhere", "", 0
    match reply:
        case [state, detail, int(named), *_]:
            return cell_text(state), cell_text(detail), named
    raise ServerError("ERR unexpected reply to RAFTER.CHECK: expected state, detail and node")

"""`rafter-cli check`: compares the replicas of each group, and verifies their files."""

from __future__ import annotations

import time
from typing import Final

import click

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import Record, fetch_status, number_of
from rafter_kv.client.connection import RafterError, ServerError, Unavailable
from rafter_kv.terminal.output import cell_text
from rafter_kv.tools.cli.options import Settings, common_options

COLUMNS: Final = ("group", "result", "detail")
POLL_SECONDS: Final = 0.05
ATTEMPTS_PER_NODE: Final = 3


@click.command()
@click.argument("groups", type=click.IntRange(0), nargs=-1)
@common_options(top=False)
@click.pass_obj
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
    settings.output(default="table").records(COLUMNS, rows)
    results = {row["result"] for row in rows}
    if results - {"ok", "incomplete"}:
        raise RafterError("the check found faults: see docs/guides/integrity.md")
    if "incomplete" in results:
        raise Unavailable("not every replica was checked: try again when all nodes are up")


def _check_group(client: Client, group: int, leader: int, nodes: list[int]) -> Record:
    """Find the leader of a group, have it check the group, and wait for the result."""
    for other in nodes * ATTEMPTS_PER_NODE:
        asked = leader or other
        state, detail, node = _ask(client, group, asked, is_start=True)
        while state == "running":
            time.sleep(POLL_SECONDS)
            state, detail, node = _ask(client, group, asked, is_start=False)
        if state != "elsewhere":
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

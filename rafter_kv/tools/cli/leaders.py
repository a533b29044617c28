"""`rafter-cli leader`: which node leads each group, and moving it to another."""

from __future__ import annotations

from typing import Final

import click

from rafter_kv.client.cluster_status import fetch_status
from rafter_kv.tools.cli.options import Settings, common_options
from rafter_kv.tools.cli.status import NO_LEADER_TEXT

COLUMNS: Final = ("group", "leader", "preferred", "members")


@click.group()
def leader() -> None:
    """List and transfer group leadership."""


@leader.command(name="list")
@common_options(top=False)
@click.pass_obj
def list_leaders(settings: Settings) -> None:
    """Show the current and preferred leader of each group."""
    with settings.client() as client:
        groups = fetch_status(client).groups
    output = settings.output(default="table")
    if output.format != "json":
        for group in groups:
            group["leader"] = group.get("leader") or NO_LEADER_TEXT
            group["preferred"] = group.get("preferred") or None
    output.records(COLUMNS, groups)


@leader.command()
@click.argument("group", type=click.IntRange(1))
@click.argument("node", type=click.IntRange(1, 65535))
@common_options(top=False)
@click.pass_obj
def move(settings: Settings, group: int, node: int) -> None:
    """Transfer leadership of GROUP to NODE.

    Client commands wait during the transfer and do not fail. NODE leads until the next election or
    transfer.
    """
    with settings.client() as client:
        client.call(b"RAFTER.LEAD", group, node)
    settings.output().fields({"group": group, "leader": node}, plain="OK")

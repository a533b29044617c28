"""`rafter-cli leader`: which node leads each group, and moving it to another."""

from __future__ import annotations

from typing import Final

import click

from rafter_kv.cli.settings import Settings, common_options
from rafter_kv.cli.status import NO_LEADER_TEXT
from rafter_kv.client.cluster_status import fetch_status

COLUMNS: Final = ("group", "leader", "preferred", "members")


@click.group()
def leader() -> None:
    """See and choose which node leads each group."""


@leader.command(name="list")
@common_options(top=False)
@click.pass_obj
def list_leaders(settings: Settings) -> None:
    """Show who leads each group, and who is to when nothing stands against it."""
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
    """Let NODE lead GROUP. Commands wait for it and do not fail.

    The group stays there until its next election, or until it is moved again.
    """
    with settings.client() as client:
        client.call(b"RAFTER.LEAD", group, node)
    settings.output().fields({"group": group, "leader": node}, plain="OK")

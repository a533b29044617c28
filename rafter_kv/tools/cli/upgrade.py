"""`rafter-cli upgrade`: ends an upgrade whose feature level is held."""

from __future__ import annotations

import click

from rafter_kv.client.cluster_status import ClusterStatus, number_of
from rafter_kv.tools.cli.nodes import wait_until_done
from rafter_kv.tools.cli.options import Settings, pass_settings


@click.group()
def upgrade() -> None:
    """Finalize an upgrade."""


@upgrade.command()
@pass_settings
def finalize(settings: Settings) -> None:
    """Raise the feature level that cluster.hold_upgrade holds.

    No node can be downgraded afterwards. All nodes must be up and run the new version.
    """

    def left(status: ClusterStatus) -> str:
        is_held = status.others.get("upgrade_held") or status.others.get("upgrade_held_by")
        return "waiting until all nodes have the new level" if is_held else ""

    with settings.client() as client:
        client.call(b"RAFTER.FINALIZE")
        level = number_of(wait_until_done(client, left).others.get("feature_level"))
    settings.output().fields({"feature_level": level}, plain=f"feature level {level}")

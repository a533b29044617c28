"""`rafterd unit`: prints the systemd units, for installations without a clone."""

from __future__ import annotations

import re
import sys
import sysconfig
from pathlib import Path
from typing import Final

import click

UNITS: Final = (
    "rafterd.service", "rafter-gateway.service", "rafter-backup.service", "rafter-backup.timer",
    "rafter-archive.service", "rafter-drill.service", "rafter-drill.timer",
)  # fmt: skip


@click.command()
@click.argument("name", type=click.Choice(UNITS), default=UNITS[0], metavar="[NAME]")
def unit(name: str) -> None:
    """Print a systemd unit, with the paths of this installation.

    NAME is rafterd.service (the default), rafter-gateway.service, rafter-backup.service,
    rafter-backup.timer, rafter-archive.service, rafter-drill.service or rafter-drill.timer.
    """
    scripts = Path(sysconfig.get_path("scripts"))
    text = re.sub(
        r"(?<==)/opt/rafter/bin/(\S+)",
        lambda match: _quoted(str(scripts / match[1])),
        _source(name).read_text(encoding="utf-8"),
    )
    documentation = Path(sys.prefix).as_uri().replace("%", "%%")
    click.echo(text.replace("file:///opt/rafter/", f"{documentation}/"), nl=False)


def _source(name: str) -> Path:
    """Return the file of a unit: in the clone for an editable install, else from the wheel."""
    from importlib.metadata import files

    if (path := Path(__file__).parents[2] / "deploy" / name).is_file():
        return path
    for file in files("rafter") or ():
        if file.name == name:
            return Path(file.locate())
    raise click.ClickException(f"this installation lacks {name}: take it from deploy/ in a clone")


def _quoted(path: str) -> str:
    """Return a path as one word of a command line in a unit."""
    path = path.replace("%", "%%")
    return f'"{path}"' if " " in path else path

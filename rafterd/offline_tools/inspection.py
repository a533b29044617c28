"""The common parts of the commands `rafterd wal` and `rafterd snapshot`.

They read the files of a node and never write. The output is plain text with one fact a line, for
tools such as grep. Errors and damage go to standard error. Exit codes: 0 no damage, 1 damage, 2 the
files cannot be read, or a node is using them.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import NoReturn

import click

from rafter_core.membership import Membership
from rafter_kv.terminal.inputs import FileName
from rafter_kv.terminal.printing import complain, printable
from rafter_storage.directory_verification import data_directory_above, holder_of
from rafter_storage.errors import Damage, StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.snapshot_reader import FAULTS_MAX

EXIT_DAMAGED = 1
EXIT_UNUSABLE = 2

FORCE_OPTION = click.option(
    "--force", is_flag=True, help="Inspect a running node. Writes in progress may look like damage."
)
ALL_OPTION = click.option(
    "--all", "list_all", is_flag=True, help="List all faults, not only the first."
)
PATH = FileName(path_type=Path)


def check_node_stopped(path: Path, *, force: bool) -> None:
    """Raise StorageError if a node is using `path`: files that it is writing look damaged."""
    if force:
        return
    data_directory = data_directory_above(REAL_FILE_SYSTEM, path)
    holder = None if data_directory is None else holder_of(REAL_FILE_SYSTEM, data_directory)
    if holder is not None:
        raise StorageError(
            f"the data directory {data_directory} is in use by process {holder}: stop it first, "
            "or use --force, which may report false damage"
        )


def exit_unusable(error: StorageError) -> NoReturn:
    """Print why the files cannot be read, and exit."""
    complain(f"rafterd: {printable(str(error))}")
    sys.exit(EXIT_UNUSABLE)


def finish_verification(
    path: Path, damages: list[Damage], *, list_all: bool, is_incomplete: bool = False
) -> None:
    """Print that there is no damage and return, or print the damage and exit.

    `is_incomplete` says that there may be more damage than `damages` has.
    """
    if not damages:
        click.echo(f"{path}: ok")
        return
    for damage in damages if list_all else damages[:1]:
        click.echo(f"rafterd: {damage}", err=True)
    more = len(damages) - 1
    if is_incomplete:
        click.echo(
            f"rafterd: there may be more; the check stops after {FAULTS_MAX} faults", err=True
        )
    elif more and not list_all:
        click.echo(f"rafterd: and {more} more; --all lists them", err=True)
    sys.exit(EXIT_DAMAGED)


def membership_fields(membership: Membership) -> str:
    """Return a membership as fields, such as `voters=1,2 learners=4`."""
    parts = []
    for name, value in membership._asdict().items():
        if isinstance(value, tuple) and value:
            parts.append(f"{name}={','.join(map(str, value))}")
        elif value is True:
            parts.append(f"{name}=yes")
    return " ".join(parts)

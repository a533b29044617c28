"""The command `rafterd snapshot`, which verifies snapshots on disk."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import click

from rafter_kv.terminal.printing import PrintingGroup
from rafter_storage.errors import StorageError
from rafter_storage.snapshot_reader import FAULTS_MAX, SnapshotReport
from rafter_storage.snapshot_transfer import verify_path
from rafterd.offline_tools.inspection import (
    ALL_OPTION,
    FORCE_OPTION,
    PATH,
    check_node_stopped,
    exit_unusable,
    finish_verification,
    membership_fields,
)


@click.group(cls=PrintingGroup)
def snapshot() -> None:
    """Verify snapshots (read-only)."""


@snapshot.command("verify")
@click.argument("path", metavar="FILE_OR_DIRECTORY", type=PATH)
@ALL_OPTION
@FORCE_OPTION
def snapshot_verify(path: Path, list_all: bool, force: bool) -> None:
    """Verify a snapshot directory, manifest or data file.

    Works on a node's snapshots and on exported ones. On damage, prints the first location to
    standard error and exits with code 1.
    """
    path = path.resolve()
    try:
        check_node_stopped(path, force=force)
        report = verify_path(path)
        if report.faults:
            check_node_stopped(path, force=force)
    except StorageError as error:
        exit_unusable(error)
    for line in _snapshot_lines(report):
        click.echo(line)
    finish_verification(
        path, list(report.faults), list_all=list_all, is_incomplete=len(report.faults) >= FAULTS_MAX
    )


def _snapshot_lines(report: SnapshotReport) -> Iterator[str]:
    manifest = report.manifest
    if manifest is None:
        return
    yield (
        f"snapshot group={manifest.group} index={manifest.index} term={manifest.term} "
        f"files={len(manifest.files)} bytes={manifest.size_bytes} "
        f"imported={'yes' if manifest.is_imported else 'no'} directory={report.path}"
    )
    yield f"membership index={manifest.membership_index} {membership_fields(manifest.membership)}"
    for file in manifest.files:
        yield (
            f"file {file.name} bytes={file.size} chunks={file.chunk_count} "
            f"chunk_bytes={file.chunk_bytes} checksum={file.checksum:016x}"
        )

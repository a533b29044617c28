"""Decides what FILE|FOLDER means to `restore`, `backup verify` and `backup drill`."""

from __future__ import annotations

import os
from typing import NamedTuple

import click

from rafter_kv.terminal.printing import complain, printable
from rafter_kv.tools.backup.file_store import file_store
from rafter_kv.tools.backup.timestamps import exact_text
from rafter_kv.tools.cli.opened_files import fail, is_archive


class Chosen(NamedTuple):
    """A backup file, or the folder of an archive."""

    name: str
    newest_point_ms: int | None = None
    """None for a backup file."""


def chosen_backup(name: str, to_ms: int | None = None, *, prefers_archive: bool = True) -> Chosen:
    """Return a file as it is; of a folder, its archive or its last backup until `to_ms`.

    A folder with both stands for its archive, or without `prefers_archive` and `to_ms`, for the
    newer of the two. Its backups also cover the time before the archive begins. Names a chosen
    backup on standard error, and exits if there is none.
    """
    from rafter_kv.tools.archive.archive_folder import ArchiveFolder
    from rafter_kv.tools.archive.retention import dated_backups, exact_moment_ms, newest_of_clusters

    if not is_archive(name):
        if to_ms is not None:
            raise click.UsageError("--to requires an archive: a backup has only one restore point")
        return Chosen(name)
    shown = printable(name)
    try:
        store = file_store(name)
        archive, backups = ArchiveFolder(store), dated_backups(store)
    except OSError as error:
        fail(f"{shown} cannot be read: {error.strerror}")
    earlier = [ms for ms in backups if to_ms is None or ms <= to_ms]
    while to_ms is not None and earlier and exact_moment_ms(store, earlier[-1]) > to_ms:
        earlier.pop()
    backup_ms = max(earlier, default=-1)
    point_ms = max((ms for ms in archive.chunks if to_ms is None or ms <= to_ms), default=-1)
    is_preferred = point_ms >= 0 and (prefers_archive or to_ms is not None)
    if archive.chunks and (is_preferred or point_ms >= backup_ms):
        if backup_ms > point_ms:
            complain(f"Warning: using the archive, although {backups[backup_ms].name} is newer")
        return Chosen(name, archive.newest_chunk_ms)
    if not backups:
        fail(
            f"{shown} has no backup from `backup --keep` (name any other as FILE), and no restore "
            "point: the archive is missing or its first copy is incomplete"
        )
    if backup_ms not in backups:
        fail(f"the backups in {shown} begin at {exact_text(exact_moment_ms(store, min(backups)))}")
    file = os.path.join(name, backups[backup_ms].name)
    if archive.copies and prefers_archive and to_ms is None:
        fail(
            f"the archive in {shown} has no restore point; to use the newest backup, name "
            f"{printable(file)}"
        )
    complain(f"Using {printable(file)}")
    if len(newest := newest_of_clusters(store, [each.name for each in backups.values()])) > 1:
        complain(
            f"Warning: {shown} has backups of {len(newest)} clusters, whose newest are "
            f"{', '.join(newest)}"
        )
    return Chosen(file)

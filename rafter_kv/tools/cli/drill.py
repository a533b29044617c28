"""`rafter-cli backup drill`: proves that a backup or archive can be restored.

Slow imports are deferred until the command runs.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

import click

from rafter_kv.client.client import Client
from rafter_kv.client.connection import RafterError
from rafter_kv.terminal.printing import complain, printable
from rafter_kv.tools.backup.file_store import file_store, is_remote
from rafter_kv.tools.backup.timestamps import Timestamp, exact_text
from rafter_kv.tools.cli.import_progress import shown_progress
from rafter_kv.tools.cli.opened_files import EXIT_ERROR, Location, fail, is_archive
from rafter_kv.tools.cli.options import SECONDS, Settings, pass_settings
from rafter_kv.tools.cli.restore import Restoring, Source, opened_archive, opened_file
from rafter_kv.tools.cli.termination import unwinding_on_sigterm

if TYPE_CHECKING:
    from rafter_kv.tools.backup.backup_entries import Fingerprint

_EXPIRY_MARGIN_MS: Final = 1000


@click.command()
@click.argument("name", metavar="FILE|FOLDER", type=Location())
@click.option(
    "--to", "to_ms", type=Timestamp(), help="Use this restore point, as for `rafter-cli restore`."
)
@click.option(
    "--age-max",
    "age_seconds_max",
    type=SECONDS,
    help="Also fail if the backup or restore point is older than this.",
)
@click.option(
    "--record",
    "records",
    is_flag=True,
    help="Record the result in the cluster, for `rafter-cli health` and the alerts.",
)
@pass_settings
def drill(
    settings: Settings, name: str, to_ms: int | None, age_seconds_max: float | None, records: bool
) -> None:
    """Restore into a temporary local node, and compare the result.

    Restores FILE, or the newest backup or restore point in FOLDER. Exits with code 1 if that fails,
    or if keys, values, TTLs, scripts or functions differ. No cluster is contacted, except for
    --record. The node needs memory for all data, and space in TMPDIR.
    """
    try:
        _drill(settings, name, to_ms, age_seconds_max)
    except Exception:
        if records:
            _record(settings, b"FAILED")
        raise
    if records and not _record(settings, b"PASSED"):
        raise click.exceptions.Exit(EXIT_ERROR)


def _record(settings: Settings, result: bytes) -> bool:
    """Report a result to the cluster, and return whether that succeeded."""
    try:
        with settings.client() as client:
            client.call(b"RAFTER.NODE", b"DRILL", result)
    except RafterError as error:
        complain(f"Error: the result of the drill was not recorded: {printable(str(error))}")
        return False
    return True


def _drill(settings: Settings, name: str, to_ms: int | None, age_seconds_max: float | None) -> None:
    from rafter_kv.tools.backup.blocks import BackupError
    from rafter_kv.tools.cli.temporary_node import temporary_node

    if not (is_remote(name) or os.path.exists(name)):  # not left to click, so that it is recorded
        raise click.UsageError(f"{printable(name)} does not exist")
    started, started_seconds = time.monotonic(), time.time()
    try:
        name, to_ms = _chosen(name, to_ms)
        with (
            unwinding_on_sigterm(),
            temporary_node() as connect,
            _timed_restore(name, to_ms, connect) as (source, restore_seconds),
        ):
            expected, restored = _fingerprints(source, connect)
    except BackupError as error:
        fail(f"{printable(name)}: {error}")
    except OSError as error:
        fail(f"the drill of {printable(name)} failed: {error.strerror}")
    differences = [*expected.differences(restored)]
    if source.recorded_keys not in (None, expected.keys_read):
        differences.append(
            f"it has {expected.keys_read:,} keys, and records {source.recorded_keys:,}"
        )
    age_seconds = started_seconds - source.moment_ms / 1000
    is_old = age_seconds_max is not None and age_seconds > age_seconds_max
    record = {
        "source": name,
        "moment_ms": source.moment_ms,
        "keys": expected.keys,
        "not_compared": expected.keys_read - expected.keys,
        "differences": differences,
        "restore_seconds": round(restore_seconds, 3),
        "seconds": round(time.monotonic() - started, 3),
    }
    text = (
        f"{'failed' if differences or is_old else 'passed'}: {expected.keys:,} keys of "
        f"{exact_text(source.moment_ms)} in {printable(name)}, restored in {restore_seconds:.1f} s"
    )
    settings.output().fields(record, plain=text)
    if record["not_compared"]:
        complain(f"{record['not_compared']:,} keys were not compared: expired, or streams of feeds")
    if differences:
        fail(f"the restored data differs: {'; '.join(differences)}")
    if is_old:
        fail(f"the data is {age_seconds:,.0f} s old, more than --age-max: check the backup job")


def _chosen(name: str, to_ms: int | None) -> tuple[str, int | None]:
    """Return a backup and None, or an archive and the time to restore. Raises OSError."""
    from rafter_kv.tools.backup.archive_folder import ArchiveFolder
    from rafter_kv.tools.backup.retention import dated_backups

    if not is_archive(name):
        if to_ms is not None:
            raise click.UsageError("--to requires an archive: a backup has only one restore point")
        return name, None
    if to_ms is not None:
        return name, to_ms
    store = file_store(name)
    point_ms, backups = ArchiveFolder(store).newest_chunk_ms, dated_backups(store)
    if backups and max(backups) > point_ms:
        return os.path.join(name, backups[max(backups)].name), None
    if not point_ms:
        fail(f"{printable(name)} has no backup and no restore point")
    return name, point_ms


@contextmanager
def _timed_restore(
    name: str, to_ms: int | None, connect: Callable[[int], Client]
) -> Iterator[tuple[Source, float]]:
    """Restore as `rafter-cli restore` does; yield the source, to be read again, and the seconds."""
    started = time.monotonic()
    with opened_file(name) if to_ms is None else opened_archive(name, to_ms) as (source, size):
        if to_ms is None and size is None:
            raise click.UsageError("a drill reads the backup twice, so it cannot be a pipe")
        with shown_progress(printable(name), size) as progress:
            restoring = Restoring(connect, False, source, None)
            restoring.run(progress)
        restoring.check()
        source.rewind()
        yield source, time.monotonic() - started


def _fingerprints(
    source: Source, connect: Callable[[int], Client]
) -> tuple[Fingerprint, Fingerprint]:
    """Return what the source has, and what a backup of the node has."""
    from rafter_kv.tools.backup.backup_entries import Fingerprint
    from rafter_kv.tools.backup.backup_feeds import live_streams
    from rafter_kv.tools.backup.backup_file import GroupSnapshot
    from rafter_kv.tools.backup.backup_source import BackupSource

    with connect(0) as client, BackupSource(client) as node:
        at_ms = node.prepare() + _EXPIRY_MARGIN_MS
        streams = live_streams(connect)  # restored feeds have added entries
        images = (
            GroupSnapshot(each, node.ahead_ms(each), node.chunks(each)) for each in node.groups
        )
        restored = Fingerprint(images, at_ms, streams)
    return Fingerprint(source.groups(), at_ms, streams), restored

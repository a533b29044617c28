"""`rafter-cli backup drill`: proves that a backup or archive can be restored.

Slow imports are deferred until the command runs.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from itertools import islice
from typing import TYPE_CHECKING, Final, NamedTuple

import click

from rafter_kv.client.client import Client
from rafter_kv.client.connection import RafterError
from rafter_kv.terminal.printing import complain, printable
from rafter_kv.tools.backup.file_store import is_remote
from rafter_kv.tools.backup.timestamps import Timestamp, exact_text
from rafter_kv.tools.cli.chosen_backup import Purpose, chosen_backup
from rafter_kv.tools.cli.import_progress import shown_progress
from rafter_kv.tools.cli.opened_files import EXIT_ERROR, Location, fail
from rafter_kv.tools.cli.options import SECONDS, Settings, pass_settings
from rafter_kv.tools.cli.restore import Restoring, Source, opened_archive, opened_file
from rafter_kv.tools.cli.termination import unwinding_on_sigterm

if TYPE_CHECKING:
    from rafter_kv.tools.backup.backup_entries import Fingerprint

_EXPIRY_MARGIN_MS: Final = 1000


class _Result(NamedTuple):
    source: Source
    expected: Fingerprint
    restored: Fingerprint
    parts: int
    restore_seconds: float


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
@click.option(
    "--part-mib",
    type=click.IntRange(0),
    default=256,
    show_default=True,
    help="Continue on a new node after the group with which a node has received this much data.",
)
@pass_settings
def drill(
    settings: Settings,
    name: str,
    to_ms: int | None,
    age_seconds_max: float | None,
    records: bool,
    part_mib: int,
) -> None:
    """Restore into a temporary local node, and compare the result.

    Restores FILE, or the newest backup or restore point in FOLDER. Exits with code 1 if that fails,
    or if keys, values, TTLs, scripts or functions differ, or if FOLDER has backups of several
    clusters. No cluster is contacted, except for --record.

    Large data is restored part by part: the drill needs memory, and space in TMPDIR, for the
    largest group plus --part-mib.
    """
    try:
        _drill(settings, name, to_ms, age_seconds_max, part_mib)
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


def _drill(
    settings: Settings, name: str, to_ms: int | None, age_seconds_max: float | None, part_mib: int
) -> None:
    from rafter_kv.tools.backup.blocks import BackupError

    if not (is_remote(name) or os.path.exists(name)):  # not left to click, so that it is recorded
        raise click.UsageError(f"{printable(name)} does not exist")
    started, started_seconds = time.monotonic(), time.time()
    try:
        name, newest_ms = chosen_backup(name, to_ms, Purpose.DRILL)
        point_ms = to_ms if newest_ms and to_ms is not None else newest_ms
        with unwinding_on_sigterm():
            source, expected, restored, parts, restore_seconds = _restore_parts(
                name, point_ms, part_mib << 20
            )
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
        "parts": parts,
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


def _restore_parts(name: str, to_ms: int | None, part_bytes: int) -> _Result:
    """Restore each part into a node of its own, and then read the source again to compare."""
    from rafter_kv.tools.archive.backup_parts import parts_of
    from rafter_kv.tools.backup.backup_entries import Fingerprint
    from rafter_kv.tools.cli.temporary_node import temporary_node

    expected, restored = Fingerprint(), Fingerprint()
    parts: list[tuple[int, int, set[tuple[int, bytes]]]] = []
    started = time.monotonic()
    with opened_file(name) if to_ms is None else opened_archive(name, to_ms) as (source, size):
        if to_ms is None and size is None:
            raise click.UsageError("a drill reads the backup twice, so it cannot be a pipe")
        seconds = time.monotonic() - started
        with shown_progress(printable(name), size) as progress:
            for part in parts_of(source, part_bytes):
                with temporary_node() as connect:
                    started = time.monotonic()
                    restoring = Restoring(connect, False, part, None)
                    restoring.run(lambda keys, offset: progress(restored.keys_read + keys, offset))
                    restoring.check()
                    seconds += time.monotonic() - started
                    parts.append((part.groups_read, *_read_node(connect, restored)))
        source.rewind()
        images = source.groups()
        for groups, at_ms, streams in parts:
            expected.read(islice(images, groups), at_ms, streams)
    return _Result(source, expected, restored, len(parts), seconds)


def _read_node(
    connect: Callable[[int], Client], restored: Fingerprint
) -> tuple[int, set[tuple[int, bytes]]]:
    """Add a backup of the node to `restored`; return its time, and the keys that were left out."""
    from rafter_kv.tools.backup.backup_feeds import live_streams
    from rafter_kv.tools.backup.backup_file import GroupSnapshot
    from rafter_kv.tools.backup.backup_source import BackupSource

    with connect(0) as client, BackupSource(client) as node:
        at_ms = node.prepare() + _EXPIRY_MARGIN_MS
        streams = live_streams(connect)  # restored feeds have added entries
        images = (
            GroupSnapshot(each, node.ahead_ms(each), node.chunks(each)) for each in node.groups
        )
        restored.read(images, at_ms, streams)
    return at_ms, streams

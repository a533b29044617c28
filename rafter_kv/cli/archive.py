"""`rafter-cli archive`: continuous archiving for point-in-time recovery.

Slow imports are deferred until the command runs.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NoReturn

import click

from rafter_kv.backup.file_store import file_store
from rafter_kv.backup.timestamps import exact_text
from rafter_kv.cli.opened_files import Location, fail
from rafter_kv.cli.options import SECONDS, Settings, common_options
from rafter_kv.client.connection import RafterError
from rafter_kv.terminal.printing import complain, printable

if TYPE_CHECKING:
    from rafter_kv.backup.archive_folder import ArchiveFolder
    from rafter_kv.backup.archiver import Archiver, Written

EVERY_SECONDS: Final = 10.0
FULL_HOURS: Final = 24.0
_HOUR_MILLISECONDS: Final = 3_600_000
_RETRY_SECONDS_MAX: Final = 60.0


@click.command()
@click.argument("name", metavar="FOLDER", type=Location())
@click.option(
    "--once", is_flag=True, help="Archive pending changes and exit, for use with a timer."
)
@click.option(
    "--every",
    "every_seconds",
    type=SECONDS,
    default=EVERY_SECONDS,
    show_default=True,
    help="Interval between restore points.",
)
@click.option(
    "--full-every",
    "full_hours",
    metavar="HOURS",
    type=click.FloatRange(min=0, min_open=True, max=1e6),
    default=FULL_HOURS,
    show_default=True,
    help="Interval between full copies of the cluster.",
)
@click.option(
    "--keep",
    metavar="N",
    type=click.IntRange(1),
    help="Keep at least the newest N full copies and all later changes. Default: keep everything.",
)
@click.option(
    "--keep-hours",
    metavar="HOURS",
    type=click.FloatRange(min=0, max=1e6),
    help="Keep restore points for at least this many hours. Default: N times --full-every.",
)
@common_options(top=False)
@click.pass_obj
def archive(
    settings: Settings,
    name: str,
    once: bool,
    every_seconds: float,
    full_hours: float,
    keep: int | None,
    keep_hours: float | None,
) -> None:
    """Archive all changes continuously for point-in-time recovery.

    Writes a full copy to FOLDER, then every change until stopped. It resumes from its last
    position, even after a crash. Restore with `rafter-cli restore FOLDER --to TIME`.
    """
    from rafter_kv.backup.archive_folder import ArchiveFolder, is_archive_name
    from rafter_kv.backup.archive_source import ArchiveSource
    from rafter_kv.backup.archiver import Archiver
    from rafter_kv.backup.retention import prune_archive, remove_unfinished

    if keep_hours is None and keep is not None:
        keep_hours = keep * full_hours

    def prune() -> None:
        if keep_hours is not None:
            prune_archive(folder, keep or 1, round(keep_hours * _HOUR_MILLISECONDS))

    with settings.client() as client:
        try:
            folder = ArchiveFolder(file_store(name))
            remove_unfinished(folder.store, is_archive_name)
            archiver = Archiver(
                ArchiveSource(client),
                folder,
                copy_milliseconds=round(full_hours * _HOUR_MILLISECONDS),
                tell=complain,
            )
            if once:
                written = archiver.step(is_last=True)
                prune()
        except OSError as error:
            fail(f"{printable(name)} cannot be used: {error.strerror}")
        if once:
            _report(settings, folder, written)
        else:
            _work(name, archiver, folder, every_seconds, prune)


def _work(
    name: str,
    archiver: Archiver,
    folder: ArchiveFolder,
    every_seconds: float,
    prune: Callable[[], None],
) -> NoReturn:
    """Write a log chunk at each interval, forever."""
    fault = ""
    pause_seconds = every_seconds
    while True:
        started = time.monotonic()
        try:
            archiver.step()
            prune()
        except (RafterError, OSError) as error:
            reason = (isinstance(error, OSError) and error.strerror) or str(error)
            if reason != fault:
                complain(f"{printable(name)}: {printable(reason)}; trying again")
                fault = reason
            pause_seconds = min(2 * pause_seconds, max(every_seconds, _RETRY_SECONDS_MAX))
        else:
            if fault:
                complain(f"archiving resumed, up to {exact_text(folder.newest_chunk_ms)}")
                fault = ""
            pause_seconds = every_seconds
        time.sleep(max(0.0, started + pause_seconds - time.monotonic()))


def _report(settings: Settings, folder: ArchiveFolder, written: Written | None) -> None:
    moment_ms = folder.newest_chunk_ms
    size_bytes = 0 if written is None else written.size_bytes
    settings.output().fields(
        {"moment_ms": moment_ms, "bytes": size_bytes},
        plain=f"archived up to {exact_text(moment_ms)}, {size_bytes:,} bytes"
        if written is not None
        else f"nothing has changed since {exact_text(moment_ms)}",
    )

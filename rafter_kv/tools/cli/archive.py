"""`rafter-cli archive`: continuous archiving for point-in-time recovery.

Slow imports are deferred until the command runs.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import click

from rafter_kv.terminal.printing import complain, printable
from rafter_kv.tools.backup.file_store import file_store
from rafter_kv.tools.backup.timestamps import exact_text
from rafter_kv.tools.cli.opened_files import Location, fail
from rafter_kv.tools.cli.options import SECONDS, Settings, pass_settings, without_users_option
from rafter_kv.tools.cli.termination import unwinding_on_sigterm

if TYPE_CHECKING:
    from rafter_kv.tools.archive.archive_folder import ArchiveFolder
    from rafter_kv.tools.archive.archiver import Written

EVERY_SECONDS: Final = 10.0
FULL_HOURS: Final = 24.0
LEASE_SECONDS: Final = 30.0
AGE_SECONDS_MAX: Final = 300.0
_HOUR_MILLISECONDS: Final = 3_600_000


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
@click.option(
    "--age-max",
    "age_seconds_max",
    type=SECONDS,
    help="The cluster reports the archive as late if it is older. Default: "
    f"{AGE_SECONDS_MAX:g} or 3 times --every, whichever is more; with --once, unchanged.",
)
@click.option(
    "--lease",
    "lease_seconds",
    metavar="SECONDS",
    type=click.FloatRange(min=1, max=3600),
    default=LEASE_SECONDS,
    show_default=True,
    help="Another archiver takes over if this one is silent for this long.",
)
@click.option(
    "--full",
    is_flag=True,
    help="Take a full copy now, or leave that to the active archiver, and exit.",
)
@click.option(
    "--take-over",
    "takes_over",
    is_flag=True,
    help="Make FOLDER this cluster's after a restore or recovery, take a full copy, and exit. "
    "The earlier restore points stay.",
)
@click.option(
    "--forget",
    is_flag=True,
    help="Stop monitoring a retired archive, and exit. Give its name in `rafter-cli status` "
    "instead of FOLDER. No file is removed.",
)
@without_users_option
@pass_settings
def archive(
    settings: Settings,
    name: str,
    once: bool,
    every_seconds: float,
    full_hours: float,
    keep: int | None,
    keep_hours: float | None,
    age_seconds_max: float | None,
    lease_seconds: float,
    full: bool,
    takes_over: bool,
    forget: bool,
    omits_users: bool,
) -> None:
    """Archive all changes continuously for point-in-time recovery.

    Writes a full copy to FOLDER, then every change until stopped. It resumes from its last
    position, even after a crash. Of several archivers for one FOLDER, one writes and the others
    stand by. A FOLDER of another cluster is refused. Restore with `rafter-cli restore FOLDER --to
    TIME`.
    """
    from rafter_kv.tools.archive.archive_lease import ArchiveLease, NotHolder, name_of
    from rafter_kv.tools.archive.archive_owner import ForeignArchive
    from rafter_kv.tools.archive.archive_service import ArchiveService, Schedule
    from rafter_kv.tools.archive.retention import prune_archive

    if forget:
        _forget(settings, name)
        return
    once = once or full or takes_over
    if keep_hours is None and keep is not None:
        keep_hours = keep * full_hours
    if age_seconds_max is None:
        age_seconds_max = 0.0 if once else max(AGE_SECONDS_MAX, 3 * every_seconds)

    def prune(folder: ArchiveFolder, is_time_up: Callable[[], bool]) -> None:
        if keep_hours is not None:
            prune_archive(folder, keep or 1, round(keep_hours * _HOUR_MILLISECONDS), is_time_up)

    copy_ms = round(full_hours * _HOUR_MILLISECONDS)
    schedule = Schedule(every_seconds, lease_seconds, copy_ms, prune, omits_users)
    connect = settings.connector()
    with unwinding_on_sigterm(), connect(0) as client:
        try:
            store = file_store(name)
            name_of(store)  # a wrong address is not worth retrying
            with ArchiveLease(
                client,
                connect(0),
                store,
                seconds=lease_seconds,
                age_max_seconds=age_seconds_max,
                warn=_tell,
            ) as lease:
                service = ArchiveService(client, lease, schedule, _tell)
                if not once:
                    service.run(name)
                if full and not takes_over:
                    written = service.copy_now(store)
                else:
                    written = service.run_once(takes_over=takes_over)
        except NotHolder as error:
            _report_request(settings, error)
            return
        except ForeignArchive as error:
            fail(f"{printable(name)}: {error}")
        except OSError as error:
            fail(f"{printable(name)} cannot be used: {error.strerror}")
    _report(settings, service.newest_ms, written)


def _tell(message: str) -> None:
    complain(printable(message))


def _forget(settings: Settings, name: str) -> None:
    from rafter_kv.tools.archive.archive_lease import NotHolder, send_request
    from rafter_kv.tools.archive.archive_table import LeaseRequest

    if not (name.isascii() and name.isalnum()):
        raise click.UsageError("--forget takes the name of an archive: see rafter-cli status")
    with settings.client() as client:
        try:
            send_request(client, LeaseRequest("forget", name))
        except NotHolder as error:
            fail(f"{printable(str(error))}: stop it first")
    settings.output().fields({"forgotten": name}, plain="OK")


def _report_request(settings: Settings, reason: Exception) -> None:
    plain = printable(f"a full copy is requested: {reason}")
    settings.output().fields({"requested": True}, plain=plain)


def _report(settings: Settings, moment_ms: int, written: Written | None) -> None:
    size_bytes = 0 if written is None else written.size_bytes
    settings.output().fields(
        {"moment_ms": moment_ms, "bytes": size_bytes},
        plain=f"archived up to {exact_text(moment_ms)}, {size_bytes:,} bytes"
        if written is not None
        else f"nothing has changed since {exact_text(moment_ms)}",
    )

"""`rafter-cli restore`: a backup into an empty cluster, of any number of nodes and groups."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import chain, islice
from tempfile import gettempdir
from typing import TYPE_CHECKING, TypeAlias

import click

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import number_of
from rafter_kv.client.connection import RafterError, ServerError
from rafter_kv.data.algorithms.patterns import compile_pattern
from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.data.rdb.short_keys import ShortKeys
from rafter_kv.terminal.output import escaped
from rafter_kv.terminal.printing import complain, printable
from rafter_kv.tools.backup.backup_settings import restore_settings, restore_users
from rafter_kv.tools.backup.file_store import file_store
from rafter_kv.tools.backup.timestamps import Timestamp, exact_text, timestamp_text
from rafter_kv.tools.cli.backup import verified
from rafter_kv.tools.cli.chosen_backup import chosen_backup
from rafter_kv.tools.cli.import_progress import Progress, shown_progress
from rafter_kv.tools.cli.opened_files import Location, fail, opened_input
from rafter_kv.tools.cli.options import BYTES, Settings, pass_settings
from rafter_kv.tools.importing.eviction_check import eviction_check
from rafter_kv.tools.importing.import_check import DATABASES
from rafter_kv.tools.importing.import_commands import key_count, named, unexpired
from rafter_kv.tools.importing.importer import Importer
from rafter_kv.version import RESTORE_CLIENT_NAME

if TYPE_CHECKING:
    from rafter_kv.data.state.feed_set import FeedSet
    from rafter_kv.tools.archive.archive_replay import RestorePoint
    from rafter_kv.tools.archive.backup_parts import BackupPart
    from rafter_kv.tools.backup.backup_feeds import FirstDeadlines
    from rafter_kv.tools.backup.backup_file import BackupReader
    from rafter_kv.tools.backup.backup_state import Commands
    from rafter_kv.tools.backup.feed_streams import Trimmed

Source: TypeAlias = "BackupReader | RestorePoint"
_ADD_LATER = "add them with --continue --keep-serving"


@click.command()
@click.argument(
    "name", metavar="[FILE|FOLDER]", required=False, type=Location(exists=True, allow_dash=True)
)
@click.option(
    "--to",
    "to_ms",
    type=Timestamp(),
    help="Use the last restore point or backup at or before this time: 2026-12-20T14:30:00 with "
    "an optional UTC offset, a Unix time in seconds, or a time from `backup verify`. "
    "Default: the newest.",
)
@click.option(
    "--continue",
    "goes_on",
    is_flag=True,
    help="Keep existing keys, for example to resume an interrupted restore.",
)
@click.option("--replace", is_flag=True, help="Overwrite existing keys.")
@click.option(
    "--match",
    "pattern",
    type=BYTES,
    help="Only keys that match this glob pattern, and no scripts, functions or feeds.",
)
@click.option(
    "--users",
    "with_users",
    is_flag=True,
    help="Also create the saved users; with --replace, overwrite existing ones. Never changes "
    "`default` or your own user.",
)
@click.option(
    "--settings", "with_settings", is_flag=True, help="First apply the saved values of CONFIG SET."
)
@click.option(
    "--keep-serving",
    "keeps_serving",
    is_flag=True,
    help="Let other clients use the data meanwhile. Implied by --match with --continue or "
    "--replace.",
)
@click.option(
    "--abandon",
    "abandons",
    is_flag=True,
    help="Give up an unfinished restore, and let clients use the keys that it has written.",
)
@click.option("--flush", "flushes", is_flag=True, help="With --abandon, first delete all keys.")
@pass_settings
def restore(
    settings: Settings,
    name: str | None,
    to_ms: int | None,
    goes_on: bool,
    replace: bool,
    pattern: bytes | None,
    with_users: bool,
    with_settings: bool,
    keeps_serving: bool,
    abandons: bool,
    flushes: bool,
) -> None:
    """Restore a backup or archive into a running cluster.

    FILE is from `rafter-cli backup`, or `-` for standard input. FOLDER is from `rafter-cli
    archive`, and allows point-in-time recovery, or from `rafter-cli backup --keep`.

    The number of nodes and groups may differ from the original. The cluster must be empty unless
    --continue or --replace is given. Expired keys are skipped. Other clients get -LOADING until
    the restore is finished or abandoned.
    """
    from rafter_kv.tools.backup.blocks import BackupError
    from rafter_kv.tools.cli.restore_guard import RestoreGuard, abandon_restore

    started = time.monotonic()
    if abandons == (name is not None) or (flushes and not abandons):
        raise click.UsageError("name FILE, FOLDER or --abandon; --flush needs --abandon")
    connect = settings.connector(RESTORE_CLIENT_NAME)
    if name is None:
        abandon_restore(connect, flushes=flushes)
        return
    given = name
    name, newest_ms = chosen_backup(given, to_ms)
    from_archive = newest_ms is not None
    with opened_archive(name, to_ms) if from_archive else opened_file(name) as (source, size_bytes):
        if with_users and source.users is None:
            fail(f"{printable(name)} does not include users; restore it without --users")
        if not (goes_on or replace):
            _refuse_keys(connect)
        guard = RestoreGuard(connect, source.moment_ms, replace, pattern)
        try:
            restoring = Restoring(guard.connect, replace, source, pattern)
        except BackupError as error:
            fail(f"{printable(name)}: {error}; nothing was restored")
        _take_settings(connect, name, source.settings, with_settings)
        is_repair = pattern is not None and (goes_on or replace)
        guard.begin(settings.timeout_seconds, keeps_serving=keeps_serving or is_repair)
        # By the time of a second attempt, the folder may have a newer restore point or backup.
        to = f" --to '{exact_text(source.moment_ms)}'" * from_archive
        to += f" {printable(name)}" * (name != given)
        with guard:
            if not (goes_on or replace):
                _refuse_keys(connect)  # again, since clients could write until now
            _run(restoring, name, size_bytes, f"--{'replace' if replace else 'continue'}{to}")
            _take_users(guard.connect, source.users, with_users, replace)
            if restoring.is_complete:
                guard.finish()
            moment = (exact_text if from_archive else timestamp_text)(source.moment_ms)
            restoring.report(settings, moment, time.monotonic() - started)


def _run(restoring: Restoring, name: str, size_bytes: int | None, resumption: str) -> None:
    """Send all keys. After a failure, name the options with which to resume."""
    from rafter_kv.tools.backup.blocks import BackupError
    from rafter_kv.tools.backup.restore_mark import LOST

    with shown_progress(printable(name), size_bytes) as progress:
        try:
            restoring.run(progress)
        except (BackupError, OSError, RafterError) as error:
            if str(error) != LOST:
                complain(f"Interrupted: resume with {resumption}")
            if isinstance(error, BackupError):
                fail(f"{printable(name)}: {error}")
            if isinstance(error, ServerError) and error.code == "OOM":
                complain("The keys do not fit, and some are missing: raise maxmemory first")
            raise


def _take_users(
    connect: Callable[[int], Client], users: list[bytes] | None, are_wanted: bool, replace: bool
) -> None:
    if users and are_wanted:
        with connect(0) as client:
            restore_users(client, users, replace=replace)
    elif users:
        complain(f"{len(users):,} users were not restored; {_ADD_LATER} --users")


@contextmanager
def opened_file(name: str) -> Iterator[tuple[Source, int | None]]:
    """Open a backup, and report its length if known."""
    from rafter_kv.tools.backup.backup_file import BackupReader
    from rafter_kv.tools.backup.blocks import BackupError

    with opened_input(name) as (file, size_bytes):
        if size_bytes is not None:
            verified(file, name, is_seekable=True)
            file.seek(0)
        try:
            reader = BackupReader(file)
        except BackupError as error:
            fail(f"{printable(name)}: {error}")
        yield reader, size_bytes


@contextmanager
def opened_archive(name: str, to_ms: int | None) -> Iterator[tuple[Source, int | None]]:
    """Open a restore point of an archive."""
    from rafter_kv.tools.archive.archive_check import cluster_spans, open_restore_point, spans_text
    from rafter_kv.tools.archive.archive_folder import ArchiveFolder
    from rafter_kv.tools.backup.blocks import BackupError

    try:
        folder = ArchiveFolder(file_store(name))
        with open_restore_point(folder, to_ms) as moment:
            if len(spans := cluster_spans(folder)) > 1:
                complain(f"Warning: {printable(name)}: {spans_text(spans)}")
            yield moment, None
    except BackupError as error:
        fail(f"{printable(name)}: {error}; see rafter-cli backup verify {printable(name)}")
    except OSError as error:
        fail(
            f"{printable(name)} cannot be read, or cannot be buffered in "
            f"{printable(gettempdir())}: {error.strerror}"
        )


def _take_settings(
    connect: Callable[[int], Client], name: str, values: dict[str, str] | None, are_wanted: bool
) -> None:
    if are_wanted and values is None:
        fail(f"{printable(name)} does not include settings; restore it without --settings")
    if values and are_wanted:
        with connect(0) as client:
            restore_settings(client, values)
    elif values:
        names = printable(", ".join(values))
        complain(f"settings are not restored ({names}); {_ADD_LATER} --settings")


def _refuse_keys(connect: Callable[[int], Client]) -> None:
    """Exit if the cluster has keys, other than the streams in which feeds report a flush."""
    from rafter_kv.tools.backup.backup_feeds import live_streams

    def count(database: int) -> int:
        with connect(database) as client:
            return number_of(client.call(b"DBSIZE"))

    for database in filter(count, range(DATABASES)):
        streams = [found for found, _ in live_streams(connect)].count(database)
        if (keys := count(database) - streams) > 0:  # counted again, since a stream may be new
            fail(
                f"the cluster is not empty: database {database} has {keys:,} keys. Use --continue "
                "to keep them and resume an interrupted restore, or --replace to overwrite them"
            )


class Restoring:
    """Sends the content of a source to a cluster."""

    def __init__(
        self,
        connect: Callable[[int], Client],
        replace: bool,
        source: Source | BackupPart,
        pattern: bytes | None,
    ) -> None:
        """Read up to the first key, and change nothing. Raises BackupError and OSError.

        So group state of an unknown kind is refused in time, even in a pipe or an archived log.
        """
        self._connect = connect
        self._importer = Importer(connect, replace=replace)
        self._loaded: set[tuple[bytes, ...]] = set()
        self._expired = self._kept = 0
        self._trimmed: list[Trimmed] = []
        self._replace = replace
        self._source = source
        self._matches = None if pattern is None else compile_pattern(pattern)
        self._feeds: list[FeedSet] = []
        """Of each group so far."""
        content = self._read()
        self._content = chain([*islice(content, 1)], content)

    def _read(self) -> Iterator[Entry | ShortKeys | Commands]:
        from rafter_kv.data.state.databases import Databases
        from rafter_kv.tools.backup.backup_entries import gathered_content

        for image in self._source.groups():
            state = Databases()
            self._feeds.append(state.feeds)
            yield from gathered_content(image.chunks, image.ahead_ms, state)

    def run(self, progress: Progress) -> None:
        """Send all that is in a backup. Raises BackupError, OSError and RafterError."""
        from rafter_kv.tools.backup.backup_entries import may_be_trimmed
        from rafter_kv.tools.backup.backup_feeds import FirstDeadlines, live_streams, restore_feeds
        from rafter_kv.tools.backup.feed_streams import FeedStreams

        keys, feeds, deadlines = 0, self._feeds, FirstDeadlines()
        streams = live_streams(self._connect) if self._replace else set()
        with (
            self._importer as importer,
            eviction_check(self._connect) as evictions,
            FeedStreams(self._connect, replace=self._replace) as last,
        ):
            for found in self._content:
                if isinstance(found, list):
                    self._load([each for each in found if each not in self._loaded])
                    continue
                keys += key_count(found)
                progress(keys, self._source.offset)
                entry = self._wanted(found, deadlines, streams)
                if entry is None:
                    continue
                if isinstance(entry, Entry) and may_be_trimmed(entry, feeds[-1]):
                    last.add(entry)
                else:
                    importer.add(entry, entry.database)
                evictions.add(entry, entry.database)
            importer.finish()
            last.restore()
            importer.outcome.add(last.outcome)
            self._trimmed = last.trimmed
            evictions.verify(importer.outcome.failed)
        if self._matches is None:
            restore_feeds(self._connect, feeds, deadlines)

    def _wanted(
        self, found: Entry | ShortKeys, deadlines: FirstDeadlines, streams: set[tuple[int, bytes]]
    ) -> Entry | ShortKeys | None:
        """Return the keys that are to be sent, and count those that have expired or are kept."""
        from rafter_kv.tools.backup.backup_entries import is_temporary

        chosen = found if self._matches is None else named(found, self._matches)
        if chosen is None:
            return None
        live = unexpired(deadlines.watched(chosen), int(time.time() * 1000))
        if (
            self._matches is None
            and isinstance(live, Entry)
            and is_temporary(live, self._feeds[-1])
        ):
            live = None
        self._expired += key_count(chosen) - key_count(live)
        if live is None or not streams:
            return live
        wanted = named(live, lambda key: (found.database, key) not in streams)
        self._kept += key_count(live) - key_count(wanted)
        return wanted

    def _load(self, commands: Commands) -> None:
        """Restore group state; most groups of a backup have the same."""
        from rafter_kv.tools.backup.backup_state import restore_state

        if self._matches is None:
            restore_state(self._connect, commands)
            self._loaded.update(commands)

    @property
    def is_complete(self) -> bool:
        """Whether no key was refused, after `run`."""
        return not self._importer.outcome.failed

    def report(self, settings: Settings, moment: str, seconds: float) -> None:
        """Print the summary, and end the process with an error if keys were refused."""
        outcome = self._importer.outcome
        existing = outcome.existing + self._kept
        trimmed = sum(each.entries - each.kept for each in self._trimmed)
        record = {
            "moment_ms": self._source.moment_ms,
            "restored": outcome.imported,
            "existing": existing,
            "expired": self._expired,
            "failed": outcome.failed,
            **({"trimmed_entries": trimmed} if trimmed else {}),
            "seconds": round(seconds, 3),
        }
        plain = f"{outcome.imported:,} keys of {moment} restored in {seconds:.1f} s"
        settings.output().fields(record, plain=plain)
        if existing:
            complain(f"{existing:,} existing keys were kept")
        if self._expired:
            complain(f"{self._expired:,} keys have expired since the backup")
        for database, key, kept, entries in self._trimmed:
            complain(
                f"the stream of the feed {escaped(key)} in database {database} was trimmed to fit: "
                f"it has the newest {kept:,} of {entries:,} entries"
            )
        self.check()

    def check(self) -> None:
        """End the process with an error if keys were refused."""
        outcome = self._importer.outcome
        for key, reason in outcome.failures:
            complain(f"{escaped(key)}: {printable(reason)}")
        if outcome.failed:
            fail(f"{outcome.failed:,} keys were refused; the first reasons are above")

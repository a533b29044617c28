"""`rafter-cli backup` and `export`: takes and verifies backups, and writes them as RDB files.

Slow imports are deferred until a command runs.
"""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, BinaryIO, Final

import click

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import fetch_status, number_of
from rafter_kv.terminal.printing import PrintingGroup, complain, printable
from rafter_kv.tools.backup.backup_settings import users_for_backup
from rafter_kv.tools.backup.file_store import file_store, is_remote, split_location
from rafter_kv.tools.backup.timestamps import timestamp_text
from rafter_kv.tools.cli.chosen_backup import Purpose, chosen_backup, newest_backups
from rafter_kv.tools.cli.health import record_backup
from rafter_kv.tools.cli.opened_files import Location, fail, opened_input, opened_output
from rafter_kv.tools.cli.options import Settings, pass_settings, without_users_option

if TYPE_CHECKING:
    from rafter_kv.tools.backup.backup_entries import SnapshotCounts
    from rafter_kv.tools.backup.backup_file import BackupWriter, Header
    from rafter_kv.tools.backup.backup_source import BackupSource

LINE_SECONDS: Final = 10.0
"""Between two lines of progress."""
_TAKE: Final = "take"
_VERBS: Final = ("check", "help", "info", "ls", "prune", "restore", "show", "status")
"""Likely mistakes for a subcommand. They name a file, as in earlier releases."""
_DAMAGES_SHOWN: Final = 10


class _BackupGroup(PrintingGroup):
    """Treats `backup FILE` as `backup take FILE`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Insert the default subcommand if none is given."""
        if args and args[0] not in (*self.commands, *self.get_help_option_names(ctx)):
            self._warn_of_mistake(args[0])
            args = [_TAKE, *args]
        return super().parse_args(ctx, args)

    def _warn_of_mistake(self, word: str) -> None:
        from difflib import get_close_matches

        similar = get_close_matches(word.lower(), self.commands.keys() - {_TAKE}, 1, 0.7)
        if word in _VERBS or (similar and word.isalpha()):
            hint = f"; did you mean `backup {similar[0]}`?" if similar else ""
            complain(f"Warning: {word!r} is not a command, so the backup goes to ./{word}{hint}")


@click.group(cls=_BackupGroup, subcommand_metavar="FILE | COMMAND [ARGS]...")
def backup() -> None:
    """Write a consistent backup of the cluster to FILE.

    The backup holds all databases, TTLs, scripts, functions, users and CONFIG SET values. The
    cluster keeps serving, and the data is from one point in time. It is written to FILE.partial,
    which replaces FILE when complete. Restore it with `rafter-cli restore`.

    With --keep N, FILE is a directory of timestamped backups, and the newest N of this cluster are
    kept. Backups of other clusters are never removed.

    It fails if the users cannot be included, unless --without-users leaves them out.

    FILE may be `-` for standard output, or s3://BUCKET/KEY for S3-compatible storage.
    """


@backup.command(_TAKE, hidden=True)
@click.argument("name", metavar="FILE", type=Location(allow_dash=True))
@click.option("--keep", metavar="N", type=click.IntRange(1), help="Keep the newest N backups.")
@without_users_option
@pass_settings
def take(settings: Settings, name: str, keep: int | None, omits_users: bool) -> None:
    """Back up the whole cluster into FILE, or `-` for standard output."""
    from rafter_kv.tools.archive.retention import prune_backups, unused_name
    from rafter_kv.tools.backup.backup_file import FORMAT, BackupWriter, Header
    from rafter_kv.tools.backup.backup_source import BackupSource
    from rafter_kv.tools.backup.blocks import BackupError
    from rafter_kv.version import RAFTER_VERSION

    if name == "-" and sys.stdout.isatty():
        raise click.UsageError("cannot write a backup to a terminal: name a file, or use a pipe")
    if _may_be_folder(name, keep is not None) != (keep is not None):
        raise click.UsageError("--keep N requires a directory, and a directory requires --keep N")
    started = time.monotonic()
    try:
        store = None if keep is None else file_store(name)
    except OSError as error:
        fail(f"{printable(name)} cannot be written: {error.strerror}")
    with settings.client() as client, BackupSource(client) as source:
        users = None if omits_users else users_for_backup(client)
        moment_ms = source.prepare()
        if store is not None:
            name = os.path.join(name, unused_name(store, moment_ms))
        with opened_output(name, _expected_bytes(client, name)) as file:
            header = Header(
                moment_ms,
                len(source.groups),
                RAFTER_VERSION,
                format=FORMAT,
                nodes=source.nodes,
                users=users,
                settings=source.settings,
            )
            writer = BackupWriter(file, header)
            try:
                keys = _copy(source, writer)
            except BackupError as error:
                fail(f"{error}; run the backup again")
        record_backup(client, moment_ms)
    print_summary(settings, name, keys, moment_ms, writer.size_bytes, time.monotonic() - started)
    written = os.path.basename(name)
    if store and keep and not prune_backups(store, keep, written, moment_ms, source.nodes):
        fail("the backup is complete, but older ones could not be removed")


def print_summary(
    settings: Settings, name: str, keys: int, moment_ms: int, size_bytes: int, seconds: float
) -> None:
    """Report a written file; on standard error if the file went to standard output."""
    text = f"{keys:,} keys of {timestamp_text(moment_ms)} in {size_bytes:,} bytes, {seconds:.1f} s"
    if name == "-":
        complain(text)
    else:
        record = {"keys": keys, "moment_ms": moment_ms, "bytes": size_bytes}
        settings.output().fields({**record, "seconds": round(seconds, 3)}, plain=text)


def _expected_bytes(client: Client, name: str) -> int:
    """Return the size of the cluster's data, if the destination needs it in advance."""
    groups = fetch_status(client).groups if is_remote(name) else []
    return sum(number_of(group.get("data_bytes")) for group in groups)


def _may_be_folder(name: str, expected: bool) -> bool:
    """Return whether a location is a folder or a URL, which may be one."""
    return (expected or not split_location(name)[1]) if is_remote(name) else os.path.isdir(name)


def _copy(source: BackupSource, writer: BackupWriter) -> int:
    """Write all images, and return how many keys they have."""
    from rafter_kv.tools.backup.backup_entries import SnapshotCounts
    from rafter_kv.tools.backup.backup_file import Totals

    keys, unknown = 0, set[int]()
    groups = source.groups
    shown_seconds = time.monotonic()

    def copied(group: int) -> Iterator[bytes]:
        nonlocal shown_seconds
        for chunk in source.chunks(group):
            writer.add(chunk)
            yield chunk
            if time.monotonic() - shown_seconds > LINE_SECONDS:
                shown_seconds = time.monotonic()
                number = groups.index(group) + 1
                complain(f"group {number} of {len(groups)}, {writer.size_bytes:,} bytes written")

    for group in groups:
        writer.begin_group(group, source.ahead_ms(group))
        counts = SnapshotCounts()
        counts.take(copied(group), unknown)
        keys += counts.keys
    writer.finish(Totals(keys))
    if unknown:
        complain("Warning: the cluster has data that only a newer rafter-cli can verify or restore")
    return keys


@backup.command("list")
@click.argument("name", metavar="FOLDER", type=Location(exists=True))
@pass_settings
def list_folder(settings: Settings, name: str) -> None:
    """List the backups and restore points in FOLDER, oldest first.

    It reads only the names of the files; `verify` and `drill` check them.
    """
    from rafter_kv.tools.archive.archive_folder import ArchiveFolder
    from rafter_kv.tools.archive.retention import dated_backups

    try:
        store = file_store(name)
        backups, points = dated_backups(store), ArchiveFolder(store).points()
    except OSError as error:
        fail(f"{printable(name)} cannot be listed: {error.strerror}")
    found = [
        (ms, ms, f"{file.name}, {file.size_bytes:,} bytes") for ms, file in backups.items()
    ] + [
        (each[0], each[-1], f"{len(each):,} restore point{'s' * (len(each) > 1)} of a full copy")
        for each in points.values()
        if each
    ]
    records = [
        {"first": timestamp_text(first_ms), "last": timestamp_text(last_ms), "content": content}
        for first_ms, last_ms, content in sorted(found)
    ]
    settings.output(default="table").records(("first", "last", "content"), records)


@backup.command()
@click.argument("name", metavar="FILE|FOLDER", type=Location(exists=True, allow_dash=True))
@pass_settings
def verify(settings: Settings, name: str) -> None:
    """Verify a backup or archive offline.

    Reads all of FILE, and reports its contents or the damaged ranges. For an archive FOLDER, lists
    the restore points and each FLUSHALL and FLUSHDB. In a FOLDER from `backup --keep`, verifies the
    newest backup, which you must name if several clusters have written there. Beside an archive,
    it verifies the newest backup of each cluster.
    """
    from rafter_kv.tools.cli.archive_verify import verify_archive

    name, newest_ms = chosen_backup(name, purpose=Purpose.VERIFY)
    if newest_ms is not None:
        verify_archive(settings, name)
        for beside in newest_backups(name):
            with opened_input(beside) as (file, _):
                _, counts = verified(file, beside, is_seekable=True)
            complain(f"{printable(beside)} is sound: {counts.keys:,} keys")
        return
    with opened_input(name) as (file, size_bytes):
        header, counts = verified(file, name, is_seekable=size_bytes is not None)
    state = {kind: len(names) for kind, names in counts.state.items() if names}
    scripts, libraries = state.pop("scripts", 0), state.pop("libraries", 0)
    record = {
        "moment_ms": header.moment_ms,
        "version": header.version,
        "groups": header.groups,
        "keys": counts.keys,
        "databases": {str(number): keys for number, keys in sorted(counts.by_database.items())},
        "types": dict(sorted(counts.by_type.items())),
        "scripts": scripts,
        "libraries": libraries,
        **state,
    }
    databases = ", ".join(
        f"db{number}: {keys:,}" for number, keys in sorted(counts.by_database.items())
    )
    types = ", ".join(f"{kind}: {keys:,}" for kind, keys in sorted(counts.by_type.items()))
    settings.output().fields(
        record,
        plain=f"sound: {counts.keys:,} keys of {timestamp_text(header.moment_ms)}"
        + (f" ({databases}; {types})" if counts.keys else "")
        + f", {scripts:,} scripts, {libraries:,} libraries of functions"
        + "".join(f", {count:,} {kind}" for kind, count in state.items()),
    )


def verified(file: BinaryIO, name: str, *, is_seekable: bool) -> tuple[Header, SnapshotCounts]:
    """Read a whole backup. Exits if it is damaged, or has data that this version does not know."""
    from rafter_kv.tools.backup.backup_entries import SnapshotCounts
    from rafter_kv.tools.backup.backup_file import BackupReader
    from rafter_kv.tools.backup.blocks import BackupError

    counts = SnapshotCounts()
    try:
        reader = BackupReader(file)
        for image in reader.groups():
            counts.take(image.chunks)
    except BackupError as error:
        if is_seekable:
            file.seek(0)
            _report_damage(file, name)
        fail(f"{printable(name)}: {error}")
    return reader.header, counts


def _report_damage(file: BinaryIO, name: str) -> None:
    """Name all damage in a file and exit, if there is any."""
    from rafter_kv.tools.backup.backup_file import find_damage
    from rafter_kv.tools.backup.blocks import BackupError

    damages = 0
    try:
        for damage in find_damage(file):
            damages += 1
            if damages <= _DAMAGES_SHOWN:
                complain(f"{printable(name)}: {damage}")
    except BackupError as error:
        fail(f"{printable(name)}: {error}")
    if damages:
        fail(f"{printable(name)} is damaged in {damages:,} places")


@click.command()
@click.argument("name", metavar="FILE", type=Location(dir_okay=False, allow_dash=True))
@click.option(
    "--valkey",
    is_flag=True,
    help="Use the Valkey 9 format, which Valkey needs for hash field TTLs.",
)
@pass_settings
def export(settings: Settings, name: str, valkey: bool) -> None:
    """Write all keys and functions to FILE, an RDB file for Redis or Valkey.

    The file shows the cluster at one point in time. It needs Redis 7.0, or 7.4 if hash fields
    expire. FILE may be `-` for standard output, or s3://BUCKET/KEY.
    """
    from rafter_kv.data.rdb.file_writer import RdbWriter
    from rafter_kv.tools.backup.blocks import BackupError
    from rafter_kv.tools.backup.rdb_export import export_cluster

    if name == "-" and sys.stdout.isatty():
        raise click.UsageError("cannot write an RDB file to a terminal: name a file, or use a pipe")
    started = time.monotonic()
    with settings.client() as client, opened_output(name, _expected_bytes(client, name)) as file:
        writer = RdbWriter(file.write, for_valkey=valkey)
        try:
            keys, moment_ms = export_cluster(client, writer)
        except BackupError as error:
            fail(f"{error}; run the export again")
    print_summary(settings, name, keys, moment_ms, writer.size_bytes, time.monotonic() - started)

"""`rafter-cli export`: a consistent RDB file of the whole cluster, made from backup images."""

from __future__ import annotations

import sys
import time
from typing import TYPE_CHECKING

import click

from rafter_kv.cli.moments import moment_text
from rafter_kv.cli.opened_files import Location, fail, opened_output
from rafter_kv.cli.settings import Settings, common_options
from rafter_kv.command_line.printing import complain

if TYPE_CHECKING:
    from rafter_kv.client.client import Client
    from rafter_kv.rdb.file_writer import RdbWriter


@click.command()
@click.argument("name", metavar="FILE", type=Location(dir_okay=False, allow_dash=True))
@click.option(
    "--valkey",
    is_flag=True,
    help="Write the format of Valkey 9, which it needs if hash fields expire.",
)
@common_options(top=False)
@click.pass_obj
def export(settings: Settings, name: str, valkey: bool) -> None:
    """Write all keys and functions to FILE, an RDB file for Redis or Valkey.

    The file shows the cluster at one point in time. It needs Redis 7.0, or 7.4 if hash fields
    expire. FILE may be `-` for standard output, or s3://BUCKET/KEY.
    """
    from rafter_kv.cli.blocks import BackupError
    from rafter_kv.rdb.file_writer import RdbWriter

    if name == "-" and sys.stdout.isatty():
        raise click.UsageError("an RDB file is not for a terminal: name a file, or use a pipe")
    started = time.monotonic()
    with settings.client() as client, opened_output(name) as file:
        writer = RdbWriter(file.write, for_valkey=valkey)
        try:
            keys, moment_ms = export_cluster(client, writer)
        except BackupError as error:
            fail(f"{error}; run the export again")
    seconds = time.monotonic() - started
    text = (
        f"{keys:,} keys of {moment_text(moment_ms)} in {writer.size_bytes:,} bytes, {seconds:.1f} s"
    )
    if name == "-":
        complain(text)
    else:
        record = {"keys": keys, "moment_ms": moment_ms, "bytes": writer.size_bytes}
        settings.output().fields({**record, "seconds": round(seconds, 3)}, plain=text)


def export_cluster(client: Client, writer: RdbWriter) -> tuple[int, int]:
    """Write a complete file; return the number of keys, and its Unix time in milliseconds.

    Raises RafterError, BackupError and OSError.
    """
    # Imported here: they are slow, and other commands do without.
    from rafter_kv.cli.backup_entries import image_content
    from rafter_kv.cli.backup_source import BackupSource

    keys = 0
    with BackupSource(client) as source:
        moment_ms = source.prepare()
        for position, group in enumerate(source.groups):
            for found in image_content(source.chunks(group), source.ahead_ms(group)):
                if isinstance(found, list):
                    for command in found:
                        # Every group has all libraries, and Redis refuses duplicates.
                        if command[0] == b"FUNCTION" and not position:
                            writer.add_library(command[-1])
                elif found.expires_ms is None or found.expires_ms > moment_ms:
                    writer.add(found)
                    keys += 1
    writer.finish()
    return keys, moment_ms

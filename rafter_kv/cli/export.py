"""`rafter-cli export`: a consistent RDB file of the whole cluster, made from backup images."""

from __future__ import annotations

import sys
import time

import click

from rafter_kv.backup.timestamps import moment_text
from rafter_kv.cli.opened_files import Location, fail, opened_output
from rafter_kv.cli.settings import Settings, common_options
from rafter_kv.command_line.printing import complain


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
    from rafter_kv.backup.blocks import BackupError
    from rafter_kv.backup.rdb_export import export_cluster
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

"""`rafter-cli export`: a consistent RDB file of the whole cluster, made from backup images."""

from __future__ import annotations

import sys
import time

import click

from rafter_kv.tools.cli.backup import print_summary
from rafter_kv.tools.cli.opened_files import Location, fail, opened_output
from rafter_kv.tools.cli.options import Settings, common_options


@click.command()
@click.argument("name", metavar="FILE", type=Location(dir_okay=False, allow_dash=True))
@click.option(
    "--valkey",
    is_flag=True,
    help="Use the Valkey 9 format, which Valkey needs for hash field TTLs.",
)
@common_options(top=False)
@click.pass_obj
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
    with settings.client() as client, opened_output(name) as file:
        writer = RdbWriter(file.write, for_valkey=valkey)
        try:
            keys, moment_ms = export_cluster(client, writer)
        except BackupError as error:
            fail(f"{error}; run the export again")
    print_summary(settings, name, keys, moment_ms, writer.size_bytes, time.monotonic() - started)

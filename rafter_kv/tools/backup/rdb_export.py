"""Converts the snapshots of a backup to an RDB file."""

from __future__ import annotations

from rafter_kv.client.client import Client
from rafter_kv.data.rdb.file_writer import RdbWriter
from rafter_kv.tools.backup.backup_entries import snapshot_content
from rafter_kv.tools.backup.backup_source import BackupSource


def export_cluster(client: Client, writer: RdbWriter) -> tuple[int, int]:
    """Write a complete file; return the number of keys, and its Unix time in milliseconds.

    Raises RafterError, BackupError and OSError.
    """
    keys = 0
    with BackupSource(client) as source:
        moment_ms = source.prepare()
        for position, group in enumerate(source.groups):
            for found in snapshot_content(source.chunks(group), source.ahead_ms(group)):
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

"""Converts the snapshots of a backup to an RDB file.

As a program, it is the child process for SYNC; see `rafter_kv.server.commands.full_sync`. Standard
input is an authenticated connection to the shard. Standard output gets bulk strings with the chunks
of the file, and then +OK or an error.
"""

from __future__ import annotations

import os
import socket
import sys
from contextlib import suppress
from typing import BinaryIO, Final

from rafter_kv.client.client import Client
from rafter_kv.client.connection import RafterError
from rafter_kv.data.rdb.file_writer import RdbWriter
from rafter_kv.tools.backup.backup_entries import snapshot_content
from rafter_kv.tools.backup.backup_source import BackupSource
from rafter_kv.tools.backup.blocks import BackupError

_CHUNK_BYTES: Final = 64 << 10
_TIMEOUT_SECONDS: Final = 30.0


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


def serve(shard: socket.socket, output: BinaryIO) -> None:
    """Export the cluster behind a connection. Raises OSError if `output` is closed."""

    def write(data: bytes) -> None:
        for start in range(0, len(data), _CHUNK_BYTES):
            chunk = data[start : start + _CHUNK_BYTES]
            output.write(b"$%d\r\n%b\r\n" % (len(chunk), chunk))

    try:
        with Client.over(shard, _TIMEOUT_SECONDS) as client:
            client.call(b"HELLO", 3)
            export_cluster(client, RdbWriter(write))
    except (RafterError, BackupError, OSError) as error:
        output.write(b"-ERR the export failed: %b\r\n" % b" ".join(str(error).encode().split()))
    else:
        output.write(b"+OK\r\n")
    output.flush()


if __name__ == "__main__":
    with suppress(OSError):  # a service may be denied this
        os.nice(5)
    with suppress(OSError), open(sys.stdout.fileno(), "wb", closefd=False) as _output:
        serve(socket.socket(fileno=0), _output)

"""The child process that converts snapshots for SYNC; see `rafter_kv.server.commands.full_sync`.

Standard input is an authenticated connection to the shard. Standard output gets bulk strings with
the chunks of the file, and then +OK or an error.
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
from rafter_kv.tools.backup.blocks import BackupError
from rafter_kv.tools.backup.rdb_export import export_cluster

_CHUNK_BYTES: Final = 64 << 10
_TIMEOUT_SECONDS: Final = 30.0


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

"""A node of one shard whose event loop is watched from within, as `bench.pauses` does it.

`python -m bench.probed_node` takes the arguments of `rafterd`. The shard listens at a socket in the
working directory, and watches its loop while a client has that open for writing.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import socket
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

from bench.pauses import Pauses, Probe
from rafterd.main import main
from rafterd.shard.main import ShardMain

SOCKET = "probe-{node}"
SECONDS = 60.0


@contextlib.contextmanager
def probing(directory: Path, node: int) -> Iterator[list[Pauses]]:
    """Watch a node that runs in a directory; the list has what was seen at the end."""
    seen: list[Pauses] = []
    with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as lines:
        connection.settimeout(SECONDS)
        connection.connect(str(directory / SOCKET.format(node=node)))
        lines.readline()
        yield seen
        connection.shutdown(socket.SHUT_WR)
        seen.append(Pauses(*json.load(lines)))


async def _watch(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    probe = Probe()
    probe.start()
    writer.write(b"\n")
    await reader.read()
    writer.write(json.dumps(probe.stop()).encode())
    writer.close()


class _ProbedShard(ShardMain):
    async def run(self) -> int:
        path = SOCKET.format(node=self._boot.config.node.id)
        async with await asyncio.start_unix_server(_watch, path):
            return await super().run()


if __name__ == "__main__":
    with mock.patch("rafterd.shard.main.ShardMain", _ProbedShard):
        main()

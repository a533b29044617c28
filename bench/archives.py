"""The speed of archiving a log, and of replaying it.

    python -m bench archives

A client writes SETs in one pipeline, of values that can be halved by compression. Then one log
chunk is archived and replayed. MiB are those of the log's entries. Writing is timed by the CPU time
of the shard, so no group is faster; the rest by that of this process.
"""

from __future__ import annotations

import argparse
import os
import socket
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from bench.clocks import cpu_time
from bench.figures import Figure, show
from bench.pages import grid, machine
from rafter_kv.client.client import Client
from rafter_kv.client.connection import Endpoint
from rafter_kv.tools.archive.archive_check import open_restore_point
from rafter_kv.tools.archive.archive_file import ArchiveReader, ChunkHeader
from rafter_kv.tools.archive.archive_folder import ArchiveFolder
from rafter_kv.tools.archive.archive_source import ArchiveSource
from rafter_kv.tools.archive.archiver import Archiver
from rafter_kv.tools.backup.blocks import unpacked
from rafter_kv.tools.backup.file_store import file_store
from tests.cluster.kit import HOST, Node, running_cluster

LOADS = ((64, 400_000), (1024, 60_000), (16_384, 10_000), (262_144, 800))
"""Bytes of the values, and how many are written."""
KEYS = 50_000
MIB = 1 << 20


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m bench archives", description=__doc__)
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--scale", type=float, default=1.0, help="length of the runs")
    arguments = parser.parse_args()
    found = [
        figure
        for value_bytes, count in LOADS
        for figure in figures(value_bytes, round(count * arguments.scale))
    ]
    if arguments.json:
        show(found, as_json=True)
    else:
        note = (
            f"MiB of log per CPU second; one run with `--scale {arguments.scale:g}`. {machine()}."
        )
        print(grid("values", found, note))


def figures(value_bytes: int, count: int) -> Iterator[Figure]:
    """Write SETs, archive them, and apply them again."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        path = directory / "archive"
        path.mkdir()
        folder = ArchiveFolder(file_store(str(path)))
        # The log is to be there until it is archived.
        large = {"snapshot": "log_bytes = 1000000000"}
        with (
            running_cluster(directory, 1, groups=1, extra=large) as cluster,
            Client([Endpoint(HOST, cluster[1].client_port)]) as client,
        ):
            archiver = Archiver(
                ArchiveSource(client), folder, copy_milliseconds=1 << 40, tell=print
            )
            archiver.step()
            writing_seconds = _write(cluster[1], value_bytes, count)
            started = time.process_time()
            archiver.step(is_last=True)  # or it might leave recent writes to a next step
            seconds = time.process_time() - started
        with folder.store.read(folder.chunks[folder.newest_chunk_ms]) as file:
            sections = ArchiveReader(file, ChunkHeader).sections()
            size = sum(len(chunk) for each in sections for chunk in unpacked(each.parts)) / MIB
        assert size * MIB >= count * value_bytes, "the chunk lacks writes"
        row = f"{value_bytes:,} bytes"
        yield Figure(f"{row}: a group writes", size / writing_seconds, "MiB/s", "")
        yield Figure(f"{row}: the archiver stores", size / seconds, "MiB/s", "")
        started = time.process_time()
        with open_restore_point(folder, None) as moment:
            for image in moment.groups():
                for _ in image.chunks:
                    pass
        seconds = time.process_time() - started
        yield Figure(f"{row}: a restore replays", size / seconds, "MiB/s", "")


def _write(node: Node, value_bytes: int, count: int) -> float:
    """Send SETs as fast as the node takes them, and return the CPU time of its shards."""
    command = b"*3\r\n$3\r\nSET\r\n$9\r\nkey:%05d\r\n$%d\r\n%b\r\n"
    commands = b"".join(
        command % (number % KEYS, value_bytes, os.urandom(value_bytes // 2).hex().encode())
        for number in range(count)
    )
    shards = node.shard_pids()
    with (
        socket.create_connection((HOST, node.client_port), 60) as link,
        link.makefile("rb") as replies,
    ):
        started = cpu_time(shards)
        threading.Thread(target=link.sendall, args=[commands], daemon=True).start()
        assert replies.read(5 * count) == b"+OK\r\n" * count
        return cpu_time(shards) - started


if __name__ == "__main__":
    main()

"""The speed of archiving a log, and of replaying it.

    python -m bench archives

Clients write SETs in pipelines, of values that can be halved by compression. Then one log chunk is
archived and replayed. Time is the CPU time of this process, which does both; MiB are those of the
log's entries.
"""

from __future__ import annotations

import argparse
import os
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from bench.figures import Figure, show
from rafter_kv.backup.archive_check import open_restore_point
from rafter_kv.backup.archive_file import ArchiveReader, ChunkHeader
from rafter_kv.backup.archive_folder import ArchiveFolder
from rafter_kv.backup.archive_source import ArchiveSource
from rafter_kv.backup.archiver import Archiver
from rafter_kv.backup.blocks import unpacked
from rafter_kv.backup.file_store import file_store
from rafter_kv.client.client import Client
from rafter_kv.client.connection import Endpoint
from tests.cluster.kit import HOST, running_cluster

LOADS = ((64, 400_000), (1024, 60_000))
"""Bytes of the values, and how many are written."""
KEYS = 50_000
PIPELINE = 500
MIB = 1 << 20


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m bench archives")
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--scale", type=float, default=1.0, help="length of the runs")
    arguments = parser.parse_args()
    found = [
        figure
        for value_bytes, count in LOADS
        for figure in figures(value_bytes, round(count * arguments.scale))
    ]
    show(found, as_json=arguments.json)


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
            running_cluster(directory, 1, groups=2, extra=large) as cluster,
            Client([Endpoint(HOST, cluster[1].client_port)]) as client,
        ):
            archiver = Archiver(
                ArchiveSource(client), folder, copy_milliseconds=1 << 40, tell=print
            )
            archiver.step()
            for begin in range(0, count, PIPELINE):
                client.call_many(
                    [
                        [b"SET", b"key:%d" % (number % KEYS), os.urandom(value_bytes // 2).hex()]
                        for number in range(begin, begin + PIPELINE)
                    ]
                )
            started = time.process_time()
            archiver.step()
            seconds = time.process_time() - started
        with folder.store.read(folder.chunks[folder.newest_chunk_ms]) as file:
            sections = ArchiveReader(file, ChunkHeader).sections()
            size = sum(len(chunk) for each in sections for chunk in unpacked(each.parts)) / MIB
        yield Figure(f"archived, SETs of {value_bytes} bytes", size / seconds, "MiB/s", "")
        started = time.process_time()
        with open_restore_point(folder, None) as moment:
            for image in moment.groups():
                for _ in image.chunks:
                    pass
        seconds = time.process_time() - started
        yield Figure(f"applied, SETs of {value_bytes} bytes", size / seconds, "MiB/s", "")
        yield Figure(f"applied, SETs of {value_bytes} bytes", count / seconds, "commands/s", "")


if __name__ == "__main__":
    main()

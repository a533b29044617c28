"""Keeps the frozen data of a group at its leader, while a backup reads it.

Applying RAFTER.IMAGE calls `keep`, which freezes the keys while a thread writes them to a file. The
file is as large as a snapshot, and unnamed, so it disappears with the process. Clients read it in
chunks: see `part_requests.py`. It is dropped after IDLE_SECONDS without a read; until then other
backups are refused.
"""

import logging
import os
import tempfile
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, Final

from rafter_core.log_event import LogEvent
from rafter_kv.data.commands.images import RELEASE_OFFSET
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.state.snapshots import PreparedSnapshot
from rafter_transport.payload import PayloadError
from rafterd.multiraft.snapshot.service import SnapshotService
from rafterd.multiraft.snapshot.taker import paced
from rafterd.serving.backups.part_requests import Answer

logger: Final = logging.getLogger(f"rafter.{__name__}")

IDLE_SECONDS: Final = 60.0
PART_BYTES: Final = 256 << 10
FREE_BYTES_MIN: Final = 256 << 20
"""Space that a backup leaves free, so that writes can continue."""


class _Image:
    """One image. Its file belongs to the threads."""

    def __init__(self, name: bytes, ahead_ms: int, now_seconds: float) -> None:
        self.name = name
        self.ahead_ms = ahead_ms
        self.read_seconds = now_seconds
        self.file: BinaryIO | None = None
        self.size_bytes = 0
        self.is_complete = False
        self.is_dropped = False
        self.failure = ""
        self.writing: Future[None]


class BackupImages:
    """The images that one shard keeps. On its loop."""

    def __init__(
        self,
        directory: Path,
        snapshots: SnapshotService,
        now_seconds: Callable[[], float],
        call_soon: Callable[..., object],
    ) -> None:
        """`call_soon` runs a function on the loop, and is called by other threads."""
        self._directory = directory
        self._snapshots = snapshots
        self._now_seconds = now_seconds
        self._call_soon = call_soon
        self._images: dict[int, _Image] = {}
        self._writer = ThreadPoolExecutor(1, thread_name_prefix="backup")
        self._reader = ThreadPoolExecutor(1, thread_name_prefix="backup-read")

    def keep(self, group: int, name: bytes, machine: KeyValueMachine, ahead_ms: int) -> None:
        """Keep a point-in-time snapshot of a group, unless one exists."""
        if group in self._images:
            return  # `read` tells the client
        image = self._images[group] = _Image(name, ahead_ms, self._now_seconds())
        self._snapshots.lend(group)
        prepared = machine.prepare_image()
        image.writing = self._writer.submit(self._write, image, machine, prepared)
        image.writing.add_done_callback(
            lambda _: self._call_soon(partial(self._written, group, image))
        )

    def answer(self, group: int, query: list[Any], answer: Answer) -> None:
        """Answer [name, offset] as `read` does. Raises PayloadError."""
        match query:
            case [bytes(name), int(offset)]:
                self.read(group, name, offset, answer)
            case _:
                raise PayloadError("a backup request is malformed")

    def read(self, group: int, name: bytes, offset: int, answer: Answer) -> None:
        """Answer a part of an image from `offset` on, which may be empty, or an error.

        A part is the bytes, the size of the image so far, whether it is complete, and by how many
        milliseconds the group's time is ahead of the wall-clock time.
        """
        image = self._images.get(group)
        if image is None:
            answer("-NOIMAGE This node has no image of the group for the backup")
        elif image.name != name:
            seconds = self._now_seconds() - image.read_seconds
            answer(
                f"-BUSY Another backup of this cluster is in progress; it read {seconds:.0f} s "
                f"ago, and expires {IDLE_SECONDS:.0f} s after its last read"
            )
        elif offset == RELEASE_OFFSET:
            self._drop(group)
            answer([b"", 0, 1, 0])
        elif image.failure:
            answer(f"-ERR the image of group {group} could not be made: {image.failure}")
        else:
            image.read_seconds = self._now_seconds()
            # Read this before the size, which is final once it is complete.
            state = int(image.is_complete), image.ahead_ms
            size_bytes = image.size_bytes
            if not 0 <= offset < size_bytes:
                answer([b"", size_bytes, *state])
                return
            reading = self._reader.submit(
                _read, image, min(PART_BYTES, size_bytes - offset), offset
            )
            reading.add_done_callback(
                lambda done: self._call_soon(partial(_answer, done, size_bytes, state, answer))
            )

    def poll(self) -> None:
        """Drop snapshots that are no longer being read. Called once a second."""
        before_seconds = self._now_seconds() - IDLE_SECONDS
        for group, image in [*self._images.items()]:
            if image.read_seconds < before_seconds:
                logger.warning(LogEvent("image for a backup dropped", group=group, reason="unread"))
                self._drop(group)

    def close(self) -> None:
        """Drop everything, and wait for the threads, which end soon."""
        for group in [*self._images]:
            self._drop(group)
        self._writer.shutdown()
        self._reader.shutdown()

    def _written(self, group: int, image: _Image) -> None:
        if self._images.get(group, image) is image:  # else the next one is being written
            self._snapshots.take_back(group)

    def _drop(self, group: int) -> None:
        image = self._images.pop(group)
        image.is_dropped = True
        # Queued after any pending writes and reads.
        image.writing.add_done_callback(lambda _: self._reader.submit(_close, image))
        del image.writing  # its callbacks refer to the image

    def _write(self, image: _Image, machine: KeyValueMachine, prepared: PreparedSnapshot) -> None:
        """Write an image. On a thread."""
        try:
            with closing(prepared), closing(machine.save_snapshot(prepared)) as chunks:
                if image.is_dropped:
                    return
                file = tempfile.TemporaryFile(dir=self._directory, buffering=0)  # noqa: SIM115
                image.file = file  # until it is dropped
                for chunk in paced(chunks):
                    if image.is_dropped:
                        return
                    _append(file, chunk)
                    image.size_bytes += len(chunk)
            image.is_complete = True
        except Exception as error:  # noqa: BLE001 - it costs a backup, and not the shard
            image.failure = str(error)
            if not image.is_dropped:
                logger.error(LogEvent("image for a backup failed", error=error))


def _append(file: BinaryIO, chunk: bytes) -> None:
    disk = os.fstatvfs(file.fileno())
    if disk.f_bavail * disk.f_frsize < FREE_BYTES_MIN + len(chunk):
        raise OSError(f"less than {FREE_BYTES_MIN >> 20} MiB are free on the disk of the node")
    rest = memoryview(chunk)
    while rest:
        rest = rest[file.write(rest) :]


def _read(image: _Image, count: int, offset: int) -> bytes:
    return b"" if image.file is None else os.pread(image.file.fileno(), count, offset)


def _close(image: _Image) -> None:
    if image.file is not None:
        image.file.close()
        image.file = None


def _answer(
    done: "Future[bytes]",
    size_bytes: int,
    state: tuple[int, int],
    answer: Answer,
) -> None:
    error = done.exception()
    if error is None:
        answer([done.result(), size_bytes, *state])
    else:
        answer(f"-ERR the image cannot be read: {error}")

"""Serves logs and snapshots to archivers in chunks: see `rafter_kv.server.commands.images`.

A snapshot that is being read stays open, so it remains readable after newer ones have replaced it.
`archive_log.py` keeps the log after it.
"""

from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

import msgpack

from rafter_core import Compacted, EntryKind
from rafter_storage.errors import SnapshotCorrupted, StorageError
from rafter_storage.file_system import FileSystem
from rafter_storage.snapshot_reader import SnapshotInfo, SnapshotReader
from rafter_storage.snapshot_store import SnapshotStore
from rafter_transport.payload import PayloadError
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import SYSTEM_GROUP
from rafterd.multiraft.snapshot.taker import IMAGE_NAME
from rafterd.serving.backups.part_requests import Answer

PART_BYTES: Final = 256 << 10
"""The bytes of entries per answer; a single entry may be larger."""
BULK_BYTES: Final = 4 << 20
"""The same on the way to a barrier. A busy shard answers once per round, and a round logs much."""
PART_ENTRIES: Final = 1024
"""Each entry may take a read from the disk."""
IDLE_SECONDS: Final = 60.0
OPEN_MAX: Final = 2
"""The snapshots of one group that stay open."""


@dataclass
class _OpenSnapshot:
    """Its reader belongs to the thread."""

    reader: SnapshotReader
    read_seconds: float


@dataclass(eq=False, repr=False, kw_only=True)
class ArchiveParts:
    """Answers for the groups of one shard. On its loop.

    `take_snapshot` schedules a snapshot of a group. `ahead_ms` tells how far the time of a group is
    ahead of the wall-clock time. `call_soon` runs a function on the loop, and is called by another
    thread. `has_space` tells whether the disk can afford replaced snapshots.
    """

    replicas: Mapping[int, Replica]
    store: SnapshotStore
    take_snapshot: Callable[[int], None]
    ahead_ms: Callable[[int], int]
    call_soon: Callable[..., object]
    files: FileSystem
    now_seconds: Callable[[], float]
    has_space: Callable[[], bool]
    frame_bytes_max: int

    def __post_init__(self) -> None:
        self._bulk_bytes = max(PART_BYTES, min(BULK_BYTES, self.frame_bytes_max // 4))
        self._open: dict[int, list[_OpenSnapshot]] = {}
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="archive-read")

    def answer_log(self, group: int, query: list[Any], answer: Answer) -> None:
        """Answer [index, term, last] with committed entries. Raises PayloadError."""
        match query:
            case [int(index), int(term), int(last)]:
                replica = self._replica(group)
                if replica is None or replica.is_condemned:
                    answer(f"-TRYAGAIN this node has no replica of group {group}")
                else:
                    self._read_log(replica, index, term, last, answer)
            case _:
                raise PayloadError("a log request is malformed")

    def answer_snapshot(self, group: int, query: list[Any], answer: Answer) -> None:
        """Answer [least, chunk] with a part of a snapshot. Raises PayloadError."""
        match query:
            case [int(least), int(chunk)]:
                if self._replica(group) is None:
                    answer(f"-TRYAGAIN this node has no replica of group {group}")
                    return
                snapshots = [each.reader.info for each in self._open.get(group, ())]
                snapshots += self.store.snapshots(group)
                recent = (each for each in snapshots if each.index >= least)
                info = min(recent, key=lambda each: each.index, default=None)
                if info is None:
                    self.take_snapshot(group)
                    answer(f"-NOSNAPSHOT The snapshot of group {group} is being taken")
                else:
                    self._read_snapshot(info, chunk, answer)
            case _:
                raise PayloadError("a snapshot request is malformed")

    def _replica(self, group: int) -> Replica | None:
        """Return the replica of a data group. The cluster's map is in no archive."""
        return None if group == SYSTEM_GROUP else self.replicas.get(group)

    def poll(self) -> None:
        """Close the snapshots that are no longer read, or all on a full disk. Once a second."""
        if self._open:
            before_seconds = self.now_seconds() - (IDLE_SECONDS if self.has_space() else -1)
            self._close(lambda each: each.read_seconds < before_seconds)

    def close(self) -> None:
        """Wait for the thread, which ends soon."""
        self._close(lambda _: True)
        self._thread.shutdown()

    def _read_log(self, replica: Replica, index: int, term: int, last: int, answer: Answer) -> None:
        bytes_max = self._bulk_bytes if last <= replica.node.applied else PART_BYTES
        last = min(last, index + PART_ENTRIES)
        try:
            entries = replica.node.committed_after(index, term, last, bytes_max)
        except Compacted as error:
            answer(f"-NOLOG {error}")
            return
        except StorageError as error:
            answer(f"-ERR the log of group {replica.group} cannot be read: {error}")
            return
        packer = msgpack.Packer(autoreset=False)
        for entry in entries:
            packer.pack(entry.term)
            packer.pack(entry.payload if entry.kind is EntryKind.NORMAL else b"")
        if entries:
            index, term = entries[-1].index, entries[-1].term
        answer([packer.bytes(), index, term, self.ahead_ms(replica.group)])

    def _read_snapshot(self, info: SnapshotInfo, chunk: int, answer: Answer) -> None:
        """Answer a chunk. Asking for one that does not exist keeps an open snapshot open."""
        for each in self._open.get(info.group, ()):
            if each.reader.info is info:
                each.read_seconds = self.now_seconds()
        file = info.manifest.file(IMAGE_NAME)
        if file is None or not 0 <= chunk < file.chunk_count:
            answer(f"-ERR the snapshot has no chunk {chunk}")
            return
        guard = self.store.read(info)  # the first read opens the file by its name
        place = info.index, info.term, file.chunk_count
        reading = self._thread.submit(_read_chunk, self._reader_of(info), chunk, guard)
        reading.add_done_callback(
            lambda done: self.call_soon(partial(self._answer_chunk, done, info, place, answer))
        )

    def _reader_of(self, info: SnapshotInfo) -> SnapshotReader:
        """Return the open reader of a snapshot. A new one displaces the least recently read."""
        kept = self._open.setdefault(info.group, [])
        for each in kept:
            if each.reader.info is info:
                return each.reader
        if len(kept) == OPEN_MAX:
            kept.sort(key=lambda each: each.read_seconds)
            self._thread.submit(kept.pop(0).reader.close)
        kept.append(_OpenSnapshot(SnapshotReader(self.files, info), self.now_seconds()))
        return kept[-1].reader

    def _close(self, is_unused: Callable[[_OpenSnapshot], bool]) -> None:
        for group, kept in [*self._open.items()]:
            for each in [*filter(is_unused, kept)]:
                kept.remove(each)
                self._thread.submit(each.reader.close)  # which may free a large file
            if not kept:
                del self._open[group]

    def _answer_chunk(
        self,
        done: "Future[bytes]",
        info: SnapshotInfo,
        place: tuple[int, int, int],
        answer: Answer,
    ) -> None:
        error = done.exception()
        if error is None:
            answer([done.result(), *place])
            return
        self._close(lambda each: each.reader.info is info)
        if isinstance(error, SnapshotCorrupted):
            self.store.mark_damaged(info, error.damage)  # so another one is taken
        answer(f"-ERR the snapshot of group {info.group} cannot be read: {error}")


def _read_chunk(reader: SnapshotReader, chunk: int, guard: SnapshotReader) -> bytes:
    with guard:
        return reader.chunk(IMAGE_NAME, chunk)

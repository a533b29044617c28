"""Serves logs and snapshots to archivers in chunks: see `rafter_kv.server_commands.images`.

No state is kept between chunks. A reader whose snapshot is replaced meanwhile starts again with the
next. The log after a snapshot is kept as long as the snapshot.
"""

from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Any, Final

import msgpack

from rafter_core import Compacted, EntryKind
from rafter_storage.errors import SnapshotCorrupted, StorageError
from rafter_storage.snapshot_reader import SnapshotInfo, SnapshotReader
from rafter_storage.snapshot_store import SnapshotStore
from rafter_transport.payload import PayloadError
from rafterd.library.engine.replica import Replica
from rafterd.library.placement import SYSTEM_GROUP
from rafterd.library.snapshot.taker import IMAGE_NAME
from rafterd.serving.part_requests import Answer

PART_BYTES: Final = 256 << 10
"""The bytes of entries per answer; a single entry may be larger."""


class ArchiveParts:
    """Answers for the groups of one shard. On its loop."""

    def __init__(
        self,
        *,
        replicas: Mapping[int, Replica],
        store: SnapshotStore,
        take_snapshot: Callable[[int], None],
        ahead_ms: Callable[[int], int],
        call_soon: Callable[..., object],
    ) -> None:
        """`take_snapshot` schedules a snapshot of a group.

        `ahead_ms` tells how far the time of a group is ahead of the wall-clock time.
        `call_soon` runs a function on the loop, and is called by another thread.
        """
        self._replicas = replicas
        self._store = store
        self._take_snapshot = take_snapshot
        self._ahead_ms = ahead_ms
        self._call_soon = call_soon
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
                snapshots = self._store.snapshots(group)
                info = next((each for each in snapshots if each.index >= least), None)
                if info is None:
                    self._take_snapshot(group)
                    answer(f"-NOSNAPSHOT The snapshot of group {group} is being taken")
                else:
                    self._read_snapshot(info, chunk, answer)
            case _:
                raise PayloadError("a snapshot request is malformed")

    def _replica(self, group: int) -> Replica | None:
        """Return the replica of a data group. The cluster's map is in no archive."""
        return None if group == SYSTEM_GROUP else self._replicas.get(group)

    def close(self) -> None:
        """Wait for the thread, which ends soon."""
        self._thread.shutdown()

    def _read_log(self, replica: Replica, index: int, term: int, last: int, answer: Answer) -> None:
        try:
            entries = replica.node.committed_after(index, term, last, PART_BYTES)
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
        answer([packer.bytes(), index, term, self._ahead_ms(replica.group)])

    def _read_snapshot(self, info: SnapshotInfo, chunk: int, answer: Answer) -> None:
        file = info.manifest.file(IMAGE_NAME)
        if file is None or not 0 <= chunk < file.chunk_count:
            answer(f"-ERR the snapshot has no chunk {chunk}")
            return
        reader = self._store.read(info)  # it stays until the reader is closed
        place = info.index, info.term, file.chunk_count
        reading = self._thread.submit(_read_chunk, reader, chunk)
        reading.add_done_callback(
            lambda done: self._call_soon(partial(self._answer_chunk, done, info, place, answer))
        )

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
        if isinstance(error, SnapshotCorrupted):
            self._store.mark_damaged(info, error.damage)  # so another one is taken
        answer(f"-ERR the snapshot of group {info.group} cannot be read: {error}")


def _read_chunk(reader: SnapshotReader, chunk: int) -> bytes:
    with reader:
        return reader.chunk(IMAGE_NAME, chunk)

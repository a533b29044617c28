"""Reads a replica's snapshots and log entries back at a limited rate, and verifies checksums."""

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_storage.errors import CorruptionError, Damage, SnapshotCorrupted, StorageError
from rafter_storage.file_system import FileSystem
from rafter_storage.snapshot_files import read_manifest
from rafter_storage.snapshot_reader import SnapshotInfo, SnapshotReader
from rafterd.counters import Counter
from rafterd.kv_service.kv_host import KvHost
from rafterd.multiraft.engine.replica import Replica

logger: Final = logging.getLogger(f"rafter.{__name__}")

BYTES_PER_SECOND: Final = 32 << 20
_SLICE_BYTES: Final = 256 << 10
_RECORD_BYTES_MIN: Final = 4096
"""The minimum size of a record for rate limiting."""


class StoredFiles:
    """Verifies the files of one shard. Use it on the shard's event loop."""

    def __init__(self, host: KvHost, files: FileSystem, counters: memoryview) -> None:
        self._host = host
        self._files = files
        self._counters = counters

    async def verify(self, replica: Replica, is_wanted: Callable[[], bool]) -> bool:
        """Return False if the log is damaged. Damaged snapshots are replaced from memory.

        Stops early unless `is_wanted`. Raises StorageError if a file cannot be opened or read.
        """
        store, group = self._host.snapshot_store, replica.group
        for info in store.snapshots(group):
            try:
                await self._read_snapshot(info, is_wanted)
            except StorageError as error:
                if not is_wanted() or info not in store.snapshots(group):
                    continue  # it was removed meanwhile
                if not isinstance(error, SnapshotCorrupted):
                    raise
                self._report(group, error.damage)
                store.mark_damaged(info, error.damage)
                self._host.snapshots.request(group)
        try:
            await self._read_log(replica, is_wanted)
        except CorruptionError as error:
            self._report(group, error.damage)
            return False
        return True

    async def _read_snapshot(self, info: SnapshotInfo, is_wanted: Callable[[], bool]) -> None:
        loop = asyncio.get_running_loop()
        manifest = partial(read_manifest, self._files, info.path, info.group, info.index)
        await loop.run_in_executor(None, manifest)
        for file in info.manifest.files:
            for number in range(file.chunk_count):
                if not is_wanted():
                    return
                read = partial(self._read_chunk, info, file.name, number)
                await asyncio.sleep(await loop.run_in_executor(None, read) / BYTES_PER_SECOND)

    def _read_chunk(self, info: SnapshotInfo, name: str, number: int) -> int:
        # Not a reader of the store, which would keep the log from being compacted.
        with SnapshotReader(self._files, info) as reader:
            return len(reader.chunk(name, number))

    async def _read_log(self, replica: Replica, is_wanted: Callable[[], bool]) -> None:
        if not is_wanted():
            return
        log = self._host.store.group_log(replica.group, replica.node.membership)
        index, last, read_bytes = 0, log.last_index(), 0
        while is_wanted():
            index = max(index, log.first_index())
            if index > min(last, log.last_index()):
                return
            try:
                index, size_bytes = log.verify_record(index)
            except CorruptionError:  # one bad read does not cost a replica
                index, size_bytes = log.verify_record(index)
            read_bytes += max(size_bytes, _RECORD_BYTES_MIN)
            if read_bytes >= _SLICE_BYTES:
                await asyncio.sleep(read_bytes / BYTES_PER_SECOND)
                read_bytes = 0

    def _report(self, group: int, damage: Damage) -> None:
        self._counters[Counter.CHECKSUM_FAILURES_TOTAL] += 1
        logger.error(LogEvent("checksum verification failed", group=group, error=damage))

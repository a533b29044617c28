"""The services of a shard for backups, archives and SAVE."""

import asyncio
from pathlib import Path
from typing import Final

from rafter_storage.file_system import FileSystem
from rafterd.boot import ShardBoot
from rafterd.counters import Counter
from rafterd.integrity.checker import Checker
from rafterd.kv_service.kv_host import KvHost
from rafterd.serving.backups.archive_log import ArchiveLog
from rafterd.serving.backups.archive_parts import ArchiveParts
from rafterd.serving.backups.backup_images import FREE_BYTES_MIN, BackupImages
from rafterd.serving.backups.part_requests import PartRequests
from rafterd.serving.backups.saves import Saves

_FREE_BYTES_PER_BYTE: Final = 4
"""What must stay free for each byte of unarchived log. The WAL may take twice its live size."""


class ShardBackups:
    """Serves snapshot data and logs in chunks. Integrity checks use the same `requests`."""

    def __init__(
        self,
        boot: ShardBoot,
        host: KvHost,
        checker: Checker,
        files: FileSystem,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self._host = host
        self._files = files
        self._node = boot.config.node
        node, call_soon = boot.config.node, loop.call_soon_threadsafe
        self.images = BackupImages(Path(node.data_dir), host.snapshots, loop.time, call_soon)
        self.archive = ArchiveParts(
            replicas=host.engine.replicas,
            store=host.snapshot_store,
            take_snapshot=host.snapshots.request,
            ahead_ms=self._ahead_ms,
            call_soon=call_soon,
            files=files,
            now_seconds=loop.time,
            has_space=lambda: self._free_bytes() >= FREE_BYTES_MIN,
            frame_bytes_max=boot.config.peer.frame_bytes_max,
        )
        self.log = ArchiveLog(
            engine=host.engine,
            log=host.store,
            compactable=host.snapshots.compactable_index,
            bytes_max=self._log_bytes_max,
        )
        host.snapshots.delay_compaction(self.log.delays)
        self.requests = PartRequests(
            place=(node.id, boot.shard),
            readers={
                "check": checker.answer,
                "image": self.images.answer,
                "log": self.archive.answer_log,
                "snapshot": self.archive.answer_snapshot,
            },
            links=host.exchanger,
            shard_counts=host.registry,
            call_later=loop.call_later,
            schedule=host.engine.schedule,
        )
        self._counters = counters = boot.shared.counter_words(boot.shard)
        self.saves = Saves(self._indexes, host.snapshots.request, counters, loop.call_later)

    def housekeep(self) -> None:
        self.images.poll()
        self.archive.poll()
        self.log.poll()
        self._counters[Counter.ARCHIVE_LOG_BYTES] = self.log.size_bytes
        self.saves.publish()

    def close(self) -> None:
        self.images.close()
        self.archive.close()

    def _log_bytes_max(self) -> int:
        share = self._free_bytes() // (_FREE_BYTES_PER_BYTE * self._node.shards)
        return min(self._node.archive_log_bytes, share)

    def _free_bytes(self) -> int:
        try:
            free_bytes = self._files.free_bytes(Path(self._node.data_dir))
        except OSError:
            return 0
        return 0 if self._host.engine.is_disk_full else free_bytes

    def _indexes(self) -> dict[int, tuple[int, int]]:
        return {
            group: (replica.applied.index, replica.snapshot_index)
            for group, replica in self._host.engine.replicas.items()
            if not replica.is_condemned
        }

    def _ahead_ms(self, group: int) -> int:
        service = self._host.services.get(group)
        return 0 if service is None else service.time.ahead_ms

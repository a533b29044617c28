"""The services of a shard for backups, archives and SAVE."""

import asyncio
from pathlib import Path

from rafterd.boot import ShardBoot
from rafterd.integrity.checker import Checker
from rafterd.kv_service.kv_host import KvHost
from rafterd.serving.archive_parts import ArchiveParts
from rafterd.serving.backup_images import BackupImages
from rafterd.serving.part_requests import PartRequests
from rafterd.serving.saves import Saves


class ShardBackups:
    """Serves snapshot data and logs in chunks. Integrity checks use the same `requests`."""

    def __init__(
        self, boot: ShardBoot, host: KvHost, checker: Checker, loop: asyncio.AbstractEventLoop
    ) -> None:
        self._host = host
        node, call_soon = boot.config.node, loop.call_soon_threadsafe
        self.images = BackupImages(Path(node.data_dir), host.snapshots, loop.time, call_soon)
        self.archive = ArchiveParts(
            replicas=host.engine.replicas,
            store=host.snapshot_store,
            take_snapshot=host.snapshots.request,
            ahead_ms=self._ahead_ms,
            call_soon=call_soon,
        )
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
        counters = boot.shared.counter_words(boot.shard)
        self.saves = Saves(self._indexes, host.snapshots.request, counters, loop.call_later)

    def housekeep(self) -> None:
        self.images.poll()
        self.saves.publish()

    def close(self) -> None:
        self.images.close()
        self.archive.close()

    def _indexes(self) -> dict[int, tuple[int, int]]:
        return {
            group: (replica.applied.index, replica.snapshot_index)
            for group, replica in self._host.engine.replicas.items()
            if not replica.is_condemned
        }

    def _ahead_ms(self, group: int) -> int:
        service = self._host.services.get(group)
        return 0 if service is None else service.time.ahead_ms

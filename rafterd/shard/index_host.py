"""Gives the search indexes of a replica the shard's memory limit, clock and log."""

import logging
import time
from dataclasses import dataclass

from rafter_core.log_event import LogEvent
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.search.resources import IndexEnvironment
from rafter_kv.results import printable
from rafterd.kv_service.leader.kv_group import KvService
from rafterd.multiraft.engine.engine import Engine
from rafterd.shard.memory.limit import ShardMemory

logger = logging.getLogger(f"rafter.{__name__}")


@dataclass(eq=False, repr=False)
class IndexHost(IndexEnvironment):
    """It looks its replica up, since a reference would keep a closed one from being freed."""

    group: int
    engine: Engine
    memory: ShardMemory

    def free_bytes(self) -> int:
        replica = self.engine.replicas.get(self.group)
        if replica is not None and isinstance(replica.machine, KeyValueMachine):
            self.memory.count(self.group, replica.machine.used_bytes)
        return self.memory.index_room_bytes()

    def makes_space(self) -> bool:
        return self.memory.evictor.is_on

    def now_seconds(self) -> float:
        return self.engine.slices.now_seconds()

    def unix_seconds(self) -> float:
        return time.time()

    def longest_wait_ms(self) -> int:
        replica = self.engine.replicas.get(self.group)
        service = None if replica is None else replica.listener
        return service.longest_wait_ms() if isinstance(service, KvService) else 0

    def report(self, name: bytes, reason: str, error: Exception | None, /) -> None:
        event = LogEvent("index failed", group=self.group, index=printable(name), reason=reason)
        logger.log(logging.ERROR if error else logging.WARNING, event, exc_info=error)

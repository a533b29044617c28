"""Bounds the memory that a node's groups use for their recent log entries."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Final

from rafter_storage.segment_manager import SegmentManager
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.heap import HeapTrimmer, malloc_trim

IDLE_SECONDS: Final = 2.0
"""A group whose log has not grown for this long, or up to twice as long, keeps no entries."""


class LogCache:
    """Evicts entries beyond `bytes_max` and those of idle groups, and gives their memory back."""

    def __init__(
        self,
        store: SegmentManager,
        replicas: Mapping[int, Replica],
        bytes_max: int,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self._store = store
        self._replicas = replicas
        self._bytes_max = bytes_max
        self._loop = loop
        self._last_indexes: dict[int, int] = {}
        self._next_look_seconds = 0.0
        self._evicted_bytes = 0  # since the last trim, beyond `bytes_max`
        self._freed_bytes = 0
        self._trimmer = HeapTrimmer(lambda: self._freed_bytes, self._trim, loop.time)

    def housekeep(self) -> None:
        """Do what is due. Call it about once a second."""
        before_bytes = self._store.statistics().tail_bytes
        evicted_bytes = before_bytes - self._store.shrink_tails(self._bytes_max)
        self._evicted_bytes = max(self._evicted_bytes, evicted_bytes)
        if not evicted_bytes:  # until then, new entries would take the same memory again
            self._freed_bytes += self._evicted_bytes
            self._evicted_bytes = 0
        if self._loop.time() >= self._next_look_seconds:
            self._next_look_seconds = self._loop.time() + IDLE_SECONDS
            self._evict_idle()
        self._trimmer.poll(self._loop.call_soon)

    def _evict_idle(self) -> None:
        before, self._last_indexes = self._last_indexes, {}
        for group, replica in self._replicas.items():
            self._last_indexes[group] = last_index = replica.node.last_index
            if before.get(group) == last_index == replica.node.applied:
                self._freed_bytes += self._store.drop_tail(group)

    def _trim(self) -> None:
        malloc_trim()
        self._freed_bytes = 0

"""Publishes the memory, CPU time, event loop lag and link counters of a shard process."""

import os
import resource
import time
from collections.abc import Callable

from rafter_transport.exchanger import Exchanger
from rafterd.config.maxmemory import safe_bytes, safe_shard_bytes
from rafterd.counters import Counter, PeerCounter
from rafterd.multiraft.heap import HeapTrimmer
from rafterd.multiraft.shared import SharedState
from rafterd.resident_memory import PageSharing

PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


class ProcessMetrics:
    """Writes the figures of this process to `counters`, the words of its shard.

    Create it when the process starts: the growth of memory is measured from then on.
    """

    def __init__(self, counters: memoryview, shards: int = 1) -> None:
        self._counters = counters
        self._lag_max_seconds = 0.0
        # Open until the process ends: a process that has run out of descriptors must still report.
        self._memory_file = os.open("/proc/self/statm", os.O_RDONLY | os.O_CLOEXEC)
        _, self._own_at_start_bytes = self._memory_bytes()
        counters[Counter.MEMORY_SAFE_BYTES] = safe_bytes(shards)
        counters[Counter.MEMORY_SHARD_SAFE_BYTES] = safe_shard_bytes(self.mapped_bytes())
        self._heap = HeapTrimmer(self._excess_bytes)
        self._pages = PageSharing()
        self._pages.poll(time.monotonic())  # before the data is loaded

    def mapped_bytes(self) -> int:
        """Return the size of the address space."""
        return int(os.pread(self._memory_file, 256, 0).split()[0]) * PAGE_BYTES

    def trim_heap(self, call_soon: Callable[[Callable[[], None]], object]) -> None:
        """Return freed memory to the system if that is due, and do `publish_memory`."""
        self._heap.poll(call_soon)

    def _excess_bytes(self) -> int:
        self.publish_memory()
        counters = self._counters
        # The size of the data is an estimate, which may be too high.
        return counters[Counter.MEMORY_GROWTH_BYTES] - counters[Counter.MEMORY_DATA_BYTES] * 3 // 4

    def record_lag(self, lag_seconds: float) -> None:
        """Record how late the event loop has run a tick."""
        self._lag_max_seconds = max(self._lag_max_seconds, lag_seconds)

    def publish_memory(self) -> None:
        """Write the resident memory, and the growth of the process's own since the start."""
        resident_bytes, own_bytes = self._memory_bytes()
        growth_bytes = max(0, own_bytes - self._own_at_start_bytes)
        self._pages.poll(time.monotonic(), resident_bytes)
        self._counters[Counter.MEMORY_BYTES] = resident_bytes
        self._counters[Counter.MEMORY_SHARED_BYTES] = self._pages.others_bytes
        self._counters[Counter.MEMORY_GROWTH_BYTES] = growth_bytes

    def publish_time(self) -> None:
        """Write the CPU time, and the greatest lag since the last call."""
        counters = self._counters
        counters[Counter.CPU_MICROSECONDS_TOTAL] = int(time.process_time() * 1_000_000)
        system_seconds = resource.getrusage(resource.RUSAGE_SELF).ru_stime
        counters[Counter.CPU_SYSTEM_MICROSECONDS_TOTAL] = int(system_seconds * 1_000_000)
        counters[Counter.LOOP_LAG_MICROSECONDS_MAX] = int(self._lag_max_seconds * 1_000_000)
        self._lag_max_seconds = 0.0

    def _memory_bytes(self) -> tuple[int, int]:
        """Return the resident memory, and the part of it that is neither a file nor shared.

        A forked process gradually maps megabytes of library code, which the kernel can reclaim at
        any time.
        """
        resident, shared = map(int, os.pread(self._memory_file, 256, 0).split()[1:3])
        return resident * PAGE_BYTES, (resident - shared) * PAGE_BYTES


def publish_peers(shared: SharedState, shard: int, exchanger: Exchanger) -> None:
    """Write the counters of the links to every node. Called about once a second."""
    for node, counters, state in exchanger.peers():
        words = shared.peer_words(shard, node)
        if words is None:
            continue  # shard 0 has not seen the node in the map yet
        words[PeerCounter.FRAMES_SENT_TOTAL] = counters.frames_sent_total
        words[PeerCounter.BYTES_SENT_TOTAL] = counters.bytes_sent_total
        words[PeerCounter.FRAMES_RECEIVED_TOTAL] = counters.frames_received_total
        words[PeerCounter.BYTES_RECEIVED_TOTAL] = counters.bytes_received_total
        words[PeerCounter.REFUSED_TOTAL] = counters.refused_total
        words[PeerCounter.LINKS_UP] = state.links_up
        words[PeerCounter.PENDING_BYTES] = state.pending_bytes
        words[PeerCounter.ROUND_TRIP_MICROSECONDS] = round((state.round_trip_seconds or 0) * 1e6)

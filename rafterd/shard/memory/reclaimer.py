"""Keeps the resident memory of a shard process close to the size of its data.

`Reclaimer` starts the passes of `defragmenter.py`, and runs `CycleCollector`, the last resort
against reference cycles among old objects.

Collecting all of them could take seconds. So they are collected whenever some have been added, and
the survivors are frozen once they make a collection slow. The pause then depends on the growth
since the last one, and not on the size of the data. A cycle through a frozen object is never freed.
"""

import asyncio
import gc
import time
from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Final

from rafter_kv.data.machine.machine import KeyValueMachine
from rafterd.counters import Counter
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.heap import malloc_trim
from rafterd.shard.memory.defragmenter import Defragmenter
from rafterd.shard.memory.free_pools import FreePools
from rafterd.shard.memory.process_metrics import ProcessMetrics

GROWTH_BYTES: Final = 8 << 20
_PROMOTIONS_MAX: Final = 16
"""So many younger collections also make one due: new objects may fill memory that was resident."""
SLOW_SECONDS: Final = 0.005


class CycleCollector:
    """Collects the oldest generation, which `GC_THRESHOLDS` keeps Python from doing."""

    def __init__(self, cpu_seconds: Callable[[], float] = time.thread_time) -> None:
        self._cpu_seconds = cpu_seconds
        self._least_bytes = 0

    def poll(self, resident_bytes: int) -> int:
        """Collect if that is due; return the number of old objects that were garbage."""
        self._least_bytes = min(self._least_bytes, resident_bytes)
        has_grown = resident_bytes - self._least_bytes >= GROWTH_BYTES
        if not gc.isenabled() or not (has_grown or gc.get_count()[2] >= _PROMOTIONS_MAX):
            return 0
        self._least_bytes = resident_bytes
        gc.collect(1)  # young garbage is no leak
        began_seconds = self._cpu_seconds()
        found = gc.collect()
        if self._cpu_seconds() - began_seconds >= SLOW_SECONDS:
            gc.freeze()
        return found


class Reclaimer:
    """Collects reference cycles and defragments, on the shard's event loop."""

    def __init__(
        self,
        counters: memoryview,
        metrics: ProcessMetrics,
        replicas: Mapping[int, Replica],
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self._counters = counters
        self._metrics = metrics
        self._replicas = replicas
        self._collector = CycleCollector()
        self._pools = FreePools(metrics.mapped_bytes)
        self._defragmenter = Defragmenter(
            measure=self._measure,
            is_frozen=self._is_frozen,
            make_pass=self._defragmenting,
            call_later=loop.call_later,
        )

    def poll(self) -> None:
        """Do what is due. Call it whenever the memory counters have been published."""
        found = self._collector.poll(self._counters[Counter.MEMORY_BYTES])
        self._counters[Counter.GARBAGE_OBJECTS_TOTAL] += found
        self._pools.poll()
        self._defragmenter.poll()

    def _measure(self) -> tuple[int, int]:
        counters = self._counters
        data_bytes = counters[Counter.MEMORY_DATA_BYTES]
        other_bytes = counters[Counter.WAL_TAIL_BYTES] + counters[Counter.CLIENT_BACKLOG_BYTES]
        return data_bytes, max(0, counters[Counter.MEMORY_GROWTH_BYTES] - data_bytes - other_bytes)

    def _is_frozen(self) -> bool:
        machines = [replica.machine for replica in self._replicas.values()]
        return any(isinstance(each, KeyValueMachine) and each.is_frozen for each in machines)

    def _defragmenting(self) -> Iterator[bool | None]:
        yield from moving_data(self._replicas)
        yield from self._pools.parking()
        malloc_trim()
        self._metrics.publish_memory()
        self._counters[Counter.DEFRAGMENTATIONS_TOTAL] += 1


def moving_data(replicas: Mapping[int, Replica]) -> Iterator[bool]:
    """Move the data of all groups. Yields whether it has to wait."""
    for group in [*replicas]:
        replica = replicas.get(group)
        if replica is not None and isinstance(replica.machine, KeyValueMachine):
            yield from replica.machine.defragmenting(partial(_loses_its_data, replica))


def _loses_its_data(replica: Replica) -> bool:
    return replica.is_condemned or replica.is_installing

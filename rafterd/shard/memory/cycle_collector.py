"""The last resort against reference cycles among a shard's old objects.

Collecting all of them could take seconds. So they are collected whenever some have been added, and
the survivors are frozen once they make a collection slow. The pause then depends on the growth
since the last one, and not on the size of the data. A cycle through a frozen object is never freed.
"""

import gc
import time
from collections.abc import Callable
from typing import Final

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

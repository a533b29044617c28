"""Tunes the interpreter and its allocator, so that the pauses of a shard stay short."""

import ctypes
import gc
import os
import resource
import sys
from typing import Final

from rafter_kv.data.state import giving_way
from rafterd.multiraft.snapshot.taker import rest_beside_loop

GC_THRESHOLDS: Final = (2500, 1, 2**31 - 1)
"""Keeps garbage collections short, and leaves the oldest generation to `CycleCollector`.

So objects that outlive a loop iteration, such as connections and transactions, must leave no
reference cycles. A middle-generation collection visits 7,500 objects, which takes 3 ms with cold
caches.
"""

SWITCH_SECONDS: Final = 0.0005
"""How long a thread that works on a snapshot may keep the event loop waiting.

The default of Python is ten times as long.
"""

# From glibc's malloc.h.
_M_MXFAST: Final = 1
_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3
_M_MMAP_MAX: Final = -4
_M_ARENA_MAX: Final = -8

MAPPED_BYTES_MIN: Final = 1 << 20


def prepare_process() -> None:
    """Tune thread switching, and leave trimming to `HeapTrimmer`. Call it before threads start.

    glibc would give all free memory at the end of its heap back in one step, which takes 10 to 20
    ms for 128 MiB, and likewise a large block that it has mapped by itself. With one arena all
    threads can use what any of them has freed. Small blocks are joined as they are freed, and not
    all at once later. The allocator is left alone if MALLOC_TRIM_THRESHOLD_ is set.

    Under an address space limit, large blocks are still mapped by themselves. In the heap they
    would keep their addresses after they are freed.
    """
    sys.setswitchinterval(SWITCH_SECONDS)
    giving_way.rest = rest_beside_loop
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None and "MALLOC_TRIM_THRESHOLD_" not in os.environ:
        mallopt(_M_TRIM_THRESHOLD, -1)
        if resource.getrlimit(resource.RLIMIT_AS)[0] == resource.RLIM_INFINITY:
            mallopt(_M_MMAP_MAX, 0)
        else:
            mallopt(_M_MMAP_THRESHOLD, MAPPED_BYTES_MIN)
        mallopt(_M_ARENA_MAX, 1)
        mallopt(_M_MXFAST, 0)


def set_objects_aside() -> None:
    """Freeze all existing objects out of garbage collection, and set its thresholds."""
    gc.collect()
    gc.freeze()
    gc.set_threshold(*GC_THRESHOLDS)

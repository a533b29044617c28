"""Measures how busy a shard's event loop is, and judges whether the shard is saturated.

CPU time alone cannot tell: under a quota, or beside other processes, a loop that never rests may
get a tenth of a core. Nor can the queues, since requests may wait in the sockets.
"""

import asyncio
import ctypes
import time
from collections import deque
from collections.abc import Callable
from operator import sub
from statistics import median_low
from typing import Any, Final, NamedTuple

import uvloop.loop

from rafterd.counters import Counter
from rafterd.multiraft.engine.flusher import INLINE_SECONDS_MAX

WINDOW_SAMPLES: Final = 5
"""The figures are medians of this many seconds, so a short burst does not count."""
BUSY_SHARE: Final = 0.9
QUEUE_SECONDS: Final = 0.05
_UV_METRICS_IDLE_TIME: Final = 1


def busy_clock(loop: asyncio.AbstractEventLoop) -> Callable[[], float]:
    """Return a clock that stands still while the loop waits for events. Read it on that loop.

    libuv keeps this time. If uvloop does not export its functions, the clock is the CPU time.
    """
    module: Any = uvloop.loop
    if not isinstance(loop, uvloop.Loop):
        return time.thread_time
    try:
        library = ctypes.PyDLL(module.__file__)
        configure, idle_nanoseconds = library.uv_loop_configure, library.uv_metrics_idle_time
        capsule = module.libuv_get_loop_t_ptr(loop)
    except (AttributeError, OSError):
        return time.thread_time
    signature = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.py_object, ctypes.c_char_p)
    pointer = ctypes.c_void_p(signature(("PyCapsule_GetPointer", ctypes.pythonapi))(capsule, None))
    if configure(pointer, _UV_METRICS_IDLE_TIME):
        return time.thread_time
    idle_nanoseconds.restype = ctypes.c_uint64
    return lambda: time.monotonic() - idle_nanoseconds(pointer) / 1e9


class Clocks(NamedTuple):
    """The time, `busy_clock`, and the CPU time of the loop's thread, in seconds."""

    elapsed: float
    busy: float
    cpu: float


class SaturationGauge:
    """Writes the figures to `counters`, the words of a shard."""

    def __init__(self, counters: memoryview) -> None:
        self._counters = counters
        self._last: tuple[float, ...] = ()
        self._samples = deque([(0.0, 0.0)] * WINDOW_SAMPLES, maxlen=WINDOW_SAMPLES)

    def measure(self, clocks: Clocks, queue_seconds: float) -> None:
        """Take a sample, with the router's `queue_seconds`. Call it once a second."""
        counters = self._counters
        wal = counters[Counter.WAL_SYNCS_TOTAL], counters[Counter.WAL_SYNC_MICROSECONDS_TOTAL] / 1e6
        last, self._last = self._last, (*clocks, *wal)
        if not last:
            return
        elapsed, busy, cpu, syncs, sync_seconds = map(sub, self._last, last)
        if sync_seconds <= syncs * INLINE_SECONDS_MAX:
            # Short syncs block the loop. One client can fill it with them, yet many share them.
            busy = max(cpu, busy - sync_seconds)
        self._samples.append((min(1.0, max(0.0, busy / elapsed)), queue_seconds))
        share, waited = map(median_low, zip(*self._samples, strict=True))
        counters[Counter.BUSY_PERCENT] = round(100 * share)
        counters[Counter.QUEUE_MS] = round(1000 * waited)
        counters[Counter.IS_SATURATED] = int(share >= BUSY_SHARE or waited >= QUEUE_SECONDS)

"""Returns freed memory to the system.

glibc keeps free memory inside its heap, where Python's small objects cannot use it. Returning it
blocks allocations for about 0.1 ms per MiB, so that is done early and often, within a time budget.
"""

import ctypes
import time
from collections.abc import Callable
from typing import Final

EXCESS_BYTES_MIN: Final = 4 << 20
BURST_BYTES: Final = 32 << 20
"""After this much is freed, more may follow, so the next trim runs early."""
INTERVAL_SECONDS: Final = 1.0
INTERVAL_SECONDS_MAX: Final = 30.0
_TIME_SHARE: Final = 100
"""Regular trims take at most 1/N of the time."""


def malloc_trim() -> None:
    """Release the free pages of the heap, if the C library can."""
    trim = getattr(_LIBC, "malloc_trim", None)
    if trim is not None:
        trim(ctypes.c_size_t(0))


_LIBC: Final = ctypes.CDLL(None)


class HeapTrimmer:
    """Decides when to trim. `excess_bytes` returns the resident memory beyond the known data."""

    def __init__(
        self,
        excess_bytes: Callable[[], int],
        trim: Callable[[], None] = malloc_trim,
        now_seconds: Callable[[], float] = time.monotonic,
    ) -> None:
        self._excess_bytes = excess_bytes
        self._trim = trim
        self._now_seconds = now_seconds
        self._left_bytes = 0
        self._trimmed_seconds = self._budget_seconds = self._interval_seconds = 0.0

    def poll(self) -> None:
        """Trim if that is due. Call it ten times a second."""
        before, began = self._excess_bytes(), self._now_seconds()
        self._left_bytes = min(self._left_bytes, before)
        added = before - self._left_bytes
        if added >= EXCESS_BYTES_MIN:
            self._interval_seconds = min(self._interval_seconds, INTERVAL_SECONDS)
        due_seconds = self._trimmed_seconds + max(self._interval_seconds, self._budget_seconds)
        if before < EXCESS_BYTES_MIN or (began < due_seconds and added < BURST_BYTES):
            return
        self._trim()
        self._left_bytes, self._trimmed_seconds = self._excess_bytes(), self._now_seconds()
        released = before - self._left_bytes
        self._budget_seconds = _TIME_SHARE * (self._trimmed_seconds - began)
        if max(added, released) >= BURST_BYTES:
            self._interval_seconds = self._budget_seconds = 0.0
        elif released >= EXCESS_BYTES_MIN:
            self._interval_seconds = INTERVAL_SECONDS
        else:
            longer_seconds = self._interval_seconds + INTERVAL_SECONDS / 2
            self._interval_seconds = min(longer_seconds, INTERVAL_SECONDS_MAX)

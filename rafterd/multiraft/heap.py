"""Gives freed memory back to the system.

`HeapTrimmer` returns the free part of glibc's heap to the system. `malloc_trim` cannot be
interrupted, and takes up to 0.4 ms for each MiB that is still resident. So after a large deletion,
the trimmer first releases the large free blocks incrementally.
"""

import ctypes
import mmap
import resource
import time
from collections.abc import Callable, Iterator
from typing import Final

EXCESS_BYTES_MIN: Final = 4 << 20
BURST_BYTES: Final = 32 << 20
"""After this much is freed, more may follow, so the next trim runs early."""
INTERVAL_SECONDS: Final = 1.0
INTERVAL_SECONDS_MAX: Final = 30.0
_TRIM_TURN_SECONDS: Final = 0.005
_TIME_SHARE: Final = 100
"""Regular trims take at most 1/N of the time."""
_BLOCK_SIZES: Final = (8 << 20, 256 << 10)
_LIMITS: Final = (resource.RLIMIT_AS, resource.RLIMIT_DATA)
_LIBC: Final = ctypes.CDLL(None)


def malloc_trim() -> None:
    """Release the free pages of the heap, if the C library can."""
    trim = getattr(_LIBC, "malloc_trim", None)
    if trim is not None:
        trim(ctypes.c_size_t(0))


class HeapTrimmer:
    """Returns freed memory to the system. `excess_bytes` is resident memory beyond the known data.

    glibc keeps free memory inside its heap, where Python's small objects cannot use it. Returning
    it blocks allocations, so that is done early and often, within a time budget. Large blocks go
    first, over several loop iterations.
    """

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
        self._is_trimming = False

    def poll(self, call_soon: Callable[[Callable[[], None]], object]) -> None:
        """Trim if that is due. Call it ten times a second."""
        before, began = self._excess_bytes(), self._now_seconds()
        if self._is_trimming:
            return
        self._left_bytes = min(self._left_bytes, before)
        added = before - self._left_bytes
        if added >= EXCESS_BYTES_MIN:
            self._interval_seconds = min(self._interval_seconds, INTERVAL_SECONDS)
        due_seconds = self._trimmed_seconds + max(self._interval_seconds, self._budget_seconds)
        if before < EXCESS_BYTES_MIN or (began < due_seconds and added < BURST_BYTES):
            return
        self._advance(self._trimming(before, added), call_soon)

    def _advance(
        self, turns: Iterator[bool], call_soon: Callable[[Callable[[], None]], object]
    ) -> None:
        self._is_trimming = next(turns, False)
        if self._is_trimming:
            call_soon(lambda: self._advance(turns, call_soon))

    def _trimming(self, before: int, added: int) -> Iterator[bool]:
        began, spent_seconds = self._now_seconds(), 0.0
        for _ in _releasing_free_blocks() if before >= 2 * BURST_BYTES else ():
            if (turn_seconds := self._now_seconds() - began) >= _TRIM_TURN_SECONDS:
                yield True
                began, spent_seconds = self._now_seconds(), spent_seconds + turn_seconds
        self._trim()
        self._left_bytes, self._trimmed_seconds = self._excess_bytes(), self._now_seconds()
        released = before - self._left_bytes
        self._budget_seconds = _TIME_SHARE * (spent_seconds + self._trimmed_seconds - began)
        if max(added, released) >= BURST_BYTES:
            self._interval_seconds = self._budget_seconds = 0.0
        elif released >= EXCESS_BYTES_MIN:
            self._interval_seconds = INTERVAL_SECONDS
        else:
            longer_seconds = self._interval_seconds + INTERVAL_SECONDS / 2
            self._interval_seconds = min(longer_seconds, INTERVAL_SECONDS_MAX)


def _releasing_free_blocks() -> Iterator[None]:
    """Allocate each free block and discard its pages, one in each step. Then free them all.

    Other allocations extend the heap meanwhile, so this does nothing if its size is limited.
    """
    is_limited = any(resource.getrlimit(each)[0] != resource.RLIM_INFINITY for each in _LIMITS)
    if is_limited or not hasattr(_LIBC, "malloc_trim"):
        return
    _LIBC.malloc.restype = _LIBC.sbrk.restype = ctypes.c_void_p
    heap_end, held = _LIBC.sbrk(ctypes.c_ssize_t(0)), []
    try:
        for size_bytes in _BLOCK_SIZES:
            while address := _LIBC.malloc(ctypes.c_size_t(size_bytes)):
                held.append(address)
                _discard(address, size_bytes)
                if address + size_bytes > heap_end:
                    break
                yield
    finally:
        for address in held:
            _LIBC.free(ctypes.c_void_p(address))


def _discard(address: int, size_bytes: int) -> None:
    """Discard the pages that lie wholly within a block."""
    first_page = ctypes.c_void_p(address + -address % mmap.PAGESIZE)
    _LIBC.madvise(first_page, ctypes.c_size_t(size_bytes - mmap.PAGESIZE), mmap.MADV_DONTNEED)

"""Returns the free pools of Python's small-object allocator to the system.

CPython keeps objects of up to 512 bytes in pools of 16 KiB, and 64 pools in an arena. It releases
only whole arenas, so one surviving object keeps a megabyte that larger objects cannot use.

A free pool is *parked* by allocating all its blocks, saving its header and discarding its pages.
The allocator keeps full pools in no list, and uses the header again only when a block is freed. The
addresses of the blocks prove this layout: with any other allocator, nothing is parked.
"""

import ctypes
import mmap
import resource
import sys
from array import array
from collections.abc import Callable, Iterator
from typing import Final

POOL_BYTES: Final = 16 << 10
_HEADER_BYTES: Final = 48
_BLOCK_BYTES: Final = 512
_OFFSETS: Final = range(_HEADER_BYTES, POOL_BYTES - _BLOCK_BYTES + 1, _BLOCK_BYTES)
_UNPARKED_AT_ONCE: Final = 256
_PR_SET_THP_DISABLE: Final = 41
_PYTHON_MAX: Final = (3, 14)
"""Check `Objects/obmalloc.c` of a later version before raising this."""

_ADDRESS, _SIZE, _LIBC = ctypes.c_void_p, ctypes.c_size_t, ctypes.PyDLL(None)
_allocate: Final = ctypes.PYFUNCTYPE(_SIZE, _SIZE)(("PyObject_Malloc", ctypes.pythonapi))
_free: Final = ctypes.PYFUNCTYPE(None, _ADDRESS)(("PyObject_Free", ctypes.pythonapi))
_advise: Final = ctypes.PYFUNCTYPE(ctypes.c_int, _ADDRESS, _SIZE, ctypes.c_int)(("madvise", _LIBC))
_sbrk: Final = ctypes.PYFUNCTYPE(_SIZE, _SIZE)(("sbrk", _LIBC))


def _can_park() -> bool:
    """Parked pools keep their addresses, which a process with a limit on those cannot spare."""
    limits = {resource.getrlimit(each)[0] for each in (resource.RLIMIT_AS, resource.RLIMIT_DATA)}
    is_known = sys.version_info[:2] <= _PYTHON_MAX and not hasattr(sys, "gettotalrefcount")
    return is_known and mmap.PAGESIZE <= POOL_BYTES and limits == {resource.RLIM_INFINITY}


class FreePools:
    """The parked pools of this process. `mapped_bytes` returns the size of its address space."""

    def __init__(self, mapped_bytes: Callable[[], int]) -> None:
        self._mapped_bytes = mapped_bytes
        self._pools = array("Q")
        self._headers = bytearray()
        self._arenas_mark = 0

    @property
    def parked_bytes(self) -> int:
        return len(self._pools) * POOL_BYTES

    def parking(self) -> Iterator[None]:
        """Park pools until the allocator maps a new arena, which shows that none is left."""
        others = array("Q")  # the gaps of pools in use, which the allocator hands out first
        is_over = not _can_park()
        # Transparent huge pages would make parked pools resident again, and nothing could use them.
        _LIBC.prctl(_PR_SET_THP_DISABLE, *map(ctypes.c_ulong, (1, 0, 0, 0)))
        try:
            while not is_over:
                mark = self._measure_arenas()
                for _ in _OFFSETS:
                    block = _allocate(_BLOCK_BYTES)
                    others.append(block)
                    is_over |= block % POOL_BYTES not in _OFFSETS
                    if self._park(others[-len(_OFFSETS) :]):
                        del others[-len(_OFFSETS) :]
                self._arenas_mark = self._measure_arenas()
                is_over |= self._arenas_mark > mark
                yield
            while others:
                _free(others.pop())
                yield
        finally:
            for block in others:
                _free(block)

    def poll(self) -> None:
        """Hand the oldest pools back if Python has needed more, so that addresses are reused."""
        if self._pools and (mark := self._measure_arenas()) > self._arenas_mark:
            self._arenas_mark = mark
            for pool in self._pools[:_UNPARKED_AT_ONCE]:
                ctypes.memmove(pool, bytes(self._headers[:_HEADER_BYTES]), _HEADER_BYTES)
                del self._headers[:_HEADER_BYTES]
                for offset in _OFFSETS:
                    _free(pool + offset)
            del self._pools[:_UNPARKED_AT_ONCE]

    def _park(self, blocks: "array[int]") -> bool:
        """Park a pool if these are all its blocks."""
        pool = blocks[-1] & -POOL_BYTES
        if blocks[0] & -POOL_BYTES != pool or sorted(blocks) != [pool + at for at in _OFFSETS]:
            return False
        self._headers += ctypes.string_at(pool, _HEADER_BYTES)
        self._pools.append(pool)
        _advise(pool, POOL_BYTES, mmap.MADV_DONTNEED)
        return True

    def _measure_arenas(self) -> int:
        """Return a number that grows with the mappings outside the heap of the C library."""
        return self._mapped_bytes() - int(_sbrk(0))

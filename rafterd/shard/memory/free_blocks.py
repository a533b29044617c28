"""Returns the large free blocks of glibc's heap to the system incrementally.

`malloc_trim` cannot be interrupted, and takes up to 0.4 ms for each MiB that is still resident.
"""

import ctypes
import mmap
import resource
from collections.abc import Iterator
from typing import Final

_BLOCK_SIZES: Final = (8 << 20, 256 << 10)
_LIMITS: Final = (resource.RLIMIT_AS, resource.RLIMIT_DATA)
_LIBC: Final = ctypes.CDLL(None)


def releasing() -> Iterator[None]:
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

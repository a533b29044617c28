"""The buffer of one write job: many small chunks, and few large ones.

A job holds the records of many groups. A record is a prefix of 96 bytes, a body and some zeros.
Passing each chunk to `pwritev` separately is slow, and joining all would needlessly copy large
bodies. So small neighbours are joined, and a large chunk is written without a copy.

Chunks are collected first and joined later, with one `join`: that takes a tenth of the time of as
many copies into existing memory. For the same reason many small chunks come in one `extend`.

With an alignment the bytes end up in fragments of whole pages, which files opened with O_DIRECT
need. The fragments are reused, because fresh memory costs a page fault for every 4 KiB.
"""

import mmap
from collections import deque
from collections.abc import Iterable
from typing import Final

from mypy_extensions import mypyc_attr

from rafter_storage.errors import StorageError
from rafter_storage.file_system import Buffer, FileSystem, total_bytes, write_exactly

_PAGE_BYTES: Final[int] = mmap.PAGESIZE
FRAGMENT_BYTES: Final = 128 << 10

JOINED_BYTES_MAX: Final = 8 << 10
"""Up to this size it is faster to join a chunk with its neighbours than to write it apart."""


@mypyc_attr(allow_interpreted_subclasses=True)
class FragmentPool:
    """Reusable fragments of memory, each of whole pages.

    At most `fragments_max` idle fragments of `fragment_bytes` are kept. The number of fragments in
    use is not bounded: without an idle one, fresh memory is handed out. Fragments may be acquired
    on one thread and released on another.
    """

    def __init__(self, fragment_bytes: int = FRAGMENT_BYTES, fragments_max: int = 32) -> None:
        if fragment_bytes <= 0 or fragment_bytes % mmap.PAGESIZE:
            raise ValueError(f"fragments of {fragment_bytes} bytes: not pages of {mmap.PAGESIZE}")
        self.fragment_bytes = fragment_bytes
        # Operations on a deque are atomic for other threads, also where its bound drops an item.
        self._idle: deque[mmap.mmap] = deque(maxlen=fragments_max)

    @property
    def idle_count(self) -> int:
        """The number of idle fragments."""
        return len(self._idle)

    def acquire(self) -> mmap.mmap:
        """Return a fragment, which may hold old bytes. Its address is the start of a page."""
        try:
            return self._idle.pop()
        except IndexError:
            return mmap.mmap(-1, self.fragment_bytes, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)

    def release(self, fragment: mmap.mmap) -> None:
        """Return a fragment to the pool.

        A fragment that still has a memoryview, or that a system call is writing, is not handed out
        again. Raises `StorageError` if the fragment is idle already.
        """
        if fragment in self._idle:
            raise StorageError("a fragment was released twice")
        try:
            # The size stays the same: the call only fails while there are views.
            fragment.resize(self.fragment_bytes)
        except BufferError:
            return
        self._idle.append(fragment)


class FragmentedBuffer:
    """Bytes that are appended in chunks, and written with few buffers.

    With `alignment` 1 large chunks are kept by reference, and `pool` is not used. With a larger
    alignment, a power of two up to the size of a page, all bytes are copied into fragments of the
    pool, so that address and length of every buffer are multiples of the alignment.

    Chunks must not change between their append and the release: when they are copied is not
    defined. Used by one thread at a time. After `release` every use raises `StorageError`. Views
    that were handed out before stay valid, and their fragments are not reused.
    """

    def __init__(self, alignment: int = 1, pool: FragmentPool | None = None) -> None:
        if alignment < 1 or _PAGE_BYTES % alignment:
            raise ValueError(f"alignment {alignment} does not divide a page of {mmap.PAGESIZE}")
        self.alignment = alignment
        self._pool = None
        if alignment > 1:
            self._pool = FragmentPool(fragments_max=0) if pool is None else pool
        self._fragments: list[mmap.mmap] = []
        self._copied_bytes = 0
        # After the bytes in the fragments come large and joined chunks, and then small ones.
        self._parts: list[Buffer] = []
        self._small: list[Buffer] = []
        self._is_released = False

    def __len__(self) -> int:
        self._check()
        return self._copied_bytes + total_bytes(self._parts) + total_bytes(self._small)

    def append(self, data: Buffer) -> None:
        """Add a chunk at the end, by reference if it is large and the alignment is 1."""
        self._check()
        if len(data) > JOINED_BYTES_MAX:
            self.join()
            self._parts.append(data)
        else:
            self._small.append(data)

    def extend(self, chunks: Iterable[Buffer]) -> None:
        """Add many chunks in order. All of them are joined, so this is for small chunks."""
        self._check()
        self._small += chunks

    def join(self) -> None:
        """Join the small chunks now, and not first in `write`."""
        if self._small:
            joined = b"".join(self._small)
            if joined:
                self._parts.append(joined)
            self._small = []

    def settle(self) -> None:
        """Also copy the chunks into fragments now, if there is a pool. May be tried again."""
        self._check()
        self.join()
        if self._pool is not None:
            self._copy_parts(self._pool)

    def buffers(self) -> list[Buffer]:
        """Return the bytes as buffers for `pwritev`, none of them empty.

        The total length must be a multiple of the alignment. While the list exists, the fragments
        are not reused.
        """
        return self._settled().copy()

    def write(
        self, files: FileSystem, descriptor: int, offset: int, *, is_synced: bool = False
    ) -> None:
        """Write everything at `offset`; durable on return if `is_synced`, else after a sync.

        Raises `OSError`.
        """
        write_exactly(files, descriptor, self._settled(), offset, is_synced=is_synced)

    def release(self) -> None:
        """Release the memory after the write. Idempotent."""
        self._is_released = True
        self._small = self._parts = []
        while self._fragments and self._pool is not None:
            self._pool.release(self._fragments.pop())

    def _check(self) -> None:
        if self._is_released:
            raise StorageError("a buffer was used after it had been released")

    def _settled(self) -> list[Buffer]:
        """Settle the chunks, and return all bytes."""
        self.settle()
        pool = self._pool
        if pool is None:
            return self._parts
        if self._copied_bytes % self.alignment:
            raise StorageError(
                f"{self._copied_bytes} bytes are no multiple of the alignment {self.alignment}"
            )
        starts = range(0, self._copied_bytes, pool.fragment_bytes)
        return [
            memoryview(fragment)[: self._copied_bytes - start]
            for fragment, start in zip(self._fragments, starts, strict=True)
        ]

    def _copy_parts(self, pool: FragmentPool) -> None:
        """Move the parts to the end of the fragments."""
        position = self._copied_bytes
        for chunk in self._parts:
            source = memoryview(chunk)
            while source:
                number, start = divmod(position, pool.fragment_bytes)
                if number == len(self._fragments):
                    self._fragments.append(pool.acquire())
                copied = min(len(source), pool.fragment_bytes - start)
                self._fragments[number][start : start + copied] = source[:copied]
                position += copied
                source = source[copied:]
        self._copied_bytes, self._parts = position, []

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
        # The joined bytes in order.
        self._parts: list[Buffer] = []
        self._parts_bytes = 0
        # The chunks appended since, and the positions of those to keep by reference.
        self._pending: list[Buffer] = []
        self._large: list[int] = []
        self._is_released = False

    def __len__(self) -> int:
        self._check()
        return self._parts_bytes + total_bytes(self._pending)

    def append(self, data: Buffer) -> None:
        """Add a chunk at the end, by reference if it is large and the alignment is 1."""
        self._check()
        if len(data) > JOINED_BYTES_MAX:
            self._large.append(len(self._pending))
        self._pending.append(data)

    def extend(self, chunks: Iterable[Buffer]) -> None:
        """Add many chunks in order. All of them are joined, so this is for small chunks."""
        self._check()
        self._pending += chunks

    def buffers(self) -> list[Buffer]:
        """Return the bytes as buffers for `pwritev`, none of them empty.

        The total length must be a multiple of the alignment. While the list exists, the fragments
        are not reused.
        """
        self._settle_whole()
        return self._parts.copy()

    def write(
        self, files: FileSystem, descriptor: int, offset: int, *, is_synced: bool = False
    ) -> None:
        """Write everything at `offset`; durable on return if `is_synced`, else after a sync.

        Raises `OSError`.
        """
        self._settle_whole()
        write_exactly(files, descriptor, self._parts, offset, is_synced=is_synced)

    def release(self) -> None:
        """Release the memory after the write. Idempotent."""
        self._is_released = True
        self._pending.clear()
        self._parts.clear()
        while self._fragments and self._pool is not None:
            self._pool.release(self._fragments.pop())

    def _check(self) -> None:
        if self._is_released:
            raise StorageError("a buffer was used after it had been released")

    def settle(self) -> None:
        """Join or copy the appended chunks now, and not first in `write`. May be tried again."""
        self._check()
        if not self._pending:
            return
        joined = _joined(self._pending, self._large)
        if self._pool is None:
            self._parts += joined
        else:
            self._copy(joined, self._pool)
        self._parts_bytes += total_bytes(joined)
        self._pending.clear()
        self._large.clear()

    def _settle_whole(self) -> None:
        self.settle()
        if self._parts_bytes % self.alignment:
            raise StorageError(
                f"{self._parts_bytes} bytes are no multiple of the alignment {self.alignment}"
            )

    def _copy(self, chunks: list[Buffer], pool: FragmentPool) -> None:
        """Append chunks to the fragments."""
        position = self._parts_bytes
        for chunk in chunks:
            source = memoryview(chunk)
            while source:
                number, start = divmod(position, pool.fragment_bytes)
                if number == len(self._fragments):
                    self._fragments.append(pool.acquire())
                copied = min(len(source), pool.fragment_bytes - start)
                self._fragments[number][start : start + copied] = source[:copied]
                position += copied
                source = source[copied:]
        starts = range(0, position, pool.fragment_bytes)
        self._parts = [
            memoryview(fragment)[: position - start]
            for fragment, start in zip(self._fragments, starts, strict=True)
        ]


def _joined(chunks: list[Buffer], large: list[int]) -> list[Buffer]:
    """Join all chunks except those at the positions `large`; leave out empty ones."""
    found: list[Buffer] = []
    first_small = 0
    for position in large:
        found += (b"".join(chunks[first_small:position]), chunks[position])
        first_small = position + 1
    found.append(b"".join(chunks[first_small:] if first_small else chunks))
    return [chunk for chunk in found if chunk]

"""Rings: queues of frames in memory that two processes share. Each has one producer, one consumer.

The consumer takes a pushed frame without a system call. A side that sleeps is woken through an
eventfd. Rings need x86-64 Linux (`is_supported`), since they rely on that processor's order of
stores. Elsewhere callers use a socketpair.

**Memory.** `make_ring_pair` makes one memfd of fixed size with two rings, one for each direction.
It is for two processes, and only until the end of one of them. A ring is a header of words, and
`capacity` bytes of data, a power of two. Each word that changes has a cache line of its own:

    word                               written by   holds
    TAIL                               producer     bytes ever pushed
    HEAD                               consumer     bytes ever taken
    CONSUMER_SLEEPS                    both         the consumer sleeps, or is about to
    PRODUCER_WAITS                     both         the producer waits for space, or is about to
    FORMAT, GENERATION, CAPACITY       the maker    set before any other process maps the memory

The data is a sequence of pieces. A piece is a u32 (length and two flags) and the bytes, padded to
8. A piece never wraps: the u32 SKIP says that the rest up to the end of the data is unused. The
flag MORE says that the next piece continues the same frame: a frame above `piece_bytes_max` travels
in several pieces, so it may be longer than the ring. The flag BUNDLE says that the piece holds
several small frames that were sent together: a u32 with their number, a u32 for the length of each,
and then their bytes without gaps. So they share the cost of a piece, which is most of the cost of a
small frame. Words are stored as aligned units of 8 bytes, so no reader sees half of a store.

**Publishing.** The producer writes the piece, then TAIL. The consumer copies the frames, then
writes HEAD. x86-64 keeps stores in order and loads in order, so nothing else is needed. If a
producer dies during a push, TAIL has not moved, and the consumer never reads the piece.

**Sleeping.** The consumer sets CONSUMER_SLEEPS, then reads TAIL again. The producer moves TAIL,
then reads CONSUMER_SLEEPS. Each side needs a full fence between its store and its load: without it
both can miss the other's store, and the consumer sleeps although the ring has frames. The side that
finds the flag set clears it first and then writes the eventfd. In this order a late clear costs at
most a needless wake-up, never a lost one. PRODUCER_WAITS works the same way with the roles
exchanged.

**Restarts and generations.** A ring is never used again after a restart. When the supervisor
restarts a process, it makes new pairs for the process and each of its sisters, with the next
generation number, and hands out the ends as it would hand out sockets. So no index must be
repaired, and no frame of the old process reaches the new one. The header repeats the generation,
and `RingEnd.map` refuses memory of another generation, in case descriptors are mixed up. The end of
the other process shows at the lifeline, a socketpair on which nothing is ever sent. Frames that
were published before are still taken then, and an unfinished frame is dropped, as with a socket.
"""

from __future__ import annotations

import mmap
import os
import threading
from array import array
from bisect import bisect_right
from collections.abc import Collection
from itertools import accumulate, islice

from rafter_transport.framing import FrameError

RING_BYTES_MIN = 64
HEADER_BYTES = 640
FRAMES_PER_BUNDLE = 64
"""The maximum number of frames in one bundle."""

_FORMAT_NUMBER = 0x32_676E_6972_7266
# Indexes of 8-byte words. They are two cache lines apart, since processors fetch lines in pairs.
_FORMAT, _GENERATION, _CAPACITY = 0, 1, 2
_TAIL, _HEAD, _CONSUMER_SLEEPS, _PRODUCER_WAITS = 16, 32, 48, 64

_PIECES_PER_RING = 4
_MORE = 1 << 31
_BUNDLE = 1 << 30
_SKIP = (1 << 32) - 1
_LENGTH_MASK = _BUNDLE - 1

_fence_lock = threading.Lock()


class RingError(FrameError):
    """The memory is not the expected ring, or its content is invalid."""


def fence() -> None:
    """Let no later load run before an earlier store.

    An uncontended lock is taken with a locked instruction, which is a full fence on x86-64 and
    the cheapest that Python offers. Each process has its own copy of the lock. If another thread
    holds it, the failed attempt is a fence too.
    """
    if _fence_lock.acquire(False):
        _fence_lock.release()


def format_ring(memory: mmap.mmap, offset: int, generation: int, capacity: int) -> None:
    """Initialize an empty ring in zeroed memory at `offset`, before another process maps it."""
    with _words(memory, offset) as words:
        words[_GENERATION] = generation
        words[_CAPACITY] = capacity
        words[_FORMAT] = _FORMAT_NUMBER


def check_ring(memory: mmap.mmap, offset: int, generation: int, capacity: int) -> None:
    """Raise RingError unless there is a ring of this generation and capacity at `offset`."""
    with _words(memory, offset) as words:
        found = (words[_FORMAT], words[_GENERATION], words[_CAPACITY])
    if found != (_FORMAT_NUMBER, generation, capacity):
        raise RingError(
            f"expected a ring of generation {generation} with {capacity} bytes, "
            f"found format, generation, capacity {found}"
        )


class RingProducer:
    """The producer of one ring. One process, one thread.

    `memory` holds a ring at `offset`; `wake_descriptor` is the eventfd of the consumer. The
    caller owns both, and keeps them open for as long as this is used.
    """

    __slots__ = ("_base", "_bundle_bytes_max", "_capacity", "_head", "_mask", "_memory",
                 "_numbers", "_rest", "_tail", "_wake_descriptor", "_words",
                 "piece_bytes_max")  # fmt: skip

    def __init__(self, memory: mmap.mmap, offset: int, wake_descriptor: int) -> None:
        self._memory = memory
        self._wake_descriptor = wake_descriptor
        self._words = _words(memory, offset)
        self._numbers = memoryview(memory).cast("I")
        self._base = offset + HEADER_BYTES
        self._capacity = self._words[_CAPACITY]
        self._mask = self._capacity - 1
        self._tail = self._words[_TAIL]
        self._head = self._words[_HEAD]
        self._rest: memoryview | None = None
        self.piece_bytes_max = _piece_bytes_max(self._capacity)
        # Large frames gain nothing from a bundle, and would be copied twice on each side.
        self._bundle_bytes_max = self.piece_bytes_max // 2

    @property
    def unsent_bytes(self) -> int:
        """How many bytes of the last frame still wait here for space in the ring."""
        return 0 if self._rest is None else len(self._rest)

    def push(self, frame: bytes) -> bool:
        """Push one frame. Returns False, and changes nothing, if the ring is full.

        A frame above `piece_bytes_max` is accepted when its first piece fits. `advance` pushes the
        rest, `unsent_bytes`; until then no other frame is accepted. Raises RingError if the
        consumer's index is impossible.
        """
        if self._rest is not None:
            return False
        size = len(frame)
        if size <= self.piece_bytes_max:
            return self._put(frame, size, size)
        rest = memoryview(frame)
        size = self.piece_bytes_max
        if not self._put(rest[:size], size, size | _MORE):
            return False
        self._rest = rest[size:]
        self.advance()
        return True

    def push_some(self, frames: Collection[bytes]) -> int:
        """Push the first frame, or several as a bundle; return how many, 0 if the ring is full.

        `frames` must not be empty. Everything else is as in `push`.
        """
        bundle = list(islice(frames, FRAMES_PER_BUNDLE))
        sizes = list(map(len, bundle))
        count = len(bundle)
        if 4 * (count + 1) + sum(sizes) > self._bundle_bytes_max:
            ends = list(accumulate((4 + size for size in sizes), initial=4))
            count = max(1, bisect_right(ends, self._bundle_bytes_max) - 1)
        if count < 2 or self._rest is not None:
            return int(self.push(bundle[0]))
        piece = b"".join((array("I", (count, *sizes[:count])), *bundle[:count]))
        size = len(piece)
        return count if self._put(piece, size, size | _BUNDLE) else 0

    def advance(self) -> bool:
        """Push more of an unfinished frame; return whether all of it is pushed.

        Stops when the ring is full, and after the bytes of one full ring, since the consumer may
        take them as fast.
        """
        rest = self._rest
        for _ in range(_PIECES_PER_RING):
            if rest is None:
                break
            size = min(len(rest), self.piece_bytes_max)
            is_last = size == len(rest)
            if not self._put(rest[:size], size, size if is_last else size | _MORE):
                self._rest = rest
                return False
            rest = None if is_last else rest[size:]
        self._rest = rest
        return rest is None

    def drop_rest(self) -> None:
        """Drop the rest of an unfinished frame: the consumer is gone."""
        self._rest = None

    def _put(self, piece: bytes | memoryview, size: int, header: int) -> bool:
        need = (size + 11) & ~7
        tail = self._tail
        position = tail & self._mask
        room = self._capacity - position
        total = need if need <= room else need + room
        if tail + total - self._head > self._capacity:
            self._head = self._words[_HEAD]
            if not 0 <= tail - self._head <= self._capacity:
                raise RingError(f"ring: head {self._head} with tail {tail}")
            if tail + total - self._head > self._capacity:
                return False
        if need > room:
            self._numbers[(self._base + position) >> 2] = _SKIP
            tail += room
            position = 0
        at = self._base + position
        self._numbers[at >> 2] = header
        self._memory[at + 4 : at + 4 + size] = piece
        self._tail = self._words[_TAIL] = tail + need
        return True

    def wake_consumer(self) -> bool:
        """Wake the consumer if it sleeps; return whether it slept.

        Called once after the pushes of one loop iteration.
        """
        fence()
        return _wake(self._words, _CONSUMER_SLEEPS, self._wake_descriptor)

    def prepare_wait(self) -> bool:
        """Ask to be woken when there is space, after a push or `advance` that found none.

        Returns False if there is space already: try again instead of waiting. If the producer does
        not wait after all, it is woken once without need.
        """
        self._words[_PRODUCER_WAITS] = 1
        fence()
        if self._words[_HEAD] != self._head:
            self._words[_PRODUCER_WAITS] = 0
            return False
        return True

    def release(self) -> None:
        """Release the memory. Nothing may be called afterwards."""
        self._rest = None
        self._words.release()
        self._numbers.release()


class RingConsumer:
    """The consumer of one ring. One process, one thread.

    `memory` holds a ring at `offset`; `wake_descriptor` is the eventfd of the producer. The caller
    owns both, and keeps them open for as long as this is used. At most one unfinished frame of
    `frame_bytes_max` is kept outside the ring.
    """

    __slots__ = ("_base", "_capacity", "_frame_bytes_max", "_head", "_mask", "_memory", "_numbers",
                 "_partial", "_piece_bytes_max", "_plain_bytes_max", "_wake_descriptor",
                 "_words")  # fmt: skip

    def __init__(
        self, memory: mmap.mmap, offset: int, wake_descriptor: int, frame_bytes_max: int
    ) -> None:
        self._memory = memory
        self._wake_descriptor = wake_descriptor
        self._words = _words(memory, offset)
        self._numbers = memoryview(memory).cast("I")
        self._base = offset + HEADER_BYTES
        self._capacity = self._words[_CAPACITY]
        self._mask = self._capacity - 1
        self._head = self._words[_HEAD]
        self._piece_bytes_max = _piece_bytes_max(self._capacity)
        # Pieces up to this size are whole frames within the limit, if no frame is unfinished.
        self._plain_bytes_max = min(self._piece_bytes_max, frame_bytes_max)
        self._frame_bytes_max = frame_bytes_max
        self._partial = bytearray()

    @property
    def taken_bytes(self) -> int:
        """The total bytes consumed, including partial frames."""
        return self._head

    @property
    def is_empty(self) -> bool:
        """Whether the ring has nothing to consume."""
        return self._words[_TAIL] == self._head

    def pop_all(self, frames_max: int) -> list[bytes]:
        """Take frames in order, at most `frames_max`, but always all of a bundle.

        Raises FrameError for a frame above `frame_bytes_max`, and RingError for invalid content.
        Frames before it in the same call are lost, and the ring must not be used any more.
        """
        tail = self._words[_TAIL]
        head = self._head
        if tail == head:
            return []
        if not 0 < tail - head <= self._capacity:
            raise RingError(f"ring: tail {tail} with head {head}")
        frames: list[bytes] = []
        memory, numbers, base, mask = self._memory, self._numbers, self._base, self._mask
        plain_bytes_max = self._plain_bytes_max
        while head < tail and frames_max > 0:
            position = head & mask
            at = base + position
            size = numbers[at >> 2]
            if size > plain_bytes_max or self._partial:
                if size == _SKIP:
                    head += self._capacity - position
                    continue
                taken = len(frames)
                if size & _BUNDLE:
                    self._take_bundle(at + 4, size, frames)
                else:
                    self._take_piece(at + 4, size, frames)
                head += ((size & _LENGTH_MASK) + 11) & ~7
                frames_max -= len(frames) - taken
                continue
            frames.append(memory[at + 4 : at + 4 + size])
            head += (size + 11) & ~7
            frames_max -= 1
        if head > tail:
            raise RingError(f"ring: a piece ends at {head}, after tail {tail}")
        self._head = self._words[_HEAD] = head
        # Without a fence: if this misses a waiting producer, `prepare_sleep` wakes it.
        _wake(self._words, _PRODUCER_WAITS, self._wake_descriptor)
        return frames

    def _take_piece(self, at: int, header: int, frames: list[bytes]) -> None:
        """Add a piece to the unfinished frame; the last one completes it."""
        size = header & _LENGTH_MASK
        if size > self._piece_bytes_max:
            raise RingError(f"ring: piece of {size} bytes in a ring of {self._capacity}")
        if len(self._partial) + size > self._frame_bytes_max:
            raise self._too_long()
        self._partial += self._memory[at : at + size]
        if not header & _MORE:
            frames.append(bytes(self._partial))
            # A new buffer, so that one large frame does not pin its memory for good.
            self._partial = bytearray()

    def _take_bundle(self, at: int, header: int, frames: list[bytes]) -> None:
        """Add the frames of a bundle."""
        size = header & _LENGTH_MASK
        room = self._base + self._capacity - at
        if header & _MORE or self._partial or not 4 <= size <= min(self._piece_bytes_max, room):
            raise RingError(f"ring: piece of {size} bytes that can be no bundle")
        count = self._numbers[at >> 2]
        begin = 4 + 4 * count
        if not 0 < count <= FRAMES_PER_BUNDLE or begin > size:
            raise RingError(f"ring: piece of {size} bytes that is no bundle of {count} frames")
        number = (at >> 2) + 1
        sizes = self._numbers[number : number + count].tolist()
        data = self._memory[at + begin : at + size]
        start = end = 0
        for frame_bytes in sizes:
            end += frame_bytes
            frames.append(data[start:end])
            start = end
        if end != len(data):
            raise RingError(f"ring: piece of {size} bytes with frames of {end} bytes")
        if end > self._frame_bytes_max and max(sizes) > self._frame_bytes_max:
            raise self._too_long()

    def prepare_sleep(self) -> bool:
        """Ask to be woken at the next push. Returns False if there is a frame: do not sleep.

        Also wakes a producer that waits for space, if there is space now. After the sleep the
        caller calls `end_sleep`, whatever has ended the sleep.
        """
        words = self._words
        words[_CONSUMER_SLEEPS] = 1
        fence()
        _wake(words, _PRODUCER_WAITS, self._wake_descriptor)
        if words[_TAIL] != self._head:
            words[_CONSUMER_SLEEPS] = 0
            return False
        return True

    def end_sleep(self) -> None:
        """Tell the producer that no wake-up is needed, which saves its system call."""
        self._words[_CONSUMER_SLEEPS] = 0

    def release(self) -> None:
        """Release the memory. Nothing may be called afterwards."""
        self._partial = bytearray()
        self._words.release()
        self._numbers.release()

    def _too_long(self) -> FrameError:
        return FrameError(f"frame above the limit of {self._frame_bytes_max} bytes")


def _words(memory: mmap.mmap, offset: int) -> memoryview:
    """Return the words of the header. Each is loaded or stored as a unit of eight bytes."""
    return memoryview(memory)[offset : offset + HEADER_BYTES].cast("Q")


def _wake(words: memoryview, flag: int, descriptor: int) -> bool:
    """If the flag is set, clear it and then wake the side that has set it."""
    if not words[flag]:
        return False
    words[flag] = 0
    os.eventfd_write(descriptor, 1)
    return True


def _piece_bytes_max(capacity: int) -> int:
    """Return the greatest length of a piece; it fits an empty ring at any position."""
    return capacity // _PIECES_PER_RING

"""An index of deadlines by bucket, for hash fields and for keys that are not stored in pages.

Each bucket has an authoritative dict (key -> deadline) and a heap. Stale heap entries remain until
they reach the top or outnumber the valid ones. Another heap orders the buckets by their earliest
deadline. So neither a structure nor a pause grows with the whole keyspace. Keys expire in the order
(deadline, bucket, key), regardless of stale entries, which a replica restored from a snapshot does
not have.
"""

from collections.abc import Sized
from heapq import heapify, heappop, heappush
from itertools import chain
from typing import Any, Final

from rafter_kv.data.state.removed import RemovedBuckets
from rafter_kv.data.values.relocation import relocated_number

HEAP_SLACK: Final = 32
"""Stale entries that a bucket's heap may have beyond the number of live ones."""

NO_KEYS: Final[dict[bytes, Any]] = {}
"""Stands for every bucket that has no keys, and is never changed.

Shared by empty buckets: allocating a thousand dicts can take a millisecond.
"""
_NO_HEAP: Final[list[Any]] = []
"""A heap has deadlines and keys in turn: a tuple for each would take as much as a small hash."""


def earlier(one_ms: int | None, other_ms: int | None) -> int | None:
    """Return the earlier of two deadlines; None stands for never."""
    return other_ms if one_ms is None or (other_ms is not None and other_ms < one_ms) else one_ms


class Deadlines:
    """Deadlines in milliseconds of log time. The caller says which bucket a key belongs to."""

    __slots__ = ("_buckets_max", "_due_buckets", "_heaps", "by_bucket")

    by_bucket: list[dict[bytes, int]]
    """Key -> deadline. For reading; change it through the methods only."""

    def __init__(self, bucket_count: int) -> None:
        self.by_bucket = [NO_KEYS] * bucket_count
        self._heaps = [_NO_HEAP] * bucket_count
        # Holds for every bucket with deadlines an entry no later than its earliest one.
        self._due_buckets: list[tuple[int, int]] = []
        self._buckets_max = 4 * bucket_count

    def get(self, number: int, key: bytes) -> int | None:
        """Return the deadline of a key of bucket `number`, None if it has none."""
        if not self._due_buckets:
            return None  # no deadlines at all: avoid a cache miss
        return self.by_bucket[number].get(key)

    def set(self, number: int, key: bytes, deadline_ms: int) -> None:
        """Set or replace the deadline of a key in bucket `number`."""
        if self.by_bucket[number] is NO_KEYS:
            self.by_bucket[number], self._heaps[number] = {}, []
        bucket, heap = self.by_bucket[number], self._heaps[number]
        shared_ms: Any = deadline_ms  # compiled code would make two objects
        bucket[key] = shared_ms
        _push(heap, shared_ms, key)
        if heap[0] == deadline_ms:
            self._push_bucket(deadline_ms, number)
        self._trim(number)

    def discard(self, number: int, key: bytes) -> bool:
        """Forget a key's deadline and return whether it had one."""
        if not self._due_buckets:
            return False  # as in `get`
        bucket = self.by_bucket[number]
        if key not in bucket:
            return False
        del bucket[key]
        if bucket:
            self._trim(number)
        else:
            self.by_bucket[number], self._heaps[number] = NO_KEYS, _NO_HEAP
        return True

    def due_bucket(self, now_ms: int) -> int | None:
        """Return the bucket of the earliest deadline if that has passed, else None."""
        first = self._first()
        return None if first is None or first[0] > now_ms else first[1]

    def first_key(self, number: int) -> bytes:
        """Return the key with the earliest deadline, in the bucket that `due_bucket` has named."""
        key: bytes = self._heaps[number][1]
        return key

    def next_ms(self) -> int | None:
        """Return the earliest deadline, None when there is none."""
        first = self._first()
        return None if first is None else first[0]

    def relocate(self, number: int, names: dict[bytes, bytes]) -> None:
        """Build a bucket anew in memory. `names` has the new objects of keys."""
        if self.by_bucket[number]:
            old = self.by_bucket[number].items()
            bucket = {names.get(key, key): relocated_number(ms) for key, ms in old}
            self.by_bucket[number], self._heaps[number] = bucket, _heap_of(bucket)

    def parts(self) -> list[Sized]:
        """Return its components, to be freed incrementally."""
        if not self._due_buckets:
            return []
        return [RemovedBuckets(self.by_bucket), RemovedBuckets(self._heaps), self._due_buckets]

    def _first(self) -> tuple[int, int] | None:
        """Discard stale entries until the earliest live (deadline, bucket) is on top."""
        due_buckets = self._due_buckets
        while due_buckets:
            first = due_buckets[0]
            number = first[1]
            bucket, heap = self.by_bucket[number], self._heaps[number]
            while heap and bucket.get(heap[1]) != heap[0]:
                _pop(heap)
            if heap and heap[0] == first[0]:
                return first
            heappop(due_buckets)
            if heap:
                heappush(due_buckets, (heap[0], number))
        return None

    def _push_bucket(self, deadline_ms: int, number: int) -> None:
        due_buckets = self._due_buckets
        heappush(due_buckets, (deadline_ms, number))
        if len(due_buckets) > self._buckets_max:
            due_buckets[:] = [(heap[0], at) for at, heap in enumerate(self._heaps) if heap]
            heapify(due_buckets)

    def _trim(self, number: int) -> None:
        """Rebuild a heap most of which is outdated. Its earliest entry can only become later."""
        bucket, heap = self.by_bucket[number], self._heaps[number]
        if len(heap) // 2 > 2 * len(bucket) + HEAP_SLACK:
            heap[:] = _heap_of(bucket)


def _heap_of(bucket: dict[bytes, Any]) -> list[Any]:
    pairs: list[Any] = [*zip(bucket.values(), bucket, strict=True)]
    heapify(pairs)
    return [*chain.from_iterable(pairs)]


def _is_before(heap: list[Any], at: int, other: int) -> bool:
    deadline_ms: int = heap[at]
    other_ms: int = heap[other]
    return deadline_ms < other_ms if deadline_ms != other_ms else heap[at + 1] < heap[other + 1]


def _swap(heap: list[Any], at: int, other: int) -> None:
    heap[at], heap[other] = heap[other], heap[at]
    heap[at + 1], heap[other + 1] = heap[other + 1], heap[at + 1]


def _push(heap: list[Any], deadline_ms: object, key: bytes) -> None:
    at = len(heap)
    heap.append(deadline_ms)
    heap.append(key)
    while at and _is_before(heap, at, parent := (at - 2) // 4 * 2):
        _swap(heap, at, parent)
        at = parent


def _pop(heap: list[Any]) -> None:
    at, end = 0, len(heap) - 2
    _swap(heap, 0, end)
    heap.pop()
    heap.pop()
    while (child := 2 * at + 2) < end:
        if child + 2 < end and _is_before(heap, child + 2, child):
            child += 2
        if not _is_before(heap, child, at):
            return
        _swap(heap, at, child)
        at = child

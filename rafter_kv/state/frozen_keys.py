"""The keys of a key space at one point in time, of which an image is made while commands go on."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, TypeVar

from rafter_kv.state.deadlines import NO_KEYS, Deadlines
from rafter_kv.state.removed import RemovedBuckets, dropped, free
from rafter_kv.values.collection import Value

Item = TypeVar("Item")

SNAPSHOT: Final = 0
REPLICA_CHECK: Final = 1
"""What keys are frozen for. Each purpose has at most one view at a time."""


class KeyBuckets:
    """Values and deadlines by bucket: the part of a key space that can be frozen."""

    __slots__ = ("buckets", "collection_count", "deadlines", "views")

    def __init__(self, bucket_count: int) -> None:
        self.buckets: list[dict[bytes, Value]] = [NO_KEYS] * bucket_count
        self.deadlines = Deadlines(bucket_count)
        self.collection_count = 0
        """The number of keys whose value is no string."""
        self.views: list[FrozenKeys | None] = [None, None]
        """By purpose. Another thread may close a view at any time."""

    @property
    def is_frozen(self) -> bool:
        """Whether any view is open."""
        return any(view is not None for view in self.views)

    @property
    def key_count(self) -> int:
        """Count the keys, those past their deadline and not yet removed included, as Redis does."""
        return sum(map(len, self.buckets))

    @property
    def expires_count(self) -> int:
        """Count the keys that have a deadline."""
        return len(self.deadlines)


class FrozenKeys:
    """The keys as they were when it was made, while the key space goes on changing.

    The owner's thread keeps what a key was before its first change. `bucket` may be called from
    another thread: a live bucket is copied, and what was kept put back into the copy. A change in
    between is kept before it happens, so it makes no difference. Close it when done.

    Keeping whole buckets would be simpler; but to copy one takes as long as a hundred changes, and
    a batch may touch all of them.
    """

    __slots__ = (
        "_cleared",
        "_deadlines",
        "_keyspace",
        "_originals",
        "collection_count",
        "expires_count",
        "key_count",
    )

    def __init__(self, keyspace: KeyBuckets) -> None:
        self._keyspace = keyspace
        # By bucket, and None once that is read: the value of each key that has changed, None if
        # it had none. The deadlines stand apart, since the collector of cycles would look at pairs.
        self._originals: list[dict[bytes, Value | None] | None] = [NO_KEYS] * len(keyspace.buckets)
        self._deadlines: dict[int, dict[bytes, int]] = {}
        # The buckets of values and of deadlines that were there when all keys were removed.
        self._cleared: tuple[list[dict[bytes, Value]], list[dict[bytes, int]]] | None = None
        self.key_count = keyspace.key_count
        self.expires_count = keyspace.expires_count
        self.collection_count = keyspace.collection_count

    def narrow(self, first: int, end: int) -> FrozenKeys:
        """Give up all buckets outside a range, and return this view."""
        self._originals[:first] = [None] * first
        self._originals[end:] = [None] * (len(self._originals) - end)
        return self

    def keep(self, number: int, key: bytes) -> None:
        """Keep a key of bucket `number` as it is before its first change. Owner's thread."""
        originals = self._originals[number]
        if originals is not None and key not in originals and self._cleared is None:
            if originals is NO_KEYS:
                # If the bucket is read at this moment, its keys are kept in vain until `close`.
                originals = self._originals[number] = {}
            keyspace = self._keyspace
            deadline_ms = keyspace.deadlines.by_bucket[number].get(key)
            if deadline_ms is not None:  # first: `bucket` takes it for kept once the value is
                self._deadlines.setdefault(number, {})[key] = deadline_ms
            originals[key] = keyspace.buckets[number].get(key)

    def keep_all(self) -> None:
        """Keep the buckets as they are, which are about to be replaced. Owner's thread."""
        if self._cleared is None:
            keyspace = self._keyspace
            self._cleared = [*keyspace.buckets], [*keyspace.deadlines.by_bucket]

    def bucket(self, number: int) -> tuple[dict[bytes, Value], dict[bytes, int]]:
        """Return the values and deadlines of one bucket as they were; once for each bucket.

        Collections among them stay as they are for as long as the frozen keys are open.

        Raises RuntimeError once it is closed, or given up for a later one.
        """
        keyspace = self._keyspace
        values = keyspace.buckets[number].copy()
        deadlines = keyspace.deadlines.by_bucket[number].copy()
        # Only now: whatever was changed in the copies is in here.
        cleared = self._cleared
        if cleared is not None:
            values, deadlines = cleared[0][number].copy(), cleared[1][number].copy()
        originals = self._originals[number]
        changed = {} if originals is None else originals.copy()
        self._originals[number] = None
        if self not in keyspace.views or originals is None:
            raise RuntimeError("these frozen keys were read, closed, or given up for later ones")
        kept_deadlines = self._deadlines.pop(number, {})
        for key, value in changed.items():
            _put_back(values, key, value)
            _put_back(deadlines, key, kept_deadlines.get(key))
        return values, deadlines

    def close(self, lazy_free: Callable[[list[Any]], None] = free) -> None:
        """Let the key space change without keeping anything. Closing twice is harmless."""
        for purpose, view in enumerate(self._keyspace.views):
            if view is self:
                self._keyspace.views[purpose] = None
        for number in range(len(self._originals)):
            originals, self._originals[number] = self._originals[number], None
            self._deadlines.pop(number, None)
            if originals:
                # A copy: the owner's thread may be keeping another key at this moment.
                large = dropped(list(originals.values()))
                del originals
                lazy_free(large)
        cleared, self._cleared = self._cleared, None
        if cleared is not None:
            # Copies: another thread may still be reading a bucket.
            parts = [RemovedBuckets([*cleared[0]]), RemovedBuckets([*cleared[1]])]
            del cleared
            lazy_free(parts)


def _put_back(bucket: dict[bytes, Item], key: bytes, item: Item | None) -> None:
    if item is None:
        bucket.pop(key, None)
    else:
        bucket[key] = item

"""Frees removed values incrementally.

Freeing a million objects at once would block all threads for a tenth of a second.
"""

from __future__ import annotations

from collections.abc import Iterable, Sized
from typing import Any

from rafter_core.slices import STEPS_PER_SLICE, freeing
from rafter_kv.data.state.giving_way import give_way
from rafter_kv.data.values.collection import Collection
from rafter_kv.data.values.packed_collection import PackedCollection


class RemovedBuckets:
    """The buckets of keys that are gone: their objects, pages, deadlines or usage records."""

    __slots__ = ("_buckets",)

    def __init__(self, buckets: list[Any]) -> None:
        """Keep the buckets that hold anything. They are not modified."""
        self._buckets: list[Any] = []
        empty: object = None
        for bucket in buckets:
            if bucket is empty:  # unused buckets share one object
                continue
            if bucket:
                self._buckets.append(bucket)
            else:
                empty = bucket

    def __len__(self) -> int:
        return len(self._buckets)

    def allocations(self) -> list[Sized]:
        """Return the rest, and the last bucket with its collections."""
        buckets = self._buckets
        if not buckets:
            return []
        found = _collections([*buckets[-1].values()] if isinstance(buckets[-1], dict) else [])
        for value in found:
            value.is_dropped = True  # a long reply may be the last to hold it
        return [self, *found, buckets.pop()]


class RemovedKeys:
    """Deleted keys that wait to be freed."""

    __slots__ = ("_keys",)

    def __init__(self, keys: dict[bytes, None]) -> None:
        """Take ownership of a dict, and empty it while freeing."""
        self._keys = keys

    def __len__(self) -> int:
        return len(self._keys)

    def allocations(self) -> list[Sized]:
        """Split off some keys; return the remainder and those keys."""
        keys = [self._keys.popitem()[0] for _ in range(min(len(self._keys), STEPS_PER_SLICE))]
        return [self, keys] if keys else []


def free(parts: list[Any]) -> None:
    """Empty the list one part at a time, so that other threads can run.

    For background threads; the loop uses `Slices.lazy_free`.
    """
    for _ in freeing(parts):
        give_way()


def dropped(values: Iterable[object]) -> list[Sized]:
    """Return the collections that no key refers to any more. Thread-safe."""
    return [value for value in _collections(values) if value.is_dropped]


def _collections(values: Iterable[object]) -> list[Collection]:
    return [
        value
        for value in values
        if isinstance(value, Collection) and not isinstance(value, PackedCollection)
    ]

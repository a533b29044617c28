"""Finds the slots that hold much more data than others, from a bounded sample of keys."""

from __future__ import annotations

from collections import Counter
from itertools import chain, islice
from typing import Final

from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.slots import slot_of

KEYS_MAX: Final = 1024
"""The size of the random sample. At most as many old keys are examined besides."""
SHARE_MIN: Final = 1 / 64
"""The part of its group's data from which a slot is large."""
_HITS_MIN: Final = 8
_KEY_BYTES_MAX: Final = 4096


def large_slots(databases: Databases) -> dict[int, int]:
    """Return the estimated bytes of the large slots of a group. Takes up to about 10 ms.

    Buckets are independent of slots, so the first buckets are a random sample, which reveals hash
    tags with many keys. Large values tend to be old, so the oldest one of each bucket is examined
    too. A large value that was created after many others may be missed.
    """
    keyspaces = [keyspace for _, keyspace in databases.numbered() if keyspace.used_bytes > 0]
    total_bytes = sum(keyspace.used_bytes for keyspace in keyspaces)
    least_bytes = total_bytes * SHARE_MIN
    found: Counter[int] = Counter()
    for keyspace in keyspaces:
        count = KEYS_MAX * keyspace.used_bytes // total_bytes
        table, buckets = keyspace.table, range(BUCKET_COUNT)
        sample = {*islice(chain.from_iterable(map(table.keys_in, buckets)), count)}
        oldest = islice(filter(None, map(table.oldest_object_in, buckets)), count)
        small: dict[int, list[int]] = {}
        for key in sample.union(oldest):
            if len(key) > _KEY_BYTES_MAX:
                continue
            size_bytes = keyspace.bytes_of(key, 0) or 0
            if size_bytes >= least_bytes:
                found[slot_of(key)] += size_bytes
            elif key in sample:
                small.setdefault(slot_of(key), []).append(size_bytes)
        keys = keyspace.key_count
        for slot, sizes in small.items():
            scale = keys / len(sample) if len(sizes) >= _HITS_MIN else 1
            found[slot] += round(sum(sizes) * scale)
    return {
        slot: min(size, total_bytes) for slot, size in sorted(found.items()) if size >= least_bytes
    }

"""The digest by which replicas are compared while they serve. See docs/guides/integrity.md.

It covers content, never representation: replicas may have built their state from different
snapshots, and with different versions. Nodes compare it, so a change needs a new feature level.
"""

from collections.abc import Iterable
from typing import Any, Final

import msgspec
from xxhash import xxh3_64, xxh3_64_intdigest

from rafter_core.slices import Incremental
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.kinds.registry import STATE_KINDS
from rafter_kv.data.state.removed import dropped
from rafter_kv.data.state.table.frozen_keys import REPLICA_CHECK, FrozenKeys
from rafter_kv.data.types.basic import STRING
from rafter_kv.data.types.registry import BY_CLASS
from rafter_kv.data.values.collection import Value
from rafter_kv.data.values.packed_collection import PackedCollection

STEP_BYTES: Final = 4096
"""Hashing this many bytes counts as one step, as a key or a member does."""
_MASK: Final = (1 << 64) - 1
_encode: Final = msgspec.msgpack.Encoder().encode


class StateDigest:
    """Freezes a range of buckets in all databases until `close`. Use it on the owner's thread.

    A state has one at a time, independently of snapshots and backups.
    """

    def __init__(self, databases: Databases, timestamp_ms: int, first: int, end: int) -> None:
        self._databases = databases
        self._timestamp_ms = timestamp_ms
        self._first = first
        self._end = end
        self._views = [
            (number, keyspace, keyspace.freeze(REPLICA_CHECK).narrow(first, end))
            for number, keyspace in databases.numbered()
        ]
        kinds = () if first else STATE_KINDS.values()
        self._state = [each for kind in kinds for each in kind.digest(databases)]
        self._table = databases.migration.table
        moving = databases.migration.moving
        self._hidden = moving if moving is not None and moving.is_hidden else None

    def compute(self) -> Incremental[int]:
        """Yield counts of steps, and return 64 bits. Call it once.

        Raises RuntimeError if it is closed, or if a snapshot has replaced the state.
        """
        total = xxh3_64_intdigest(b"" if self._table is None else self._table.pack())
        for name, content in self._state:
            total += yield from _value_digest(content, xxh3_64_intdigest(name))
        for database, _, keys in self._views:
            for number in range(self._first, self._end if keys.key_count else 0):
                total += yield from self._bucket_digest(database, keys, number)
                yield 1
        return total & _MASK

    def _bucket_digest(self, database: int, keys: FrozenKeys, number: int) -> Incremental[int]:
        values, deadlines = keys.bucket(number)
        total, hidden = 0, self._hidden
        try:
            for key in values:
                deadline_ms = deadlines.get(key)
                is_expired = deadline_ms is not None and deadline_ms <= self._timestamp_ms
                if not is_expired and (hidden is None or not hidden.has(key)):
                    seed = xxh3_64_intdigest(key, ((deadline_ms or 0) * 16 + database) & _MASK)
                    total += yield from _value_digest(values[key], seed)
                yield 1
        finally:
            large = dropped(values.values())
            values.clear()
            if large:
                self._databases.lazy_free(large)
        return total

    def close(self) -> None:
        """Unfreeze the keys, and incrementally free values that only this retained. Idempotent."""
        views, self._views = self._views, []
        for _, keyspace, keys in views:
            keys.close(keyspace.lazy_free)


def _value_digest(value: Value, seed: int) -> Incremental[int]:
    if isinstance(value, bytes) and len(value) <= STEP_BYTES:
        return xxh3_64_intdigest(value, seed)
    if isinstance(value, PackedCollection):
        value = value.unpack()
    data_type = BY_CLASS[type(value)]
    records: Iterable[Any] = data_type.digest(value)
    if data_type is STRING:
        digest = xxh3_64(seed=seed)
        for block in records:
            digest.update(block)
            yield len(block) // STEP_BYTES
        return digest.intdigest()
    total = seed = xxh3_64_intdigest(data_type.name.encode(), seed ^ 1)
    for record in records:
        packed = _encode(record)
        total += xxh3_64_intdigest(packed, seed)
        yield 1 + len(packed) // STEP_BYTES
    return total

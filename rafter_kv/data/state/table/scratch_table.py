"""The key table of an overlay while it has few keys: one dict, without hashing into buckets."""

from __future__ import annotations

from collections.abc import Sized
from typing import Final

from rafter_kv.data.state.removed import RemovedBuckets
from rafter_kv.data.state.table.key_table import (
    DEADLINE_BYTES,
    KEEP,
    KEY_BYTES,
    KeyTable,
    Replaced,
    as_replaced,
)
from rafter_kv.data.values.collection import Collection, Value

SCRATCH_KEYS_MAX: Final = 2048
"""Beyond this, growing or freeing one dict would take long."""


class ScratchTable(KeyTable):
    """Supports only counts and operations on single keys. For others, use `spread`."""

    __slots__ = ("_deadlines", "_values")

    def __init__(self) -> None:
        super().__init__(0)
        self._values: dict[bytes, Value] = {}
        self._deadlines: dict[bytes, int] = {}

    def spread(self) -> KeyTable:
        """Return an ordinary table with the same keys."""
        table = KeyTable()
        for key, value in self._values.items():
            table.put(key, value, self._deadline_of(key), False)
        return table

    def emptied(self) -> KeyTable:
        return ScratchTable()

    def bucket_of(self, key: bytes) -> int:  # noqa: ARG002 - overrides
        return 0

    def get_object(self, key: bytes) -> Value | None:
        return self._values.get(key)

    def get(self, key: bytes) -> Value | None:
        self.found_ms = self._deadline_of(key)
        return self._values.get(key)

    def put(
        self,
        key: bytes,
        value: Value,
        deadline_ms: int,
        may_inline: bool,  # noqa: ARG002 - overrides
    ) -> Collection | Replaced:
        old = self._values.get(key)
        if old is not None:
            self._count(key, old, -1)
        if not isinstance(value, bytes):
            value.counted_bytes = value.memory_bytes
        self._count(key, value, 1)
        self._values[key] = value
        if deadline_ms != KEEP:
            self._set_deadline(key, deadline_ms)
        return as_replaced(old)

    def pop(self, key: bytes) -> Value | None:
        value = self._values.get(key)
        if value is not None:
            del self._values[key]
            self._count(key, value, -1)
            self._set_deadline(key, 0)
        return value

    def bytes_of(self, key: bytes) -> int:
        value = self._values.get(key)
        if value is None:
            return 0
        size_bytes = len(value) if isinstance(value, bytes) else value.counted_bytes
        return len(key) + KEY_BYTES + size_bytes + (DEADLINE_BYTES if key in self._deadlines else 0)

    def allocations(self) -> list[Sized]:
        return [RemovedBuckets([self._values])]

    def _deadline_of(self, key: bytes) -> int:
        return self._deadlines.get(key, 0) if self._object_expiring else 0

    def _set_deadline(self, key: bytes, deadline_ms: int) -> None:
        if deadline_ms:
            self._deadlines[key] = deadline_ms
        elif self._object_expiring and key in self._deadlines:
            del self._deadlines[key]
        self._object_expiring = len(self._deadlines)

"""A hash: fields with values."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from rafter_kv.data.values.collection import PACKED_MEMBERS_MAX, packed_memory
from rafter_kv.data.values.packed_array import string_bytes
from rafter_kv.data.values.table_collection import TableCollection

_COLUMN_BYTES: Final = 13
"""The overhead of a member in columns."""
EMPTY_BYTES: Final = 500
FIELD_BYTES: Final = 170
"""The memory overhead per field."""


class HashValue(TableCollection):
    """Fields and values, both bytes. Read through `table`, and write only through these methods."""

    __slots__ = ()

    @property
    def size_bytes(self) -> int:
        return EMPTY_BYTES + FIELD_BYTES * len(self.table) + self._bytes

    @property
    def memory_bytes(self) -> int:
        if not self.table.has_columns:
            return self.size_bytes
        return (
            packed_memory(self._bytes, _COLUMN_BYTES * len(self.table)) + self.table.overhead_bytes
        )

    def take_array(self, data: bytes) -> bool:
        bucket = self.table.take_array(data, True, PACKED_MEMBERS_MAX)
        if bucket is not None:
            self._bytes = string_bytes(data, bucket.begin, 2 * bucket.count, 0)
        return bucket is not None

    def get(self, field: bytes) -> bytes | None:
        """Return the value of a field, None if it is not there."""
        value: bytes | None = self.table.get(field)
        return value

    def get_at(self, field: bytes, now_ms: int) -> bytes | None:  # noqa: ARG002 - overridden
        """Like `get`, but return None for an expired field."""
        value: bytes | None = self.table.get(field)
        return value

    def deadline_ms(self, field: bytes) -> int:  # noqa: ARG002 - overridden
        """Return the deadline of a field, 0 if it has none."""
        return 0

    def expired_count(self, now_ms: int) -> int:  # noqa: ARG002 - overridden
        """Count the fields that have expired and are not removed yet."""
        return 0

    def persist(self, field: bytes) -> bool:  # noqa: ARG002 - overridden
        """Remove the deadline of a field; return whether it had one."""
        return False

    def put(self, field: bytes, value: bytes) -> bool:
        """Set a field and keep its deadline; return whether it is new."""
        old: bytes | None = self.table.exchange(field, value)
        self._bytes += len(value) + (len(field) if old is None else -len(old))
        return old is None

    def remove(self, field: bytes) -> bool:
        """Remove a field; return whether it existed."""
        old: bytes | None = self.table.pop(field)
        if old is None:
            return False
        self._bytes -= len(field) + len(old)
        return True

    def fork(self) -> HashValue:
        other = HashValue(self.table.fork())
        other._bytes = self._bytes
        return other

    def image_parts(self) -> Iterator[list[Any]]:
        """Yield `[buckets, field, value, …]`, and then `[field, value, …]`."""
        return self.table.image_parts(self.table.bucket_count, 0)

    def take_part(self, part: list[Any]) -> None:
        first = len(part) % 2
        if first:
            self.table.begin_with(part[0])
        for field, value in zip(part[first::2], part[first + 1 :: 2], strict=True):
            if type(field) is not bytes or type(value) is not bytes:
                raise TypeError("fields and their values are bytes")
            self.table.restore(field, value)
            self._bytes += len(field) + len(value)

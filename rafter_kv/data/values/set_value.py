"""A set: members without values."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final

from rafter_kv.data.values.collection import PACKED_MEMBERS_MAX, packed_memory
from rafter_kv.data.values.packed_array import string_bytes
from rafter_kv.data.values.table import Lookup
from rafter_kv.data.values.table_collection import TableCollection

_COLUMN_BYTES: Final = 8
"""The overhead of a member in columns."""
EMPTY_BYTES: Final = 350
MEMBER_BYTES: Final = 95
"""The measured memory overhead per member."""
_PACKED_BYTES: Final = 8
"""The overhead per member when sizing a snapshot chunk."""


class SetValue(TableCollection):
    """Members, all bytes. Read through `table`, and write only through these methods."""

    __slots__ = ()

    def __init__(self, members: Iterable[bytes] = ()) -> None:
        super().__init__()
        for member in members:
            self.add(member)

    @property
    def size_bytes(self) -> int:
        return EMPTY_BYTES + MEMBER_BYTES * len(self.table) + self._bytes

    @property
    def memory_bytes(self) -> int:
        if not self.table.has_columns:
            return self.size_bytes
        return (
            packed_memory(self._bytes, _COLUMN_BYTES * len(self.table)) + self.table.overhead_bytes
        )

    def take_array(self, data: bytes) -> bool:
        bucket = self.table.take_array(data, False, PACKED_MEMBERS_MAX)
        if bucket is not None:
            self._bytes = string_bytes(data, bucket.begin, bucket.count, 0)
        return bucket is not None

    def has(self, member: bytes) -> bool:
        return self.table.get(member) is not None

    def replies_for(self, lookup: Lookup, members: list[bytes], _now_ms: int, /) -> list[Any]:
        """Return 1 for each member that is there, and 0 for any other."""
        return [int(lookup.get(member) is not None) for member in members]

    def add(self, member: bytes) -> bool:
        """Add a member; return whether it is new."""
        if not self.table.put(member, True):
            return False
        self._bytes += len(member)
        return True

    def remove(self, member: bytes) -> bool:
        """Remove a member; return whether it existed."""
        if self.table.pop(member) is None:
            return False
        self._bytes -= len(member)
        return True

    def fork(self) -> SetValue:
        other = SetValue()
        other.table = self.table.fork()
        other._bytes = self._bytes
        return other

    def image_parts(self) -> Iterator[list[Any]]:
        """Yield `[buckets, member, …]`, and then `[member, …]`."""
        return self.table.image_parts(self.table.bucket_count, _PACKED_BYTES)

    def take_part(self, part: list[Any]) -> None:
        members = iter(part)
        if part and type(part[0]) is int:
            self.table.begin_with(next(members))
        for member in members:
            if type(member) is not bytes:
                raise TypeError("members are bytes")
            self.table.restore(member, True)
            self._bytes += len(member)

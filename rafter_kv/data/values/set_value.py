"""A set: members without values."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sized
from typing import Any, Final

from rafter_kv.data.values.collection import (
    PACKED_MEMBERS_MAX,
    Collection,
    is_packed_part,
    packed_memory,
)
from rafter_kv.data.values.packed_array import OF_TABLE, string_bytes
from rafter_kv.data.values.table import Table

_COLUMN_BYTES: Final = 8
"""The overhead of a member in columns."""
EMPTY_BYTES: Final = 350
MEMBER_BYTES: Final = 95
"""The measured memory overhead per member."""
_PACKED_BYTES: Final = 8
"""The overhead per member when sizing a snapshot chunk."""


class SetValue(Collection):
    """Members, all bytes. Read through `table`, and write only through these methods."""

    __slots__ = ("_bytes", "table")

    def __init__(self, members: Iterable[bytes] = ()) -> None:
        super().__init__()
        self.table = Table()
        self._bytes = 0
        for member in members:
            self.add(member)

    def __len__(self) -> int:
        return len(self.table)

    @property
    def type_name(self) -> str:
        return "set"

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

    @property
    def is_packable(self) -> bool:
        return self.table.fits_array(self._bytes, PACKED_MEMBERS_MAX)

    @property
    def is_in_place(self) -> bool:
        return self.table.array is not None

    @property
    def needs_rest(self) -> bool:
        return not self.table.has_columns or self.is_packable

    def as_array(self) -> bytes | None:
        return self.table.as_array(1) if len(self.table) else None

    def take_array(self, data: bytes) -> bool:
        bucket = self.table.take_array(data, False, PACKED_MEMBERS_MAX)
        if bucket is not None:
            self._bytes = string_bytes(data, bucket.begin, bucket.count, 0)
        return bucket is not None

    def compact(self) -> None:
        self.table.compact(self._bytes, OF_TABLE)

    def has(self, member: bytes) -> bool:
        return self.table.get(member) is not None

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

    def packed_parts(self) -> Iterator[list[Any]]:
        return self.table.packed_parts(self._bytes) or self.image_parts()

    def take_packed_part(self, part: list[Any]) -> None:
        if is_packed_part(part):
            self._bytes += self.table.take_packed_part(part)
        else:
            self.take_part(part)

    def allocations(self) -> list[Sized]:
        return self.table.allocations()

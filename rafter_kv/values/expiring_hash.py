"""A hash whose fields may have deadlines. Other hashes pay nothing for them."""

from __future__ import annotations

from collections.abc import Iterator, Sized
from typing import Any, Final

from rafter_kv.costs import CHANGES_PER_PAGE, Incremental
from rafter_kv.values.collection import packed_memory
from rafter_kv.values.entry_order import EntryOrder
from rafter_kv.values.hash_value import EMPTY_BYTES, FIELD_BYTES, HashValue
from rafter_kv.values.table import Table

DEADLINE_MAX: Final = (1 << 46) - 1
"""The latest deadline of a field, as in Redis."""
_INDEX_BYTES: Final = 1100
_DEADLINE_BYTES: Final = 150


class ExpiringHash(HashValue):
    """A hash becomes one with its first deadline, and stays one.

    Deadlines are in group time; 0 stands for none. Expired fields stay in `table` until they are
    removed: only the methods that take the time hide them.
    """

    __slots__ = ("_deadlines", "_name_bytes", "_order")

    def __init__(self) -> None:
        super().__init__()
        self._deadlines = Table()
        self._order = EntryOrder()  # of (deadline, field)
        self._name_bytes = 0  # of the fields with a deadline; both indexes hold a copy

    def adopt(self, source: HashValue) -> None:
        """Take over the fields of a plain hash, which must not be used afterwards."""
        self.table, self._bytes = source.table, source._bytes

    @property
    def size_bytes(self) -> int:
        plain_bytes = EMPTY_BYTES + FIELD_BYTES * len(self.table) + self._bytes
        return plain_bytes + _INDEX_BYTES + _DEADLINE_BYTES * len(self._deadlines)

    @property
    def memory_bytes(self) -> int:
        if not self.table.is_packed:
            return self.size_bytes
        text_bytes = self._bytes + 2 * self._name_bytes
        return packed_memory(text_bytes, 16 * len(self) + _DEADLINE_BYTES * len(self._deadlines))

    def first_deadline_ms(self) -> int:
        return int(self._order.at(0)[0]) if len(self._deadlines) else 0

    def is_expired(self, now_ms: int) -> bool:
        return 0 < len(self._deadlines) == len(self.table) and self._order.at(-1)[0] <= now_ms

    def expired_count(self, now_ms: int) -> int:
        is_due = 0 < self.first_deadline_ms() <= now_ms
        return self._order.position((now_ms + 1, b"")) if is_due else 0

    def deadline_ms(self, field: bytes) -> int:
        deadline_ms: int = self._deadlines.get(field) or 0
        return deadline_ms

    def get_at(self, field: bytes, now_ms: int) -> bytes | None:
        return None if 0 < self.deadline_ms(field) <= now_ms else self.get(field)

    def set_deadline(self, field: bytes, deadline_ms: int) -> None:
        """Set the deadline of an existing field."""
        old_ms = self._deadlines.exchange(field, deadline_ms)
        if old_ms is not None:
            self._order.remove((old_ms, field))
        else:
            self._name_bytes += len(field)
        self._order.add((deadline_ms, field))

    def persist(self, field: bytes) -> bool:
        old_ms = self._deadlines.pop(field)
        if old_ms is not None:
            self._order.remove((old_ms, field))
            self._name_bytes -= len(field)
        return old_ms is not None

    def remove(self, field: bytes) -> bool:
        self.persist(field)
        return super().remove(field)

    def remove_expired(self, now_ms: int, count_max: int) -> int:
        """Remove up to `count_max` expired fields, earliest first, and return how many."""
        count = min(count_max, self.expired_count(now_ms))
        for _, field in self._order.cut(0, count) if count else []:
            self._deadlines.pop(field)
            self._name_bytes -= len(field)
            super().remove(field)
        return count

    def without_expired(self, now_ms: int) -> Incremental[HashValue]:
        """Return a copy without the expired fields."""
        other = self.fork()
        while other.remove_expired(now_ms, CHANGES_PER_PAGE):
            yield CHANGES_PER_PAGE * other.table.change_cost
        return other

    def fork(self) -> ExpiringHash:
        """See `Collection`. Both may be changed: fields expire while a script has a clone."""
        other = ExpiringHash()
        other._bytes, other._name_bytes = self._bytes, self._name_bytes
        table, deadlines, order = self.table, self._deadlines, self._order
        for each in (other, self):
            each.table, each._deadlines, each._order = table.fork(), deadlines.fork(), order.fork()
        return other

    def image_parts(self) -> Iterator[list[Any]]:
        """Yield `[buckets, field, value, deadline, …]`, and then `[field, value, deadline, …]`."""
        return self.table.image_parts(self.table.bucket_count, 0, self._deadlines)

    def packed_parts(self) -> Iterator[list[Any]]:
        """See `Collection`. The index of deadlines is rebuilt, so these are `image_parts`."""
        return self.image_parts()

    def take_part(self, part: list[Any]) -> None:
        first = len(part) % 3
        if first == 2:
            raise ValueError("each field has a value and a deadline")
        plain = part.copy()
        del plain[first + 2 :: 3]
        super().take_part(plain)
        for field, deadline_ms in zip(part[first::3], part[first + 2 :: 3], strict=True):
            if type(deadline_ms) is not int or deadline_ms < 0:
                raise TypeError("the deadline of a field is a number of milliseconds")
            if deadline_ms:
                self.set_deadline(field, deadline_ms)

    def allocations(self) -> list[Sized]:
        return self.table.allocations() + self._deadlines.allocations() + self._order.allocations()


def as_expiring(fields: HashValue) -> ExpiringHash:
    """Return the hash if it supports field deadlines, or else a replacement that does."""
    if isinstance(fields, ExpiringHash):
        return fields
    converted = ExpiringHash()
    converted.adopt(fields)
    return converted

"""A hash whose fields may have deadlines. Other hashes pay nothing for them."""

from __future__ import annotations

from collections.abc import Iterator, Sized
from typing import Any, Final

from mypy_extensions import i64

from rafter_core.slices import Incremental
from rafter_kv.costs import CHANGES_PER_PAGE
from rafter_kv.data.values.bucket import DictBucket
from rafter_kv.data.values.collection import packed_memory
from rafter_kv.data.values.columns import encode_exactly
from rafter_kv.data.values.hash_value import EMPTY_BYTES, FIELD_BYTES, HashValue
from rafter_kv.data.values.packed_array import decode, encode, end_of, first_offset, string_at
from rafter_kv.data.values.relocation import Relocation, relocated
from rafter_kv.data.values.sorted_set import SORTED_AT_ONCE_MAX, SortedSet
from rafter_kv.data.values.table import Lookup, Table

DEADLINE_MAX: Final = (1 << 46) - 1
"""The latest deadline of a field, as in Redis."""
_INDEX_BYTES: Final = 1100
_DEADLINE_BYTES: Final = 150
_PACKED_FIELDS_MAX: Final = 12
"""Unpacking builds the index of deadlines, so larger hashes keep it while they are idle."""
_ARRAYS_BYTES: Final = 900
_UNKNOWN: Final = -1
_UINT_8: Final = 0xCC
"""The msgpack type; the next three have 2, 4 and 8 bytes."""
_PENDING_MAX: Final = 32
"""The changes that a draft keeps out of its index; they enter it in one step."""


class ExpiringHash(HashValue):
    """A hash becomes one with its first deadline, and stays one.

    Deadlines are in group time; 0 stands for none. Expired fields stay in `table` until they are
    removed: only the methods that take the time hide them.
    """

    __slots__ = ("_deadlines", "_first_ms", "_has_draft", "_pending")

    def __init__(self, table: Table | None = None, deadlines: SortedSet | None = None) -> None:
        super().__init__(table)
        self._deadlines = SortedSet() if deadlines is None else deadlines
        self._first_ms = 0  # or _UNKNOWN
        self._has_draft = False
        # Only in a draft: deadlines that replace those in `_deadlines`, never the first one.
        self._pending: dict[bytes, int] | None = None

    def adopt(self, source: HashValue) -> None:
        """Take over the fields of a plain hash, which must not be used afterwards."""
        self.table, self._bytes = source.table, source._bytes

    @property
    def size_bytes(self) -> int:
        plain_bytes = EMPTY_BYTES + FIELD_BYTES * len(self.table) + self._bytes
        removed = [*self._pending.values()].count(0) if self._pending else 0
        return plain_bytes + _INDEX_BYTES + _DEADLINE_BYTES * (len(self._deadlines) - removed)

    @property
    def memory_bytes(self) -> int:
        deadlines, array = self._deadlines, self.table.array
        if array is None and not self.table.has_columns:
            return self.size_bytes
        index = deadlines.table.array
        index_bytes = deadlines.memory_bytes if index is None else len(index.data) + 2 * len(index)
        if array is not None:
            return _ARRAYS_BYTES + len(array.data) + index_bytes
        own_bytes = packed_memory(self._bytes, 13 * len(self)) + self.table.overhead_bytes
        return own_bytes + index_bytes

    @property
    def is_packable(self) -> bool:
        return len(self.table) <= _PACKED_FIELDS_MAX and super().is_packable

    @property
    def needs_rest(self) -> bool:
        return super().needs_rest or self._deadlines.needs_rest

    def as_array(self) -> bytes | None:
        items: list[Any] = [1]
        for field, value in self.table.items():
            items += (field, value, self.deadline_ms(field))
        return encode_exactly(items)

    def take_array(self, data: bytes) -> bool:
        """See `Collection`. It decodes the data, but sorts no deadlines."""
        items = decode(data)
        if items[0] != 1:
            return False
        fields: dict[bytes, Any] = {}
        deadlines: dict[bytes, Any] = {}
        for at in range(1, len(items), 3):
            field: bytes = items[at]
            value: bytes = items[at + 1]
            deadline_ms: int = items[at + 2]
            fields[field] = value
            self._bytes += len(field) + len(value)
            if deadline_ms:
                deadlines[field] = float(deadline_ms)
                self._first_ms = min(self._first_ms or deadline_ms, deadline_ms)
        self.table = Table(DictBucket(fields))
        self._deadlines.take_table(Table(DictBucket(deadlines)))
        return True

    def compact(self) -> None:
        super().compact()
        self._deadlines.compact()

    def first_deadline_ms(self) -> int:
        if self._first_ms == _UNKNOWN:
            deadlines = self._deadlines
            if len(deadlines) <= _PACKED_FIELDS_MAX:  # sorting them would take longer
                self._first_ms = int(min(deadlines.table.values(), default=0.0))
            else:
                self._first_ms = int(deadlines.order().end_score(False))
        return self._first_ms

    def is_expired(self, now_ms: int) -> bool:
        if self._pending and now_ms < self.first_deadline_ms():
            return False
        deadlines = self._settled()
        return 0 < len(deadlines) == len(self.table) and deadlines.order().end_score(True) <= now_ms

    def expired_count(self, now_ms: int) -> int:
        is_due = 0 < self.first_deadline_ms() <= now_ms
        return self._settled().order().position((now_ms + 1, b"")) if is_due else 0

    def deadline_ms(self, field: bytes) -> int:
        if self._pending and field in self._pending:
            return self._pending[field]
        return int(self._deadlines.score(field) or 0.0)

    def get_at(self, field: bytes, now_ms: int) -> bytes | None:
        is_due = 0 < self.first_deadline_ms() <= now_ms and 0 < self.deadline_ms(field) <= now_ms
        return None if is_due else self.get(field)

    def replies_for(self, lookup: Lookup, members: list[bytes], now_ms: int, /) -> list[Any]:
        if 0 < self.first_deadline_ms() <= now_ms:
            return [self.get_at(field, now_ms) for field in members]
        return super().replies_for(lookup, members, now_ms)

    def set_deadline(self, field: bytes, deadline_ms: int) -> None:
        """Set the deadline of an existing field."""
        if self._defer(field, deadline_ms):
            return
        first_ms, old = self._first_ms, self._settled().put(field, float(deadline_ms))
        if first_ms == 0 or deadline_ms <= first_ms:
            self._first_ms = deadline_ms
        elif old is not None and old <= first_ms:
            self._first_ms = _UNKNOWN

    def persist(self, field: bytes) -> bool:
        old_ms = self.deadline_ms(field)
        if old_ms and self._defer(field, 0):
            return True
        if 0 < old_ms <= self._first_ms:
            self._first_ms = _UNKNOWN
        return old_ms > 0 and self._settled().remove(field)

    def _defer(self, field: bytes, deadline_ms: int) -> bool:
        """Note the change of a deadline in a draft, if the first one stays; return whether so."""
        pending, deadlines = self._pending, self._deadlines
        if pending is None or len(pending) == _PENDING_MAX or deadlines.score(field) is None:
            return False
        if 0 < deadline_ms < self.first_deadline_ms() or field == deadlines.order().at(0)[1]:
            return False
        pending[field] = deadline_ms
        return True

    def _settled(self) -> SortedSet:
        """Return the index of deadlines, with all changes."""
        while self._pending:
            field, deadline_ms = self._pending.popitem()
            if deadline_ms:
                self._deadlines.put(field, float(deadline_ms))
            else:
                self._deadlines.remove(field)
        return self._deadlines

    def remove(self, field: bytes) -> bool:
        self.persist(field)
        return super().remove(field)

    def filters_faster(self, count: int) -> bool:  # noqa: ARG002 - see `TableCollection`
        """Never: only `remove` also removes the deadline."""
        return False

    def remove_expired(self, now_ms: int, count_max: int) -> int:
        """Remove up to `count_max` expired fields, earliest first, and return how many."""
        count = min(count_max, self.expired_count(now_ms))
        if count and self._has_draft:
            self._copy_on_write()
        for _, field in self._deadlines.remove_between(0, count) if count else []:
            self._first_ms = _UNKNOWN
            super().remove(field)
        return count

    def without_expired(self, now_ms: int) -> Incremental[HashValue]:
        """Return a copy without the expired fields."""
        other = self.fork()
        while other.remove_expired(now_ms, CHANGES_PER_PAGE):
            yield CHANGES_PER_PAGE * other.table.change_cost
        return other

    def fork(self) -> ExpiringHash:
        """See `Collection`. Both may be changed."""
        other = self._clone()
        self._copy_on_write()
        return other

    def draft(self) -> ExpiringHash:
        """Return a cheaper fork for uncommitted writes, which no other thread may read.

        While it is in use, only `remove_expired` may change the original.
        """
        other = self._clone()
        if len(self._deadlines) > SORTED_AT_ONCE_MAX:  # a smaller index may have no order
            other._pending = {}
        self._has_draft = True
        return other

    def _clone(self) -> ExpiringHash:
        other = ExpiringHash(self.table.fork(), self._settled().fork())
        other._bytes, other._first_ms = self._bytes, self._first_ms
        return other

    def _copy_on_write(self) -> None:
        self.table, self._deadlines = self.table.fork(), self._deadlines.fork()
        self._has_draft = False

    def image_parts(self) -> Iterator[list[Any]]:
        """Yield `[buckets, field, value, deadline, …]`, and then `[field, value, deadline, …]`."""
        return self.table.image_parts(self.table.bucket_count, 0, self._settled().table)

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

    def relocating(self) -> Relocation:
        yield from self.table.relocating(relocated)
        yield from self._deadlines.relocating()

    def allocations(self) -> list[Sized]:
        return self.table.allocations() + self._deadlines.allocations()


def as_expiring(fields: HashValue) -> ExpiringHash:
    """Return the hash if it supports field deadlines, or else a replacement that does."""
    if isinstance(fields, ExpiringHash):
        return fields
    converted = ExpiringHash()
    converted.adopt(fields)
    return converted


def first_packed_deadline(data: bytes) -> int:
    """Return the earliest deadline in a result of `as_array`, or 0, without decoding it."""
    first_ms: i64 = 0
    at: i64 = _number_end(data, first_offset(data))
    while at < len(data):
        at = end_of(data, end_of(data, at))
        end: i64 = _number_end(data, at)
        deadline_ms: i64 = 0
        if end - at > 1:
            at += 1
        while at < end:
            deadline_ms = (deadline_ms << 8) | data[at]
            at += 1
        if deadline_ms and (not first_ms or deadline_ms < first_ms):
            first_ms = deadline_ms
    return first_ms


def with_packed_deadline(data: bytes, field: bytes, deadline_ms: int) -> tuple[bytes, bytes] | None:
    """Return a result of `as_array` with a field's new deadline, and its value; None without it."""
    item = encode(field)
    size: i64 = len(item)
    at: i64 = _number_end(data, first_offset(data))
    while at < len(data):
        value_at: i64 = end_of(data, at)
        begin: int = end_of(data, value_at)
        end: int = _number_end(data, begin)
        may_match = value_at - at == size and data[value_at - 1] == item[size - 1]
        if may_match and string_at(data, at) == field:
            return data[:begin] + encode(deadline_ms) + data[end:], string_at(data, value_at)
        at = end
    return None


def _number_end(data: bytes, at: i64) -> i64:
    kind: i64 = data[at]
    return at + 1 if kind < _UINT_8 else at + 1 + (1 << (kind - _UINT_8))

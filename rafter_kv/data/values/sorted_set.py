"""A sorted set: members with scores, in the order of the scores.

A table holds the members and scores; a snapshot stores that and the encoding. The order is derived.
A packed set finds it for each command, and an idle set of some hundred members has an index into
its array. While the table is a dict, the order is discarded after many changes without a read, so
that only ordered reads pay for it.
"""

from __future__ import annotations

from collections.abc import Iterator, Sized
from itertools import chain
from math import copysign
from typing import Any, Final, TypeAlias

from librt.strings import BytesWriter

from rafter_core.slices import Incremental
from rafter_kv.costs import CHANGES_PER_PAGE, COPIED_PER_STEP, pages_of
from rafter_kv.data.values.collection import (
    LISTPACK_MEMBER_BYTES_MAX,
    LISTPACK_MEMBERS_MAX,
    PACKED_MEMBERS_MAX,
    is_packed_part,
    packed_memory,
)
from rafter_kv.data.values.columns import REPEATED_BYTES_MAX
from rafter_kv.data.values.entry_order import ORDER_PART, WHOLE_CHUNK_MIN, EntryOrder, Order
from rafter_kv.data.values.long_sort import sort_incrementally
from rafter_kv.data.values.member_bucket import MemberBucket
from rafter_kv.data.values.packed_array import OF_SCORES, string_bytes
from rafter_kv.data.values.packed_order import IndexedOrder, PackedOrder, indexed
from rafter_kv.data.values.relocation import Relocation, relocated
from rafter_kv.data.values.table import Table
from rafter_kv.data.values.table_collection import TableCollection
from rafter_kv.results import PAGE_VALUES, draining

_COLUMN_BYTES: Final = 30
"""The overhead of a member in columns."""
_SHARED_BYTES: Final = 56
"""The further overhead of a long member, which table and order share."""
_ORDER_BYTES: Final = 800
EMPTY_BYTES: Final = 420
MEMBER_BYTES: Final = 95
"""The measured memory overhead per member. The order needs as much again."""
UNSORTED_MAX: Final = 64
"""Up to this many members, the nominal size counts no order."""
SORTED_AT_ONCE_MAX: Final = 2048
"""Members that are sorted in one step: a millisecond."""
_CHANGES_SHARE: Final = 8
"""Beyond one change per this many members, sorting again is cheaper."""
_SCORE_BYTES: Final = 9
_INDEXED_MIN: Final = 32
_INDEXED_BYTES: Final = 600
_MEMBERS_PER_USE: Final = 4
"""An indexed array serves one more search per this many members, since decoding costs a sort."""
_DELETED_MAX: Final = 4096

Entry: TypeAlias = tuple[float, bytes]
"""Score and member: they compare as Redis orders them."""


class _Span:
    """The entries from one to another."""

    __slots__ = ("_first", "_high", "_last", "_low")

    def __init__(self, first: Entry, last: Entry) -> None:
        self._low, self._first = first
        self._high, self._last = last

    def marks(self, bucket: MemberBucket) -> bytes:
        """Return a byte for each member of a bucket: 1 if it is in the span, otherwise 0."""
        marks = BytesWriter()
        scores: list[float] = bucket.values()
        for at, score in enumerate(scores):
            is_before = score == self._low and bucket.member_at(at) < self._first
            is_after = score == self._high and bucket.member_at(at) > self._last
            marks.append(int(self._low <= score <= self._high and not is_before and not is_after))
        return marks.getvalue()


class SortedSet(TableCollection):
    """Members, which are bytes, with scores, which are never NaN.

    Read through `table` (member -> score) and `order`, and write only through these methods.
    """

    __slots__ = ("_changes", "_index", "_order", "is_compact")

    def __init__(self, table: Table | None = None) -> None:
        super().__init__(table)
        self.is_compact = True
        """Whether Redis would keep it as a listpack, which stores a score of -0 as 0. That ends for
        good with a member beyond the limits of a listpack, or when SORT converts the set."""
        self._order: EntryOrder | None = None
        self._index: IndexedOrder | None = None
        # Since the order was last used.
        self._changes = 0

    @property
    def size_bytes(self) -> int:
        count = len(self.table)
        places = count if count <= UNSORTED_MAX else 2 * count
        return EMPTY_BYTES + MEMBER_BYTES * places + self._bytes

    @property
    def memory_bytes(self) -> int:
        count = len(self.table)
        if self._index is not None and self.table.array is not None:
            return _INDEXED_BYTES + len(self._index.data) + len(self._index.offsets)
        if not self.table.has_columns or self._order is None or not self._order.is_compact:
            return self.size_bytes
        is_shared = self._bytes > REPEATED_BYTES_MAX * count
        text_bytes = self._bytes + (_SHARED_BYTES * count if is_shared else self._bytes)
        fixed_bytes = self.table.overhead_bytes + _ORDER_BYTES
        return packed_memory(text_bytes, _COLUMN_BYTES * count) + fixed_bytes

    @property
    def is_packable(self) -> bool:
        return self.table.fits_array(self._bytes, LISTPACK_MEMBERS_MAX)

    @property
    def needs_rest(self) -> bool:
        order = self._order
        if not self.table.has_columns or order is None or not order.is_compact:
            return True
        return self.table.fits_array(self._bytes, PACKED_MEMBERS_MAX)

    def as_array(self) -> bytes | None:
        return self.table.as_array(-1 if self.is_converted else 1) if len(self.table) else None

    def take_array(self, data: bytes) -> bool:
        bucket = self.table.take_array(data, True, LISTPACK_MEMBERS_MAX)
        if bucket is not None:
            self._bytes = string_bytes(data, bucket.begin, bucket.count, bucket.count)
            self.is_compact = data[bucket.begin - 1] == 1 and self._fits_listpack()
        return bucket is not None

    def compact(self) -> None:
        if len(self.table) > SORTED_AT_ONCE_MAX:
            return
        self.table.compact(self._bytes, OF_SCORES)
        bucket, index = self.table.array, self._index
        self._index = None
        if not self.table.has_columns:
            self._order = None
        elif self._order is None or not self._order.is_compact:
            self._sort().compact()  # anew, to share the long members of the table
        if bucket is not None and bucket.count > _INDEXED_MIN:
            data = bucket.data
            is_valid = index is not None and index.data == data
            self._index = IndexedOrder(data, index.offsets) if index and is_valid else indexed(data)
            bucket.rest(bucket.count // _MEMBERS_PER_USE)

    def order(self) -> Order:
        """Return all entries in their order, for reading until the next change."""
        self._changes = 0
        if self._order is not None:
            return self._order
        bucket = self.table.array
        if bucket is not None and self._index is not None:
            return self._index
        if bucket is None or bucket.is_outgrown:
            return self._sort()
        bucket.use(2)
        return PackedOrder(bucket.data, bucket.count)

    def order_for_many(self) -> Order:
        """Like `order`, for a command that searches it about ten times."""
        order = self.order()
        bucket = self.table.array
        return indexed(bucket.data) if bucket is not None and type(order) is PackedOrder else order

    def _sort(self) -> EntryOrder:
        self._index = None
        order = self._order = EntryOrder([(score, member) for member, score in self.table.items()])
        return order

    def score(self, member: bytes) -> float | None:
        """Return the score of a member, None if it is not there."""
        score: float | None = self.table.get(member)
        return score

    def put(self, member: bytes, score: float) -> float | None:
        """Set a member's score; return the previous score, or None if it is new.

        As in Redis, 0 and -0 do not replace each other, and -0 is 0 if the set `is_compact`.
        """
        old: float | None = self.table.exchange(member, score)
        if old is None:
            self._count(member)
        elif old == score:
            if score == 0.0:
                self.table.put(member, old)  # its sign stays
            return old
        if score == 0.0 and self.is_compact and copysign(1.0, score) < 0:
            score = 0.0
            self.table.put(member, score)
        if self._index is not None:
            self._follow(self._index, member, old, score)
        elif self._order is not None:
            order = self._order_to_change()
            if order is not None:
                if old is not None:
                    order.remove((old, member))
                    member = self._shared(member)
                order.add((score, member))
        elif len(self.table) > SORTED_AT_ONCE_MAX and not self.table.is_gathering:
            self.order()
        return old

    def gather(self, count: int) -> None:
        self.table.gather(count)
        if self.table.is_gathering:
            self._order = self._index = None

    def settle(self) -> Incremental[None]:
        if self._order is None and len(self.table) > SORTED_AT_ONCE_MAX:
            yield from self._build_order(None)
        yield from self.table.settle()

    def _follow(
        self, index: IndexedOrder, member: bytes, old: float | None, new: float | None
    ) -> None:
        """Apply a change of the table to the index, or drop it if the array was decoded."""
        bucket = self.table.array
        self._index = None if bucket is None else index.changed(bucket.data, member, old, new)

    def _shared(self, member: bytes) -> bytes:
        """Return the table's object for a long member, so that it is in memory only once."""
        return self.table.stored(member) if len(member) > REPEATED_BYTES_MAX else member

    def _count(self, member: bytes) -> None:
        """Account for a member that was added to the table."""
        self._bytes += len(member)
        if self.is_compact and (
            len(member) > LISTPACK_MEMBER_BYTES_MAX or len(self.table) > LISTPACK_MEMBERS_MAX
        ):
            self.is_compact = False

    def _fits_listpack(self) -> bool:
        table = self.table
        return len(table) <= LISTPACK_MEMBERS_MAX and not table.has_longer(
            LISTPACK_MEMBER_BYTES_MAX
        )

    @property
    def is_converted(self) -> bool:
        """Whether it is not compact although a new set with the same members would be."""
        return not self.is_compact and self._fits_listpack()

    def settle_zeros(self) -> None:
        """Turn -0 into 0 where `put` would; for a set that `adopt` has made."""
        if self.is_compact:
            for member in [member for member, score in self.table.items() if score == 0.0]:
                self.table.put(member, 0.0)
                self._order = self._index = None

    def take_table(self, table: Table) -> None:
        """Like `adopt`, for up to SORTED_AT_ONCE_MAX members."""
        self.table = table
        self.is_compact = self.is_compact and len(table) <= LISTPACK_MEMBERS_MAX
        for member in table.members():
            self._count(member)

    def adopt(self, table: Table, ordered: list[list[Any]] | None = None) -> Incremental[None]:
        """Take over a table of members and scores. The set must not have counted any member.

        A caller that has the entries in their order passes them in pages, which are consumed.
        """
        if len(table) <= SORTED_AT_ONCE_MAX:
            self.take_table(table)
            return
        self.table, self.is_compact = table, False
        size_bytes = yield from self._build_order(ordered)
        self._bytes += size_bytes

    def _build_order(self, ordered: list[list[Any]] | None) -> Incremental[int]:
        """Make the order of a large table, as in `adopt`; return the length of all members."""
        table, size_bytes = self.table, 0
        if ordered is None:
            pages: list[list[Any]] = []
            for entries in pages_of(zip(table.values(), table.members(), strict=True)):
                pages.append(entries)
                yield len(entries) // 2
            ordered = yield from sort_incrementally(pages)
        order = self._order = EntryOrder()
        chunk: list[Any] = []
        for page in draining(ordered):
            chunk += page
            for entry in page:
                member: bytes = entry[1]
                size_bytes += len(member)
            if len(chunk) >= WHOLE_CHUNK_MIN or len(order) + len(chunk) == len(table):
                order.append_sorted(chunk)
                chunk = []
            yield len(page) // 2
        return size_bytes

    def remove(self, member: bytes) -> bool:
        """Remove a member; return whether it existed."""
        score: float | None = self.table.pop(member)
        if score is None:
            return False
        self._bytes -= len(member)
        if self._index is not None:
            self._follow(self._index, member, score, None)
        order = self._order_to_change()
        if order is not None:
            order.remove((score, member))
        return True

    def _filter(self, chosen: set[bytes]) -> Incremental[None]:
        yield from super()._filter(chosen)
        if self._order is not None:
            yield from self._order.filter(chosen)

    def between(self, start: int, stop: int, is_reverse: bool) -> Iterator[Entry]:
        """Iterate over the entries from position `start` to before `stop` of the order.

        Begins at the end if `is_reverse`. Only a fork may be changed meanwhile.
        """
        return chain.from_iterable(self.pages_between(start, stop, is_reverse))

    def pages_between(self, start: int, stop: int, is_reverse: bool) -> Iterator[list[Entry]]:
        """Like `between`, in lists of up to half a page of values."""
        order, size = self.order(), PAGE_VALUES // 2
        for done in range(0, stop - start, size):
            if is_reverse:
                end = stop - done
                yield order.between(max(start, end - size), end)[::-1]
            else:
                begin = start + done
                yield order.between(begin, min(begin + size, stop))

    def remove_between(self, start: int, stop: int, searched: Order | None = None) -> list[Entry]:
        """Remove the entries from position `start` to before `stop` of the order; return them.

        A caller that has just found the positions in `order` passes that, which saves time.
        """
        order = self.order() if searched is None else searched
        entries: list[Entry] = (
            order.cut(start, stop) if isinstance(order, EntryOrder) else order.between(start, stop)
        )
        self.table.expect(len(entries))
        for score, member in entries:
            self.table.pop(member)
            self._bytes -= len(member)
            if self._index is not None:
                self._follow(self._index, member, score, None)
        return entries

    def discard_between(
        self, start: int, stop: int, searched: Order | None = None
    ) -> Incremental[None]:
        """Like `remove_between`, for any number of entries, which it does not return."""
        order, count = self._order, stop - start
        if order is None or not self.filters_faster(count):
            for left in range(count, 0, -CHANGES_PER_PAGE):
                size = min(left, CHANGES_PER_PAGE)
                self.remove_between(start, start + size, searched)
                searched = None  # the set has changed
                yield size * self.table.change_cost
            return
        span = _Span(order.at(start), order.at(stop - 1))
        removed_bytes = yield from self.table.filter(span.marks)
        self._bytes -= removed_bytes
        for left in range(count, 0, -_DELETED_MAX):
            order.delete(start, min(left, _DELETED_MAX))
            yield _DELETED_MAX // COPIED_PER_STEP

    def fork(self) -> SortedSet:
        other = SortedSet(self.table.fork())
        other._bytes, other._index = self._bytes, self._index
        other.is_compact = self.is_compact
        other._order = None if self._order is None else self._order.fork()
        return other

    def image_parts(self) -> Iterator[list[Any]]:
        """Yield `[buckets, member, score, …]`, and then `[member, score, …]`.

        The number of buckets is negative if the set `is_converted`.
        """
        buckets = self.table.bucket_count
        return self.table.image_parts(-buckets if self.is_converted else buckets, _SCORE_BYTES)

    def take_part(self, part: list[Any]) -> None:
        """See `Collection`. The order is built incrementally, to avoid one long sort."""
        first = len(part) % 2
        if first:
            self.table.begin_with(abs(part[0]))
            self.is_compact = part[0] > 0
        for member, score in zip(part[first::2], part[first + 1 :: 2], strict=True):
            if type(member) is not bytes or type(score) is not float or score != score:
                raise TypeError("members are bytes, and scores are doubles but not NaN")
            self.table.restore(member, score)
            self._count(member)
            if self._order is not None:
                self._order.add((score, member))
            elif len(self.table) > SORTED_AT_ONCE_MAX:
                self.order()

    def packed_parts(self) -> Iterator[list[Any]]:
        parts = self.table.packed_parts(self._bytes)
        if parts is None or len(self.table) <= SORTED_AT_ONCE_MAX:
            return self.image_parts()
        assert self._order is not None, "a large set always has its order"
        return chain(parts, self._order.packed_parts())

    def take_packed_part(self, part: list[Any]) -> None:
        if not is_packed_part(part):
            self.take_part(part)
        elif part[0] != ORDER_PART:
            self._bytes += self.table.take_packed_part(part)
        else:
            if self._order is None:
                self._order, self.is_compact = EntryOrder(), False
            long = [self._shared(member) for member in self.table.take_long()]
            self._order.take_packed_part(part, long)

    def relocating(self) -> Relocation:
        yield from self.table.relocating(relocated if self._order is None else None)
        if self._order is not None:  # it shares the long members with the table
            yield from self._order.relocating(self.table.relocate_member)

    def allocations(self) -> list[Sized]:
        order = self._order
        return [*self.table.allocations(), *([] if order is None else order.allocations())]

    def _order_to_change(self) -> EntryOrder | None:
        """Return the order if a change must update it. It may be discarded instead."""
        order, count = self._order, len(self.table)
        if order is None or count > SORTED_AT_ONCE_MAX or order.is_compact:
            return order
        self._changes += 1
        if _CHANGES_SHARE * self._changes > count:
            self._order = order = None
        return order

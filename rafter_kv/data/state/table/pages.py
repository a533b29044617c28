"""The records of a keyspace. Each bucket is a linear hash table of immutable pages.

A write replaces one page. Pages split and merge one at a time, so replicas may have different
layouts, and no replicated result may depend on the order of records.
"""

from __future__ import annotations

from collections.abc import Sized
from typing import Final

from mypy_extensions import i64

from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.data.state.table.min_tree import MinTree
from rafter_kv.data.state.table.records import (
    CODES,
    NEVER,
    checked_end_of,
    code_at,
    deadline_at,
    earliest_ms,
    end_of,
    find,
    key_at,
    kind_at,
    select_slots,
    slot_at,
    split_by_code,
    with_data,
)
from rafter_kv.data.types.data_type import STRING_KIND
from rafter_kv.data.values.untracked import untracked

PAGE_BYTES_MAX: Final = 16 << 10
"""No write makes a page larger, even if hashes collide."""
BLOCK_BITS: Final = 5
"""Keys are also counted per 32 buckets, so that a search can skip them together."""
_PAGE_LOAD: Final = 2048
_RECORD_LOAD: Final = 128
"""The load of a record is this plus its size. A page splits when the average exceeds _PAGE_LOAD."""


def memory_of(size_bytes: int) -> int:
    """Estimate the memory of a record, with its share of page, index and allocator overhead."""
    return size_bytes + (size_bytes >> 3) + 8


class PageBucket:
    """The pages of one bucket, and the earliest deadline of each."""

    __slots__ = ("block", "count", "deadlines", "expiring", "mask", "pages", "size_bytes")

    def __init__(self) -> None:
        self.pages = [b""]
        self.mask = 1
        """The bits of a code that select a page."""
        self.block = self.count = self.expiring = self.size_bytes = 0
        self.deadlines = MinTree()

    def __len__(self) -> int:
        return self.count

    def allocations(self) -> list[Sized]:
        """Return the parts to free incrementally."""
        return [self.pages]

    def copy_pages(self) -> list[bytes]:
        """Return the pages. Any thread may call this, even during a split or merge."""
        pages = self.pages.copy()
        last = len(pages) - 1
        if last:  # its records may also be in its sibling
            bit = 1 << (last.bit_length() - 1)
            pages[last - bit] = split_by_code(pages[last - bit], bit)[0]
        return pages

    def add_keys(self, keys: list[bytes], first: int, end: int, now_ms: int) -> None:
        """Append to `keys` those in a range of codes that have not expired at `now_ms`."""
        for page in self.pages:
            at: i64 = 0
            while at < len(page):
                is_in_range = first <= code_at(page, at) < end
                if is_in_range and not 0 < deadline_at(page, at) <= now_ms:
                    keys.append(key_at(page, at))
                at = end_of(page, at)

    def count_slots(self, mask: bytes) -> int:
        """Count the records whose slot has a 1 in `mask`."""
        count = 0
        for page in self.pages:
            at = 0
            while at < len(page):
                count += mask[slot_at(page, at)]
                at = end_of(page, at)
        return count

    def earliest_keys(self) -> list[bytes]:
        """Return the keys that have the earliest deadline."""
        keys: list[bytes] = []
        for index in self.deadlines.earliest(CODES):
            page, at = self.pages[index], 0
            while at < len(page):
                if deadline_at(page, at) == self.deadlines.minimum:
                    keys.append(key_at(page, at))
                at = end_of(page, at)
        return keys

    def balance(self) -> None:
        """Split or merge pages until their number suits the load."""
        load = self.size_bytes + _RECORD_LOAD * self.count
        while load > _PAGE_LOAD * len(self.pages) and len(self.pages) < CODES:
            self._split()
        while 2 * load < _PAGE_LOAD * (len(self.pages) - 1):
            self._merge()

    def append(self, page: bytes) -> None:
        """Add a page without counting its records."""
        self.pages.append(page)
        if len(self.pages) > self.mask:
            self.mask = 2 * self.mask + 1
            untracked(self.pages)
        if self.expiring:
            self.deadlines.set(len(self.pages) - 1, earliest_ms(page))

    def _split(self) -> None:
        bit = (self.mask + 1) >> 1
        index = len(self.pages) - bit
        staying, leaving = split_by_code(self.pages[index], bit)
        self.append(leaving)  # first: see `copy_pages`
        self.pages[index] = staying
        if self.expiring:
            self.deadlines.set(index, earliest_ms(staying))

    def _merge(self) -> None:
        pages, deadlines, last = self.pages, self.deadlines, len(self.pages) - 1
        self.mask = (1 << last.bit_length()) - 1
        index = last & (self.mask >> 1)
        pages[index] += pages[last]  # first: see `copy_pages`
        pages.pop()
        deadlines.set(index, min(deadlines.get(index), deadlines.get(last)))
        deadlines.set(last, NEVER)
        deadlines.shrink(last)


_NO_PAGES: Final = PageBucket()
_NO_BUCKETS: Final = [_NO_PAGES] * BUCKET_COUNT
"""Never changed. They make an empty table cheap, as each overlay has one."""


def page_index(code: int, mask: int, page_count: int) -> int:
    """Return the page of a code. `mask` is the smallest 2**n - 1 that is at least `page_count`."""
    index = code & mask
    return index if index < page_count else code & (mask >> 1)


class PageTable:
    """All buckets, with a cursor: `seek` selects the record that `replace` changes."""

    __slots__ = (
        "_due",
        "_due_ms",
        "_due_number",
        "_index",
        "_number",
        "at",
        "block_counts",
        "buckets",
        "collections",
        "count",
        "deadlines",
        "expiring",
        "page",
        "used_bytes",
    )

    def __init__(self) -> None:
        self.buckets = _NO_BUCKETS
        self.block_counts = [0] * (BUCKET_COUNT >> BLOCK_BITS)
        """The keys in each block of consecutive buckets. `KeyTable` adds its objects."""
        self.count = self.expiring = self.collections = self.used_bytes = 0
        self.deadlines = MinTree()
        """The earliest deadline of each bucket."""
        self.page = b""
        self.at = -1
        self._number = self._index = 0
        # The keys of one bucket with one deadline, in descending order. Valid unless empty.
        self._due: list[bytes] = []
        self._due_ms = self._due_number = 0

    def seek(self, number: int, code: int, key: bytes) -> bool:
        """Move the cursor to a key. If it has a record, return True and set `page` and `at`."""
        bucket = self.buckets[number]
        self._number = number
        self._index = page_index(code, bucket.mask, len(bucket.pages))
        self.page = bucket.pages[self._index]
        self.at = find(self.page, code, key)
        return self.at >= 0

    def replace(self, record: bytes) -> bool:
        """Give the key at the cursor a record, or none for b"". This invalidates the cursor.

        Returns False, and changes nothing, if the page is full.
        """
        page, at = self.page, self.at
        if record and len(page) + len(record) > PAGE_BYTES_MAX:
            return False
        bucket, old_ms, new_ms = self._open(self._number), 0, 0
        if at < 0:
            bucket.pages[self._index] = page + record
        else:
            old_ms = self._count(bucket, page, at, -1)
            bucket.pages[self._index] = b"%b%b%b" % (page[:at], record, page[end_of(page, at) :])
        if record:
            new_ms = self._count(bucket, record, 0, 1)
        if old_ms != new_ms:
            self._change_deadline(bucket, old_ms, new_ms)
        bucket.balance()
        return True

    def overwrite(self, kind: int, data: bytes, deadline_ms: int) -> bool:
        """Do as `replace` if the header at the cursor stays as it is; return whether it does."""
        page, at = self.page, self.at
        if at < 0 or kind_at(page, at) != kind or deadline_at(page, at) != deadline_ms:
            return False
        changed = with_data(page, at, data)
        if changed is not None:
            self.buckets[self._number].pages[self._index] = changed
        return changed is not None

    def first_due(self) -> tuple[int, int, bytes]:
        """Return the lowest (deadline, bucket, key). Some record must have a deadline."""
        deadline_ms, number = self.deadlines.minimum, self.deadlines.earliest(1)[0]
        if not self._due or self._due_ms != deadline_ms or self._due_number != number:
            self._due = sorted(self.buckets[number].earliest_keys(), reverse=True)
            self._due_ms, self._due_number = deadline_ms, number
        return deadline_ms, number, self._due[-1]

    def load(self, number: int, first: int, pages: list[bytes]) -> None:
        """Add pages from `copy_pages` to a bucket, from index `first` on. Raises ValueError."""
        bucket = self._open(number)
        if not first and not bucket.count:
            bucket.pages.clear()
        if first != len(bucket.pages) or not 0 < len(pages) <= CODES - first:
            raise ValueError(f"the pages of bucket {number} are out of order")
        for page in pages:
            self._count_all(bucket, page, 1)
            bucket.append(page)
        self.deadlines.set(number, bucket.deadlines.minimum)

    def remove_slots(self, number: int, mask: bytes) -> None:
        """Remove the records of a bucket whose slot has a 1 in `mask`."""
        bucket = self.buckets[number]
        for index, page in enumerate(bucket.pages):
            rest = select_slots(page, mask, 0)
            if len(rest) < len(page):
                self._count_all(bucket, page, -1)
                self._count_all(bucket, rest, 1)
                bucket.pages[index] = rest
                bucket.deadlines.set(index, earliest_ms(rest))
        bucket.balance()
        self.deadlines.set(number, bucket.deadlines.minimum)
        self._due = []

    def _open(self, number: int) -> PageBucket:
        bucket = self.buckets[number]
        if bucket is _NO_PAGES:
            if self.buckets is _NO_BUCKETS:
                self.buckets = _NO_BUCKETS.copy()
            bucket = self.buckets[number] = PageBucket()
            bucket.block = number >> BLOCK_BITS
        return bucket

    def _count_all(self, bucket: PageBucket, page: bytes, sign: int) -> None:
        at = 0
        while at < len(page):
            end = checked_end_of(page, at)
            self._count(bucket, page, at, sign)
            at = end

    def _count(self, bucket: PageBucket, page: bytes, at: int, sign: int) -> int:
        """Add a record to the totals, or with -1 subtract it; return its deadline."""
        size_bytes = end_of(page, at) - at
        bucket.count += sign
        bucket.size_bytes += size_bytes if sign > 0 else -size_bytes
        self.count += sign
        self.block_counts[bucket.block] += sign
        self.used_bytes += memory_of(size_bytes) if sign > 0 else -memory_of(size_bytes)
        if kind_at(page, at) != STRING_KIND:
            self.collections += sign
        deadline_ms = deadline_at(page, at)
        if deadline_ms:
            bucket.expiring += sign
            self.expiring += sign
        return deadline_ms

    def _change_deadline(self, bucket: PageBucket, old_ms: int, new_ms: int) -> None:
        """Update the indexes for the key at the cursor, which still has the old page."""
        due = self._due
        if due and self._number == self._due_number:
            if old_ms == self._due_ms and key_at(self.page, self.at) == due[-1]:
                due.pop()
            elif self._due_ms in (old_ms, new_ms):
                due.clear()
        page_ms = earliest_ms(bucket.pages[self._index])  # cheaper than a cache miss in the tree
        if new_ms == page_ms or 0 < old_ms < page_ms:
            bucket.deadlines.set(self._index, page_ms)
            self.deadlines.set(self._number, bucket.deadlines.minimum)

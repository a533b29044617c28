"""A point-in-time view of a keyspace, which another thread can read while commands go on."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from rafter_kv.data.state.deadlines import NO_KEYS
from rafter_kv.data.state.removed import dropped, free
from rafter_kv.data.state.table.hashing import BUCKET_COUNT, CODE_SHIFT, rank_of
from rafter_kv.data.state.table.key_table import KeyTable
from rafter_kv.data.state.table.pages import page_index
from rafter_kv.data.state.table.records import decode, end_of, find
from rafter_kv.data.values.collection import Value
from rafter_kv.data.values.untracked import untracked

SNAPSHOT: Final = 0
REPLICA_CHECK: Final = 1
"""The purposes of frozen views. Each has at most one view at a time."""
_UNAVAILABLE: Final = "these frozen keys were read, closed, or given up for later ones"


class FrozenKeys:
    """The keys of a table as they were when the view was made. Close it when done.

    The owner's thread calls `keep` before it changes a key or its representation. A reader copies
    the live bucket, and then overrides the keys that were kept, so a concurrent change is harmless.

    Keeping pages would be simpler, but writes to an eighth of the keys would then duplicate most
    of the data.
    """

    __slots__ = (
        "_deadlines",
        "_originals",
        "_table",
        "_views",
        "collection_count",
        "expires_count",
        "key_count",
    )

    def __init__(self, table: KeyTable, views: list[FrozenKeys | None]) -> None:
        """Create a view that is valid while it is in `views`."""
        self._table: KeyTable | None = table
        self._views = views
        # By bucket, and None once that is read: the value of each key that has changed, None if
        # it had none. The deadlines are separate, since the garbage collector would track pairs.
        self._originals: list[dict[bytes, Value | None] | None] = [NO_KEYS] * BUCKET_COUNT
        self._deadlines: dict[int, dict[bytes, int]] = {}
        self.key_count = table.key_count
        self.expires_count = table.expires_count
        self.collection_count = table.collection_count

    def narrow(self, first: int, end: int) -> FrozenKeys:
        """Release all buckets outside a range, and return this view."""
        self._originals[:first] = [None] * first
        self._originals[end:] = [None] * (BUCKET_COUNT - end)
        return self

    def keep(self, key: bytes) -> None:
        """Preserve a key before its first change. For the owner's thread."""
        table = self._table
        if table is None or table.is_retired:
            return
        number = table.bucket_of(key)
        originals = self._originals[number]
        if originals is not None and key not in originals:
            if originals is NO_KEYS:
                # If the bucket is being read, its keys are kept needlessly until `close`.
                empty: dict[bytes, Value | None] = {}
                originals = self._originals[number] = untracked(empty)
            value = table.get(key)
            if table.found_ms:  # first: a reader takes the key as kept once it sees the value
                deadlines = self._deadlines.get(number)
                if deadlines is None:
                    deadlines = {}
                    self._deadlines[number] = untracked(deadlines)
                deadlines[key] = table.found_ms
            originals[key] = value

    def packed_bucket(
        self, number: int
    ) -> tuple[list[bytes], dict[bytes, Value], dict[bytes, int]]:
        """Return the pages of a bucket, and the values and deadlines of its other keys.

        Collections stay unchanged while the view is open. Raises RuntimeError if the bucket was
        already read, or if the view was closed or replaced.
        """
        table = self._table
        if table is None:
            raise RuntimeError(_UNAVAILABLE)
        pages = table.pages.buckets[number].copy_pages()
        values = table.objects[number].copy()
        deadlines = table.object_deadlines.by_bucket[number].copy()
        originals = self._originals[number]  # only now: it covers all changes in the copies
        changed = {} if originals is None else originals.copy()
        self._originals[number] = None
        if self not in self._views or originals is None:
            raise RuntimeError(_UNAVAILABLE)
        for key, value in changed.items():
            _remove_record(pages, key)
            deadlines.pop(key, None)
            if value is None:
                values.pop(key, None)
            else:
                values[key] = value
        deadlines.update(self._deadlines.pop(number, {}))
        return pages, values, deadlines

    def bucket(self, number: int) -> tuple[dict[bytes, Value], dict[bytes, int]]:
        """Like `packed_bucket`, but return the values and deadlines of all keys."""
        pages, values, deadlines = self.packed_bucket(number)
        for page in pages:
            for key, value, deadline_ms in decode(page):
                values[key] = value
                if deadline_ms:
                    deadlines[key] = deadline_ms
        return values, deadlines

    def close(self, lazy_free: Callable[[list[Any]], None] = free) -> None:
        """Stop keeping keys, and free what only this view holds. Idempotent."""
        for purpose, view in enumerate(self._views):
            if view is self:
                self._views[purpose] = None
        for number in range(BUCKET_COUNT):
            originals, self._originals[number] = self._originals[number], None
            self._deadlines.pop(number, None)
            if originals:
                # A copy: the owner's thread may be keeping another key at this moment.
                large = dropped(list(originals.values()))
                del originals
                lazy_free(large)
        table, self._table = self._table, None
        if table is not None and table.is_retired:
            parts = table.allocations()
            del table
            lazy_free(parts)


def _remove_record(pages: list[bytes], key: bytes) -> None:
    code = rank_of(key) >> CODE_SHIFT
    index = page_index(code, (1 << len(pages).bit_length()) - 1, len(pages))
    page = pages[index]
    at = find(page, code, key)
    if at >= 0:
        pages[index] = page[:at] + page[end_of(page, at) :]

"""Keeps an index equal to a keyspace: it scans the keys once, and then reads those that changed."""

from __future__ import annotations

from collections.abc import Iterable
from time import perf_counter
from typing import Any

from rafter_kv.costs import Incremental, pages_of
from rafter_kv.data.search.indexing.extraction import Extract, Extractor, Text
from rafter_kv.data.search.indexing.history import Change, History
from rafter_kv.data.search.indexing.index import Index
from rafter_kv.data.search.indexing.word_columns import WordColumn
from rafter_kv.data.search.language.schema import Schema
from rafter_kv.data.search.parts import Ticket
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.table.hashing import BUCKET_COUNT


def indexing(
    keyspace: KeySpace, keys: Iterable[bytes], schema: Schema, now_ms: int
) -> Incremental[Index]:
    """Return a throwaway index of some keys, as they are at a time."""
    index, extractor = Index(schema), Extractor(schema)
    for key in keys:
        yield from index.putting(key, (yield from extractor.reading(keyspace, key, now_ms)))
    yield from index.posting()
    return index


class Follower:
    """The index of one definition. It holds expired and hidden keys too; searches mask them.

    Any number of callers may be within `catching_up`: they share the document in progress.
    """

    def __init__(self, schema: Schema) -> None:
        self.schema = schema
        self.index = Index(schema)
        self.history = History()
        self.stale: dict[bytes, None] = {}
        """The keys with the prefix that have changed since they were read."""
        self.readers = 0
        """The searches in progress. While there are any, the index does not change."""
        self.is_released = False
        self.scanned = 0
        """The buckets whose keys were listed."""
        self._extractor = Extractor(schema)
        self._listed: list[bytes] = []
        self._work: Incremental[None] | None = None

    @property
    def is_built(self) -> bool:
        """Whether the first scan has ended."""
        return self.scanned == BUCKET_COUNT and not self._listed

    @property
    def is_behind(self) -> bool:
        """Whether `catching_up` has work."""
        is_idle = self._work is None and self.is_built and self.index.is_posted
        return bool(self.stale) or not is_idle

    def unscanned(self, keyspace: KeySpace) -> int:
        """Estimate how many keys the first scan has yet to look at."""
        return (
            len(self._listed) + keyspace.key_count * (BUCKET_COUNT - self.scanned) // BUCKET_COUNT
        )

    def release(self) -> list[Any]:
        """Stop for good, and return the parts to free one by one. Thread-safe."""
        self.is_released, self._work = True, None
        return [self.stale, self.index]

    def catching_up(
        self, keyspace: KeySpace, is_thorough: bool = True, stale_max: int = 0
    ) -> Incremental[None]:
        """Read stale keys. If it `is_thorough`, also scan, and make the index ready for a search.

        It stops early while there are `readers`.
        """
        while not (self.readers or self.is_released):
            work = self._work
            if work is not None:
                began = perf_counter()
                cost = next(work, None)
                self.index.indexing_seconds += perf_counter() - began
                if cost is None:
                    self._work = None
                else:
                    yield cost
            elif self._listed and is_thorough:  # first, or steady writes would starve the scan
                self._work = self._refreshing(keyspace, self._listed.pop())
            elif self.scanned < BUCKET_COUNT and is_thorough:
                self._work = self._listing(keyspace)
            elif len(self.stale) > stale_max:
                self._work = self._refreshing(keyspace, self.stale.popitem()[0])
            elif is_thorough and not self.index.is_posted:
                self._work = self.index.posting()
            else:
                return
        if self.stale:
            self.history.cancel()  # it would miss the versions in between

    def issue(self, now_ms: int) -> Ticket:
        """Return a ticket. If the index has not caught up, it is invalid from the start."""
        return Ticket(-1, 0, now_ms) if self.stale else self.history.issue(now_ms)

    def redeem(self, keyspace: KeySpace, ticket: Ticket, now_ms: int) -> list[Change] | None:
        """Return the changes since a ticket, expirations included; None if any is unknown."""
        index = self.index
        if 0 < (keyspace.next_deadline_ms() or 0) <= now_ms:
            with_fields = index.due(0, now_ms) & index.with_field_deadline
            for number in index.due(ticket.now_ms, now_ms) | with_fields:
                if not self.history.is_open:
                    break
                self._record(index.keys[number], None)
        return self.history.redeem(ticket)

    def _listing(self, keyspace: KeySpace) -> Incremental[None]:
        table, number = keyspace.table, self.scanned
        while number < BUCKET_COUNT - 1 and not table.count_in(number):
            number = number + 1 if keyspace.key_count else BUCKET_COUNT - 1
        listed: list[bytes] = []
        for page in pages_of(table.keys_in(number)):
            listed += [key for key in page if key.startswith(self.schema.prefixes)]
            yield len(page) // 2
        skipped = number - self.scanned
        self._listed, self.scanned = listed, number + 1
        yield 1 + skipped // 8

    def _refreshing(self, keyspace: KeySpace, key: bytes) -> Incremental[None]:
        extract = yield from self._extractor.reading(keyspace, key, 0)
        if self.history.is_open and not keyspace.hides(key):
            self._record(key, extract)
        yield from self.index.putting(key, extract)

    def _record(self, key: bytes, new: Extract | None) -> None:
        index, words = self.index, 0
        number = index.number_of(key)
        if number is not None:
            words += sum([c.size_of(number) for c in index.columns if isinstance(c, WordColumn)])
        for entry in () if new is None else new.entries or ():
            pages = entry.pages if isinstance(entry, Text) else [entry]
            words += sum([len(page) for page in pages if page])
        if (number is not None or new is not None) and self.history.has_room(words):
            self.history.record(Change(None if number is None else index.extract_of(number), new))

"""Keeps an index equal to a keyspace: it scans the keys once, and then reads those that changed."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any, Final

from rafter_core.slices import Incremental
from rafter_kv.data.search.failures import PAUSE_SECONDS_MAX, IndexFailure, describe
from rafter_kv.data.search.indexing.extraction import Extract, Extractor, Text
from rafter_kv.data.search.indexing.history import Change, History
from rafter_kv.data.search.indexing.index import Index
from rafter_kv.data.search.indexing.word_columns import WordColumn
from rafter_kv.data.search.language.schema import Schema
from rafter_kv.data.search.parts import Ticket
from rafter_kv.data.search.resources import Account
from rafter_kv.data.search.scanning import Scan
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.table.hashing import BUCKET_COUNT

EVICTION_SECONDS: Final = 5.0
"""How long a build waits for eviction to make room."""
_COUNTED_COST: Final = 1024
"""The size of the index is counted after so much work."""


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

    def __init__(self, name: bytes, schema: Schema, scan: Scan, account: Account) -> None:
        self.name = name
        self.schema = schema
        self.index = Index(schema, lambda: account.host.unix_seconds())  # noqa: PLW0108 - late-set
        self.history = History()
        self.stale: dict[bytes, None] = {}
        """The keys with the prefix that have changed since they were read."""
        self.changes = 0
        """Counts the changes of these keys; after a failure, from 0."""
        self.readers = 0
        """The searches in progress. While there are any, the index does not change."""
        self.used_bytes = 0
        self.is_built = False
        """Whether the first scan has ended."""
        self.is_released = False
        self.failure: IndexFailure | None = None
        """If set, the index is empty and released."""
        self.pause_seconds = 1.0
        """The least time between its failure and the next build."""
        self._scan, self._account = scan, account
        self._listing = scan.join(schema)
        self._extractor = Extractor(schema)
        self._work: Incremental[None] | None = None
        self._uncounted = 0
        self._full_since: float | None = None

    @property
    def is_behind(self) -> bool:
        """Whether `maintaining` has work."""
        is_idle = self._work is None and self.is_built and self.index.is_posted
        return not self.is_released and (bool(self.stale) or not is_idle or self._needs_signing)

    @property
    def _needs_signing(self) -> bool:
        return any(column.needs_signing for column in self.index.signed)

    @property
    def _unlisted_share(self) -> float:
        return max(0, self._listing.end - self._scan.position) / BUCKET_COUNT

    def unscanned(self, key_count: int) -> int:
        """Estimate how many of the keyspace's keys the first scan has yet to look at."""
        if self.failure:
            return key_count
        return len(self._listing.keys) + int(key_count * self._unlisted_share)

    def release(self) -> list[Any]:
        """Stop for good, and return the parts to free one by one. Thread-safe."""
        self.is_released, self._work = True, None
        self._scan.leave(self._listing)
        self._account.add(-self.used_bytes)
        self.used_bytes = 0
        return [self.stale, self._listing.keys, self.index]

    def catching_up(
        self, keyspace: KeySpace, is_thorough: bool = True, stale_max: int = 0
    ) -> Incremental[None]:
        """Read stale keys. If it `is_thorough`, also scan, and make the index ready for a search.

        It stops early while there are `readers`, or the scan waits for memory. It never raises,
        but may set `failure`.
        """
        now_seconds = self._account.host.now_seconds
        try:
            while not (self.readers or self.is_released):
                work = self._work = self._work or self._next_work(keyspace, is_thorough, stale_max)
                if work is None:
                    self._count()
                    if self.is_built:
                        return
                    break
                began = now_seconds()
                cost = next(work, None)
                self.index.indexing_seconds += now_seconds() - began
                if cost is None:
                    self._work = None
                    continue
                self._uncounted += cost
                if self._uncounted > _COUNTED_COST:
                    cost += self._sign()  # or steady writes would starve the signing
                    self._count()
                yield cost
        except Exception as error:  # noqa: BLE001 - an index is a cache, and the keys are intact
            self._fail(keyspace, error)
        if self.stale:
            self.history.cancel()  # it would miss the versions in between

    def maintaining(self, keyspace: KeySpace) -> Incremental[None]:
        """Catch up, and then do the work for which no search waits. It never raises."""
        yield from self.catching_up(keyspace)
        try:
            while not self.is_released and (cost := self._sign()):
                self._count()
                yield cost
        except Exception as error:  # noqa: BLE001 - as in `catching_up`
            self._fail(keyspace, error)

    def _sign(self) -> int:
        """Sign a batch of vectors, if any waits; return the cost."""
        cost = next((column.sign() for column in self.index.signed if column.needs_signing), 0)
        self._uncounted += cost
        return cost

    def give_up_signs(self) -> bool:
        """Free the sign bits; return whether there were any. Searches may be in progress."""
        freed = 0 if self.is_released else sum([c.give_up_signs() for c in self.index.signed])
        if freed:
            self._uncounted += 1
            self._count()
        return freed > 0

    def _next_work(
        self, keyspace: KeySpace, is_thorough: bool, stale_max: int
    ) -> Incremental[None] | None:
        if is_thorough and not self.is_built:  # first, or steady writes would starve the scan
            # The walk also lists keys for the builds that wait.
            is_growing = self._listing.keys or (self._unlisted_share and self._scan.used_bytes)
            if is_growing and not self._has_room():
                return None
            if self._listing.keys:
                return self._refreshing(keyspace, self._scan.take(self._listing))
            if self._unlisted_share:
                return self._scanning(keyspace)
            self.is_built = True
        if len(self.stale) > stale_max:
            return self._refreshing(keyspace, self.stale.popitem()[0])
        return self.index.posting() if is_thorough and not self.index.is_posted else None

    def _scanning(self, keyspace: KeySpace) -> Incremental[None]:
        yield self._scan.advance(keyspace)

    def _count(self) -> None:
        if self._uncounted:
            before, self.used_bytes, self._uncounted = self.used_bytes, self.index.used_bytes, 0
            self._account.add(self.used_bytes - before)

    def _has_room(self) -> bool:
        """Return whether the scan may go on. Raises MemoryError if waiting does not help."""
        if self._account.has_room():
            self._full_since = None
            return True
        host = self._account.host
        if self._full_since is None:
            self._full_since = host.now_seconds()
        may_wait = host.makes_space() and host.now_seconds() <= self._full_since + EVICTION_SECONDS
        if not (may_wait or self.give_up_signs()):
            raise MemoryError
        return False

    def _fail(self, keyspace: KeySpace, error: Exception) -> None:
        host, listing = self._account.host, self._listing
        documents, needed_bytes = self.index.count, self.used_bytes
        if not self.is_built:
            documents = int(listing.total / max(1 - self._unlisted_share, 1 / BUCKET_COUNT))
            needed_bytes = needed_bytes * documents // max(1, listing.total - len(listing.keys))
            needed_bytes = max(needed_bytes, listing.used_bytes)
        cause = "" if isinstance(error, MemoryError) else describe(error)
        pause_seconds = min(self.pause_seconds, PAUSE_SECONDS_MAX)
        reached_bytes = self.used_bytes + listing.used_bytes
        self.failure = IndexFailure(
            cause, reached_bytes, needed_bytes, documents, host.now_seconds(), pause_seconds
        )
        parts = self.release()
        self.index, self.stale, listing.keys = Index(self.schema), {}, []
        self.is_built, self.changes = False, 0
        self.history.cancel()
        keyspace.lazy_free(parts)
        host.report(self.name, self.failure.reason, error if cause else None)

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
            new = new and replace(new, values=())  # these may be long
            self.history.record(Change(None if number is None else index.extract_of(number), new))

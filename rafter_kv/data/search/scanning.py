"""Lists the keys of a keyspace for all indexes that are being built, in one walk."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final, Generic, TypeVar

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.data.search.contents import is_document
from rafter_kv.data.search.language.schema import Schema
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.table.hashing import BUCKET_COUNT

Item = TypeVar("Item")
_KEY_BYTES: Final = 48
"""The memory of a listed key, besides its characters."""


class ByPrefix(Generic[Item]):
    """Finds the items that have a prefix of a key, with one lookup for each length of prefix."""

    def __init__(self, items: Iterable[tuple[Item, Iterable[bytes]]] = ()) -> None:
        self._items: dict[bytes, list[Item]] = {}
        for item, prefixes in items:
            last = None
            for prefix in sorted(prefixes):
                if last is None or not prefix.startswith(last):
                    self._items.setdefault(last := prefix, []).append(item)
        self._lengths = sorted({*map(len, self._items)})

    def of(self, key: bytes) -> list[Item]:
        """Return the items of a key, each once."""
        found: list[Item] = []
        for length in self._lengths:
            if length > len(key):
                break
            found += self._items.get(key[:length], ())
        return found


@dataclass(slots=True, eq=False)
class Listing:
    """The keys that one index has yet to read. It is complete when the scan reaches `end`."""

    schema: Schema
    end: int
    keys: list[bytes] = field(default_factory=list)
    total: int = 0
    """The keys that were listed so far."""
    used_bytes: int = 0


class Scan:
    """Goes round the buckets. A listing may join at any time, and stays for one round."""

    def __init__(self, count_bytes: Callable[[int], None]) -> None:
        self._count_bytes = count_bytes
        self.used_bytes = 0
        """The memory of all listings. `count_bytes` is called with each change."""
        self.position = 0
        """The number of buckets that were passed."""
        self._listings: dict[Listing, None] = {}
        self._by_prefix: ByPrefix[Listing] | None = None
        self._keys: list[bytes] = []

    def join(self, schema: Schema) -> Listing:
        """Begin a listing. It gets every document that exists from now until its end."""
        listing = Listing(schema, self.position + BUCKET_COUNT + bool(self._keys))
        self._listings[listing] = self._by_prefix = None
        return listing

    def leave(self, listing: Listing) -> None:
        """End a listing. Idempotent."""
        self._listings.pop(listing, None)
        self._by_prefix = None
        self._count(listing, -listing.used_bytes)

    def take(self, listing: Listing) -> bytes:
        """Remove one of the keys of a listing, and return it."""
        key = listing.keys.pop()
        self._count(listing, -_KEY_BYTES - len(key))
        return key

    def _count(self, listing: Listing, size_bytes: int) -> None:
        listing.used_bytes += size_bytes
        self.used_bytes += size_bytes
        self._count_bytes(size_bytes)

    def advance(self, keyspace: KeySpace) -> int:
        """List some more keys, and return the cost."""
        if self._by_prefix is None:
            self._by_prefix = ByPrefix((each, each.schema.prefixes) for each in self._listings)
        if not self._keys:
            first = self.position % BUCKET_COUNT
            number, _ = keyspace.table.locate(first, 0)
            self.position += number - first
            if number == BUCKET_COUNT:
                return 1
            self._keys = keyspace.table.keys_in(number)
        keys, cost = self._keys, 1
        while keys and cost < STEPS_PER_SLICE:
            key = keys.pop()
            cost += 1
            for listing in self._by_prefix.of(key):
                cost += 2
                if self.position < listing.end and is_document(keyspace, key, listing.schema):
                    listing.keys.append(key)
                    listing.total += 1
                    self._count(listing, _KEY_BYTES + len(key))
        self.position += not keys
        return cost

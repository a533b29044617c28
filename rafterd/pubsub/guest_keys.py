"""Lets a leader send a guest only the changed keys that it tracks.

Before a guest sends a read, it tells the group's leader the *buckets* of the keys, on the same
link. A new leader need not learn the earlier ones, since all keys are invalidated then. A bucket is
withdrawn when a change arrives that nobody tracks, so a key that is read again costs nothing more.

BCAST clients want prefixes instead. While a script reads, its keys are not known, and the guest
wants the empty prefix.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import count
from typing import Final
from zlib import crc32

from rafter_kv.server.front_end.caching.tracked_keys import TrackedKeys
from rafter_kv.slot_table import SlotTable
from rafter_kv.slots import slot_of
from rafter_transport.payload import PayloadError
from rafterd.pubsub.cache_relay import Subscription
from rafterd.pubsub.interest import Peer
from rafterd.pubsub.peers import Item, Peers

BUCKETS: Final = 1 << 18
PREFIXES_MAX: Final = 256
"""With more, a guest wants all keys."""
_PREFIX_BYTES_MAX: Final = 256


def _bucket_of(key: bytes) -> int:
    return crc32(key) % BUCKETS


@dataclass(eq=False, repr=False, kw_only=True)
class WantedKeys:
    """Tells the leaders what a guest tracks. `sources` has their confirmations by group."""

    tracked_keys: TrackedKeys
    peers: Peers
    sources: Callable[[], Mapping[int, Subscription]]
    table: Callable[[], SlotTable]

    def __post_init__(self) -> None:
        self._counts: dict[int, int] = {}  # by bucket: the tracked keys
        self._prefixes: set[bytes] = set()
        self._told_buckets: defaultdict[Peer, set[int]] = defaultdict(set)
        self._told_prefixes: dict[Peer, tuple[bytes, ...]] = {}
        self._epoch: int | None = None
        self.tracked_keys.count_key = self._count_key
        self.tracked_keys.want_keys = self._want_keys
        self.tracked_keys.want_prefixes = self._want_prefixes

    def arrived(self, peer: Peer, keys: list[bytes]) -> None:
        """Withdraw the buckets of changed keys that nobody wants. Precedes their invalidation."""
        prefixes = self._told_prefixes.get(peer, ())
        buckets = {_bucket_of(key) for key in keys if not key.startswith(prefixes)}
        unwanted = [bucket for bucket in buckets if bucket not in self._counts]
        if unwanted and self.peers.post(peer, [Item.BUCKETS, 0, unwanted]):
            self._told_buckets[peer].difference_update(unwanted)

    def tell_prefixes(self) -> None:
        """Tell the leaders that do not know the present prefixes."""
        prefixes = tuple(sorted(self._prefixes))
        for peer in {source.peer for source in self.sources().values()}:
            is_known = self._told_prefixes.get(peer, ()) == prefixes
            if not is_known and self._post(peer, [Item.PREFIXES, prefixes]):
                self._told_prefixes[peer] = prefixes

    def link_lost(self, peer: Peer) -> None:
        """Record that a shard has forgotten all."""
        self._told_buckets.pop(peer, None)
        self._told_prefixes.pop(peer, None)

    def tick(self) -> None:
        """Invalidate all keys if slots have moved: their new leader does not know the buckets."""
        if self._epoch is not None and self._epoch != self.table().epoch:
            self._epoch = None
            self.tracked_keys.flushed()

    def housekeep(self) -> None:
        """Withdraw the prefixes that are no longer needed. Call it once a second."""
        self._prefixes = _bounded(self.tracked_keys.wanted_prefixes())
        self.tell_prefixes()

    def _count_key(self, key: bytes, change: int) -> None:
        bucket = _bucket_of(key)
        if total := self._counts.pop(bucket, 0) + change:
            self._counts[bucket] = total

    def _want_keys(self, keys: Sequence[bytes]) -> None:
        self.tick()
        table, sources = self.table(), self.sources()
        self._epoch = table.epoch
        news: defaultdict[Peer, set[int]] = defaultdict(set)
        for key in keys:
            source, bucket = sources.get(table.group_by_slot[slot_of(key)]), _bucket_of(key)
            if source is not None and bucket not in self._told_buckets[source.peer]:
                news[source.peer].add(bucket)
        for peer, buckets in news.items():
            if self._post(peer, [Item.BUCKETS, 1, [*buckets]]):
                self._told_buckets[peer] |= buckets

    def _want_prefixes(self, prefixes: Sequence[bytes]) -> None:
        self._prefixes = _bounded([*self._prefixes, *prefixes])
        self.tell_prefixes()

    def _post(self, peer: Peer, item: list[object]) -> bool:
        is_posted = self.peers.post(peer, item)
        if not is_posted:
            self.tracked_keys.flushed()
        return is_posted


def _bounded(prefixes: Iterable[bytes]) -> set[bytes]:
    found = {prefix[:_PREFIX_BYTES_MAX] for prefix in prefixes}
    return {b""} if b"" in found or len(found) > PREFIXES_MAX else found


class KeyFilter:
    """What the guests of a shard track. The cost of a key does not grow with their number.

    Each guest has a bit in the masks. One that inherits a bit withdraws the buckets as they change.
    """

    def __init__(self) -> None:
        self._bits: dict[Peer, int] = {}
        self.guests: dict[int, Peer] = {}  # by bit
        self._by_bucket: dict[int, int] = {}
        self._by_prefixes: dict[tuple[bytes, ...], int] = {}

    def change_buckets(self, peer: Peer, buckets: list[object], *, is_wanted: bool) -> None:
        """Handle a BUCKETS. Raises PayloadError."""
        bit, masks = self._bit_of(peer), self._by_bucket
        for bucket in buckets:
            if type(bucket) is not int or not 0 <= bucket < BUCKETS:
                raise PayloadError("not a bucket of keys")
            mask = masks.pop(bucket, 0)
            if mask := mask | bit if is_wanted else mask & ~bit:
                masks[bucket] = mask

    def set_prefixes(self, peer: Peer, prefixes: list[bytes]) -> None:
        """Handle a PREFIXES."""
        bit, wanted = self._bit_of(peer), tuple(prefixes)
        masks = {each: mask & ~bit for each, mask in self._by_prefixes.items() if mask != bit}
        if wanted:
            masks[wanted] = masks.get(wanted, 0) | bit
        self._by_prefixes = masks

    def link_lost(self, peer: Peer) -> None:
        """Forget a guest."""
        if peer in self._bits:
            self.set_prefixes(peer, [])
            del self.guests[self._bits.pop(peer)]
            if not self._bits:
                self._by_bucket.clear()

    def shares(self, keys: list[bytes]) -> dict[Peer, list[bytes]]:
        """Return each guest that may track some of the keys, with those keys."""
        shares: dict[Peer, list[bytes]] = {}
        for key in keys:
            mask = self._by_bucket.get(_bucket_of(key), 0)
            for prefixes, more in self._by_prefixes.items():
                if key.startswith(prefixes):
                    mask |= more
            while mask:
                bit = mask & -mask
                mask ^= bit
                if bit in self.guests:
                    shares.setdefault(self.guests[bit], []).append(key)
        return shares

    def _bit_of(self, peer: Peer) -> int:
        if peer not in self._bits:
            bit = self._bits[peer] = next(1 << at for at in count() if 1 << at not in self.guests)
            self.guests[bit] = peer
        return self._bits[peer]

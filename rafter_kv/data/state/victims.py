"""Chooses the keys to evict, at the leader of a group. See docs/guides/sizing.md.

A clock hand sweeps the buckets of all databases and collects samples. The worst key of every
`maxmemory-samples` is evicted. Keys are hashed to buckets, so the samples are unbiased.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from rafter_core.slices import Incremental
from rafter_kv.data.state.key_usage import RECORD_BYTES
from rafter_kv.data.state.key_walk import visible_count
from rafter_kv.data.state.table.hashing import BUCKET_COUNT, position_of

if TYPE_CHECKING:
    from collections.abc import Callable

    from rafter_core.slices import Work
    from rafter_kv.data.state.databases import Databases
    from rafter_kv.data.state.key_usage import UsageRules
    from rafter_kv.data.state.keyspace import KeySpace

SAMPLE_KEYS: Final = 512
NAMES_BYTES_MAX: Final = 4 << 20
"""Bounds one choice; each key counts 32 bytes more than its length."""
_NAME_BYTES: Final = 32
_EXPIRED: Final = -(1 << 60)
_KEYS_PER_STEP: Final = 4


class Victims:
    """One choice of keys. `is_free` tells whether a key is unlocked; `now_ms` is group time."""

    def __init__(
        self,
        databases: Databases,
        rules: UsageRules,
        is_free: Callable[[bytes], bool],
        hand: int,
        now_ms: int,
    ) -> None:
        self._databases = databases
        self._rules = rules
        self._is_free = is_free
        self._now_ms = now_ms
        self._names_bytes = 0
        self._has_met_lock = False
        self._seen: dict[int, set[bytes]] = {}
        for feed in databases.feeds.feeds:
            self._seen.setdefault(feed.database, set()).add(feed.stream)
        self.is_volatile = rules.policy.startswith("volatile")
        self.hand = hand
        """The bucket at which the next search resumes."""
        self.keys: dict[int, list[bytes]] = {}
        """By database."""
        self.size_bytes = 0
        self.is_exhausted = False
        """Whether the policy allows no further key, although more memory was wanted."""

    @property
    def is_capped(self) -> bool:
        """Whether one choice can hold no further key."""
        return self._names_bytes >= NAMES_BYTES_MAX

    def choose(self, wanted_bytes: int) -> Work:
        """Choose keys that take `wanted_bytes` on average. The keys must not change meanwhile."""
        ratio = self._rules.samples
        while not self.is_capped:
            sample = yield from self._sample()
            sample.sort()
            is_all = len(sample) < SAMPLE_KEYS
            for _, _, database, key in sample if is_all else sample[: len(sample) // ratio]:
                if self.is_capped or not self._add(database, key, wanted_bytes):
                    return
            if is_all:
                self.is_exhausted = self.size_bytes < wanted_bytes and not self._has_met_lock
                return
            yield len(sample) // _KEYS_PER_STEP

    def _add(self, database: int, key: bytes, wanted_bytes: int) -> bool:
        """Choose a key unless it is locked; return False if enough were chosen."""
        keyspace = self._databases.find(database)
        size_bytes = (keyspace.bytes_of(key, 0) or 0) + RECORD_BYTES
        if keyspace.indexes is not None:
            size_bytes += keyspace.indexes.bytes_of(key)
        missing_bytes = wanted_bytes - self.size_bytes
        # Always rounding up would empty a small group, one key at a time.
        if missing_bytes < size_bytes and self._rules.random.random() * size_bytes >= missing_bytes:
            return False
        self._seen[database].add(key)
        self._names_bytes += len(key) + _NAME_BYTES
        if self._is_free(key):
            self.keys.setdefault(database, []).append(key)
            self.size_bytes += size_bytes
        else:
            self._has_met_lock = True
        return True

    def _sample(self) -> Incremental[list[Any]]:
        """Return at least SAMPLE_KEYS of (rank, tiebreak, database, key), or else all there are."""
        sample: list[Any] = []
        keyspaces = [*self._databases.used()]
        for _ in range(BUCKET_COUNT):
            number = self.hand = (self.hand + 1) % BUCKET_COUNT
            count = sum([self._count(keyspace, number) for keyspace in keyspaces])
            if count:
                for keyspace in keyspaces:
                    self._gather(keyspace, number, 1 + count // (2 * SAMPLE_KEYS), sample)
                yield 1 + min(count, 2 * SAMPLE_KEYS) // _KEYS_PER_STEP
                if len(sample) >= SAMPLE_KEYS:
                    break
        return sample

    def _count(self, keyspace: KeySpace, number: int) -> int:
        count = visible_count(keyspace, number)
        return keyspace.table.expiring_in(number) if count and self.is_volatile else count

    def _gather(self, keyspace: KeySpace, number: int, stride: int, sample: list[Any]) -> None:
        """Rank about one in `stride` keys of a bucket. The lowest rank is evicted first."""
        rules, usage, moving = self._rules, keyspace.usage, keyspace.moving
        first = rules.random.randrange(stride) if stride > 1 else 0
        deadlines = keyspace.table.sample_in(number, first, stride, self.is_volatile)
        seen = self._seen.setdefault(keyspace.number, set())
        is_random, is_by_deadline = rules.policy.endswith("random"), rules.policy.endswith("ttl")
        for key, deadline_ms in deadlines.items():
            if key in seen or (moving is not None and moving.is_hidden and moving.has(key)):
                continue
            if 0 < deadline_ms <= self._now_ms:
                rank = _EXPIRED
            elif is_by_deadline:
                rank = deadline_ms
            elif is_random or usage is None:
                rank = rules.random.getrandbits(30)
            else:
                record = usage.record_of(position_of(key))
                rank = record >> 8
                if rules.is_by_frequency:
                    rank += rules.frequency(record) << 48
            sample.append((rank, len(sample), keyspace.number, key))

"""When and how often keys are used, for eviction. Not replicated; see docs/guides/eviction.md."""

from __future__ import annotations

from array import array
from random import Random
from typing import Any, Final

from xxhash import xxh32_intdigest

from rafter_kv.data.state.removed import RemovedBuckets

NO_EVICTION: Final = "noeviction"
RECORD_BYTES: Final = 24
"""The memory that the record of one key takes, on average."""
FREQUENCY_OF_NEW: Final = 5
FREQUENCY_MAX: Final = 255
_MINUTE_MS: Final = 60_000
_IDLE_MS_MAX: Final = 1 << 52
_CAPACITY_MIN: Final = 4
_hash: Final[Any] = xxh32_intdigest


class UsageRules:
    """The eviction settings and the clock that all key spaces of a shard share.

    A *record* is the time of the last use, shifted left by 8 bits, plus the logarithmic frequency
    counter of Redis.
    """

    __slots__ = (
        "decay_minutes",
        "is_by_frequency",
        "log_factor",
        "now_ms",
        "policy",
        "random",
        "samples",
    )

    def __init__(self, seed: int = 0) -> None:
        self.random = Random(seed)
        self.now_ms = 0
        self.policy = NO_EVICTION
        self.is_by_frequency = False
        self.samples = self.log_factor = self.decay_minutes = 0

    def configure(
        self, policy: str, samples: int = 5, log_factor: int = 10, decay_minutes: int = 1
    ) -> None:
        """Apply `maxmemory-policy`, `maxmemory-samples`, `lfu-log-factor` and `lfu-decay-time`."""
        self.policy, self.is_by_frequency = policy, policy.endswith("lfu")
        self.samples, self.log_factor, self.decay_minutes = samples, log_factor, decay_minutes

    def set_time(self, now_ms: int) -> None:
        """Advance the clock, which must be monotonic."""
        self.now_ms = now_ms

    def record(self, frequency: int) -> int:
        """Return the record for an access at the current time."""
        return self.now_ms << 8 | frequency

    def frequency(self, record: int) -> int:
        """Return the counter of a record, less its decay."""
        if not self.decay_minutes:
            return record & FREQUENCY_MAX
        minutes = self.now_ms // _MINUTE_MS - (record >> 8) // _MINUTE_MS
        return max(0, (record & FREQUENCY_MAX) - minutes // self.decay_minutes)

    def incremented(self, record: int) -> int:
        """Return the counter after one more use."""
        frequency = self.frequency(record)
        odds = max(0, frequency - FREQUENCY_OF_NEW) * self.log_factor
        if odds and self.random.random() * (odds + 1) >= 1:
            return frequency
        return min(frequency + 1, FREQUENCY_MAX)


class _Records:
    """A hash table with linear probing, from fingerprints to records. 0 marks a free entry."""

    __slots__ = ("count", "fingerprints", "mask", "records")

    def __init__(self, capacity: int) -> None:
        self.count = 0
        self.mask = capacity - 1
        self.fingerprints: Any = array("I", [0]) * capacity
        self.records: Any = array("q", [0]) * capacity

    def __len__(self) -> int:
        return self.count

    def find(self, fingerprint: int) -> int:
        """Return the index of a fingerprint, or else the complement of its free entry."""
        index = fingerprint & self.mask
        while True:
            found: int = self.fingerprints[index]
            if found == fingerprint:
                return index
            if not found:
                return ~index
            index = index + 1 & self.mask

    def add(self, fingerprint: int, record: object) -> None:
        index = ~self.find(fingerprint)
        self.fingerprints[index], self.records[index] = fingerprint, record
        self.count += 1

    def remove(self, gap: int) -> None:
        """Free an entry, and move up those whose probe sequence passes it."""
        index, mask = gap, self.mask
        while True:
            index = index + 1 & mask
            found: int = self.fingerprints[index]
            if not found:
                break
            if index - found & mask >= index - gap & mask:
                self.fingerprints[gap], self.records[gap] = found, self.records[index]
                gap = index
        self.fingerprints[gap] = 0
        self.count -= 1

    def resized(self, capacity: int) -> _Records:
        other = _Records(max(capacity, _CAPACITY_MIN))
        for index, fingerprint in enumerate(self.fingerprints):
            if fingerprint:
                other.add(fingerprint, self.records[index])
        return other


_NO_RECORDS: Final = _Records(1)


class KeyUsage:
    """The records of one key space, by bucket. A key without one is older than all others.

    It stores a 32-bit fingerprint instead of each key. The few keys of a bucket with equal
    fingerprints share a record.
    """

    __slots__ = ("_buckets", "_initial", "_seed", "count", "rules", "taken")

    def __init__(self, rules: UsageRules, bucket_count: int) -> None:
        self.rules = rules
        self.count = 0
        self.taken: bytes | None = None
        """The key whose use by the present write is already counted."""
        self._buckets = [_NO_RECORDS] * bucket_count
        self._seed: object = rules.random.getrandbits(32)
        self._initial = rules.now_ms << 8 | FREQUENCY_OF_NEW

    def record_of(self, number: int, key: bytes) -> int:
        """Return the record of a key of bucket `number`."""
        bucket = self._buckets[number]
        index = bucket.find(self._fingerprint(key))
        record: int = self._initial if index < 0 else bucket.records[index]
        return record

    def touch(self, number: int, key: bytes) -> None:
        """Count one use of an existing key."""
        rules, frequency = self.rules, FREQUENCY_OF_NEW
        if rules.is_by_frequency:
            frequency = rules.incremented(self.record_of(number, key))
        self._set(number, key, rules.record(frequency))

    def stored(self, number: int, key: bytes, is_new: bool) -> None:
        """Count that a key was given a value."""
        if is_new:
            self._set(number, key, self.rules.record(FREQUENCY_OF_NEW))
        elif key is not self.taken:
            self.touch(number, key)
        self.taken = None

    def restore(self, number: int, key: bytes, idle_ms: int, frequency: int) -> None:
        """Set the record of a key, as RESTORE does."""
        self._set(number, key, self.rules.now_ms - min(idle_ms, _IDLE_MS_MAX) << 8 | frequency)

    def forget(self, number: int, key: bytes) -> None:
        """Remove the record of a key, if it has one."""
        bucket = self._buckets[number]
        index = bucket.find(self._fingerprint(key))
        if index >= 0:
            bucket.remove(index)
            self.count -= 1
            if _CAPACITY_MIN + 4 * bucket.count < bucket.mask:
                self._buckets[number] = bucket.resized((bucket.mask + 1) // 2)

    def clear(self) -> RemovedBuckets:
        """Remove all records, and return them to be freed incrementally."""
        buckets, self._buckets, self.count = self._buckets, [_NO_RECORDS] * len(self._buckets), 0
        return RemovedBuckets(buckets)

    def _fingerprint(self, key: bytes) -> int:
        fingerprint: int = _hash(key, self._seed)
        return fingerprint or 1

    def _set(self, number: int, key: bytes, record: int) -> None:
        bucket, fingerprint = self._buckets[number], self._fingerprint(key)
        index = bucket.find(fingerprint)
        if index >= 0:
            bucket.records[index] = record
            return
        if 4 * bucket.count >= 3 * bucket.mask:
            bucket = self._buckets[number] = bucket.resized(2 * (bucket.mask + 1))
        bucket.add(fingerprint, record)
        self.count += 1

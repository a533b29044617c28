"""When and how often keys are used, for eviction. Not replicated; see docs/guides/eviction.md."""

from __future__ import annotations

from random import Random
from typing import Any, Final

from rafter_kv.state.deadlines import NO_KEYS
from rafter_kv.state.removed import RemovedBuckets

NO_EVICTION: Final = "noeviction"
RECORD_BYTES: Final = 64
"""The memory that the record of one key takes."""
FREQUENCY_OF_NEW: Final = 5
FREQUENCY_MAX: Final = 255
_MINUTE_MS: Final = 60_000


class UsageRules:
    """The eviction settings and the clock that all key spaces of a shard share.

    A *record* is the time of the last use, shifted left by 8 bits, plus the logarithmic frequency
    counter of Redis.
    """

    __slots__ = (
        "_records",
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
        # The records of this moment by frequency, so that keys share the objects.
        self._records: list[Any] = [None] * (FREQUENCY_MAX + 1)

    def configure(
        self, policy: str, samples: int = 5, log_factor: int = 10, decay_minutes: int = 1
    ) -> None:
        """Apply `maxmemory-policy`, `maxmemory-samples`, `lfu-log-factor` and `lfu-decay-time`."""
        self.policy, self.is_by_frequency = policy, policy.endswith("lfu")
        self.samples, self.log_factor, self.decay_minutes = samples, log_factor, decay_minutes

    def set_time(self, now_ms: int) -> None:
        """Advance the clock, which must be monotonic."""
        self.now_ms, self._records = now_ms, [None] * (FREQUENCY_MAX + 1)

    def record(self, frequency: int) -> object:
        """Return the record of a use at this moment."""
        if self._records[frequency] is None:
            self._records[frequency] = self.now_ms << 8 | frequency
        return self._records[frequency]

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


class KeyUsage:
    """The records of one key space, by bucket. A key without one is older than all others."""

    __slots__ = ("_buckets", "_initial", "count", "rules", "taken")

    def __init__(self, rules: UsageRules, bucket_count: int) -> None:
        self.rules = rules
        self.count = 0
        self.taken: bytes | None = None
        """The key whose use by the present write is already counted."""
        self._buckets: list[dict[bytes, Any]] = [NO_KEYS] * bucket_count
        self._initial = rules.now_ms << 8 | FREQUENCY_OF_NEW

    def record_of(self, number: int, key: bytes) -> int:
        """Return the record of a key of bucket `number`."""
        found = self._buckets[number].get(key)
        record: int = self._initial if found is None else found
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
        self._set(number, key, self.rules.now_ms - idle_ms << 8 | frequency)

    def forget(self, number: int, key: bytes) -> None:
        """Remove the record of a key, if it has one."""
        if self._buckets[number].pop(key, None) is not None:
            self.count -= 1

    def clear(self) -> RemovedBuckets:
        """Remove all records, and return them to be freed incrementally."""
        buckets, self._buckets, self.count = self._buckets, [NO_KEYS] * len(self._buckets), 0
        return RemovedBuckets(buckets)

    def _set(self, number: int, key: bytes, record: object) -> None:
        bucket = self._buckets[number]
        if bucket is NO_KEYS:
            bucket = self._buckets[number] = {}
        size = len(bucket)
        bucket[key] = record
        self.count += len(bucket) - size

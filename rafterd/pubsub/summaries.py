"""What the shards of a node know of each other's subscribers and tracked keys, in shared memory.

Each shard writes only its own summary. A summary may claim too much, but never too little. Its
pages take no memory until clients subscribe or track keys.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final
from zlib import crc32

from rafter_kv.server.front_end.message_hub import CHANNEL, PATTERN
from rafterd.multiraft.shared import SUMMARY_BYTES, SharedState

# In bytes: a counting Bloom filter of keys with two positions for each, then flags, then counts.
_KEY_BITS: Final = 19
_KEY_MASK: Final = (1 << _KEY_BITS) - 1
_KEY_SHIFT: Final = 32 - _KEY_BITS
_SATURATED: Final = 255
_IS_USED: Final = 1 << _KEY_BITS
_WANTS_ALL: Final = _IS_USED + 1
_COUNTS: Final = _IS_USED + 4
_CHANNEL_COUNTS: Final = (SUMMARY_BYTES - _COUNTS) // 4 - 1
"""Counts of subscribers by a hash of the channel. The count of pattern subscribers follows."""


class Summaries:
    """The summaries of a node, as one shard uses them. Clears what its predecessor has left."""

    def __init__(self, shared: SharedState, shard: int) -> None:
        self._rows = [shared.summary(each) for each in range(shared.shards)]
        self._counts = [row[_COUNTS:].cast("I") for row in self._rows]
        self._own, self._own_counts = self._rows[shard], self._counts[shard]
        if self._own[_IS_USED]:
            self._own[:] = bytes(SUMMARY_BYTES)

    def count_subscriber(self, kind: int, name: bytes, change: int) -> None:
        """Add (1) or remove (-1) a subscription of this shard."""
        self._own[_IS_USED] = 1
        self._own_counts[_count_at(kind, name)] += change

    def receivers(self, shard: int, kind: int, channel: bytes) -> int:
        """Estimate a shard's receivers of a message. All its patterns together count as one."""
        counts = self._counts[shard]
        return counts[_count_at(kind, channel)] + (kind == CHANNEL and counts[_CHANNEL_COUNTS] > 0)

    def count_key(self, key: bytes, change: int) -> None:
        """Add (1) or remove (-1) a tracked key of this shard. Add it before it is read."""
        own, code = self._own, crc32(key)
        own[_IS_USED] = 1
        for at in (code & _KEY_MASK, code >> _KEY_SHIFT):
            if own[at] != _SATURATED:
                own[at] += change

    def want_all_keys(self, is_wanted: bool) -> None:
        """Say whether this shard needs the changes of untracked keys too."""
        self._own[_IS_USED] = 1
        self._own[_WANTS_ALL] = is_wanted

    def tracked(
        self, shards: Iterable[int], keys: list[bytes]
    ) -> Iterator[tuple[int, list[bytes]]]:
        """Yield each shard that may track some of the keys, with those keys."""
        codes = zip(keys, map(crc32, keys), strict=True)
        probes = [(key, code & _KEY_MASK, code >> _KEY_SHIFT) for key, code in codes]
        for shard in shards:
            row = self._rows[shard]
            if row[_WANTS_ALL]:
                yield shard, keys
            elif found := [key for key, first, second in probes if row[first] and row[second]]:
                yield shard, found


def _count_at(kind: int, name: bytes) -> int:
    return _CHANNEL_COUNTS if kind == PATTERN else crc32(name, kind) % _CHANNEL_COUNTS

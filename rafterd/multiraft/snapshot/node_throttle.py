"""Divides `snapshot.bytes_per_second` among the shards of a node that are sending."""

from typing import Final

from rafter_transport.express.context import Throttle
from rafterd.multiraft.counters import Counter
from rafterd.multiraft.shared import SharedState

_LINGER_SECONDS: Final = 0.25
"""A shard keeps its share for this long after a chunk, while it reads the next."""


class NodeThrottle(Throttle):
    """One shard's part of the rate. All shards must use the same monotonic clock.

    Each publishes until when it sends, so the share of one that stalls or dies returns by itself.
    """

    __slots__ = ("_shard", "_shared")

    def __init__(
        self, bytes_per_second: int, now_seconds: float, shared: SharedState, shard: int
    ) -> None:
        super().__init__(bytes_per_second, now_seconds)
        self._shared, self._shard = shared, shard

    def reserve(self, length_bytes: int, now_seconds: float) -> float:
        """Return the seconds to wait before sending. The bytes count once for each sender."""
        shared, word = self._shared, Counter.SNAPSHOT_SENDS_UNTIL_MS
        senders = sum(
            shard == self._shard or shared.get(shard, word) > now_seconds * 1000
            for shard in range(shared.shards)
        )
        seconds = super().reserve(length_bytes * senders, now_seconds)
        shared.set_counter(self._shard, word, int((now_seconds + seconds + _LINGER_SECONDS) * 1000))
        return seconds

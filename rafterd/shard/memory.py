"""Measures the memory in use, and stops the growth of groups when a node reaches `maxmemory`.

A process that frees data keeps most of the memory for later. So the size of the process shows the
memory in use only while the process grows; after that, the size of the data is the better figure.
The smaller of the two is right within a few percent.

The limit is for the whole node, so the sum over its shards counts. A group may grow only while
every node with a replica of the group is below its limit. A node above its limit tells the leaders
of its groups once a second. Older versions ignore this message.

Caches give way to data. Log tails and unpacked collections may each take a third of the room that
the data leaves, so they are gone before a write is refused.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from rafter_transport.payload import Channel
from rafterd.engine.raft_sender import PeerLinks, ShardCounts
from rafterd.engine.replica import Replica
from rafterd.placement import shard_of_group
from rafterd.routing.group_service import GroupService
from rafterd.shared import SharedState
from rafterd.words import Counter

SLACK_BYTES: Final = 24 << 20
"""The memory that a shard needs for buffers and snapshots, besides its data and log tails.

All shards together reserve at most a quarter of the limit. Under a limit, a shard also reserves no
more than it has grown beyond the peak of its data: otherwise deleted data would make no room.
"""
FULL_SECONDS: Final = 3.0
"""How long a node counts as full after it has said so."""

_NAME: Final = "memory-full"
_UNLIMITED: Final = 1 << 60


class ShardMemory:
    """Measures the memory of one shard, and tells the shard's groups whether they may grow.

    Call it on the shard's event loop.
    """

    def __init__(
        self,
        *,
        node: int,
        shard: int,
        bytes_max: int,
        shared: SharedState,
        services: Mapping[int, GroupService],
        members: Callable[[int], Iterable[int]],
        links: PeerLinks,
        shard_counts: ShardCounts,
        shrink_tails: Callable[[int], int],
        now_seconds: Callable[[], float],
    ) -> None:
        """With `bytes_max` 0 this node has no limit, but those of other nodes still count."""
        self._node = node
        self._configured_bytes = bytes_max
        self._shared = shared
        self._counters = shared.counter_words(shard)
        self._services = services
        self._members = members
        self._links = links
        self._shard_counts = shard_counts
        self._shrink_tails = shrink_tails
        self._now_seconds = now_seconds
        self._group_bytes: dict[int, int] = {}
        self._data_bytes = self._peak_bytes = 0
        self._full_until: dict[int, float] = {}
        self._full_nodes: frozenset[int] = frozenset()
        self._told: set[int] = set()

    @property
    def _bytes_max(self) -> int:
        return self._shared.maxmemory_bytes(self._configured_bytes)

    def count(self, group: int, used_bytes: int) -> None:
        """Record the current size of a group's data."""
        self._data_bytes += used_bytes - self._group_bytes.get(group, 0)
        self._group_bytes[group] = used_bytes

    def cache_bytes_max(self) -> int:
        """Return how much memory each kind of cache may take in this shard."""
        if not self._bytes_max:
            return _UNLIMITED
        shared = self._shared
        needed = shared.total(Counter.MEMORY_USED_BYTES) - shared.total(Counter.WAL_TAIL_BYTES)
        return max(0, self._bytes_max - max(0, needed)) // (3 * shared.shards)

    def publish(self) -> None:
        """Publish the memory in use, and update `may_grow` of the groups. Call it every 100 ms."""
        counters = self._counters
        slack_bytes, data_bytes = SLACK_BYTES, self._data_bytes * 21 // 20
        self._peak_bytes = max(self._peak_bytes, data_bytes)
        if self._bytes_max:
            beyond_bytes = max(0, counters[Counter.MEMORY_GROWTH_BYTES] - self._peak_bytes)
            slack_bytes = min(
                slack_bytes, beyond_bytes, self._bytes_max // (4 * self._shared.shards)
            )
            counters[Counter.WAL_TAIL_BYTES] = self._shrink_tails(self.cache_bytes_max())
        known_bytes = data_bytes + counters[Counter.WAL_TAIL_BYTES] + slack_bytes
        counters[Counter.MEMORY_USED_BYTES] = min(
            counters[Counter.MEMORY_GROWTH_BYTES], known_bytes
        )
        now_seconds = self._now_seconds()
        full = {node for node, until in self._full_until.items() if until > now_seconds}
        if self._is_full():
            full.add(self._node)
        # A group may also be opened while a node is full.
        if full != self._full_nodes or (full and self._services.keys() != self._told):
            self._told = {*self._services}
            self._full_nodes = frozenset(full)
            for group, service in self._services.items():
                service.may_grow = self._full_nodes.isdisjoint(self._members(group))

    def _is_full(self) -> bool:
        used_bytes = self._shared.total(Counter.MEMORY_USED_BYTES)
        return 0 < self._bytes_max <= used_bytes

    def tell_leaders(self, replicas: Iterable[Replica]) -> None:
        """If this node is full, tell the leaders of these groups. Call it once a second."""
        if self._node not in self._full_nodes:
            return
        shards = set()
        for replica in replicas:
            leader = replica.leader
            count = self._shard_counts.shard_count(leader) if leader else None
            if count and leader != self._node:
                shards.add((leader, shard_of_group(replica.group, count)))
        for node, shard in sorted(shards):
            self._links.post(node, shard, Channel.ADMIN, [_NAME, 1])

    def receive(self, node: int, items: list[Any]) -> None:
        """Record that a node is full; ignore other ADMIN items. `StatusGatherer` checked them."""
        if any(item[0] == _NAME for item in items):
            self._full_until[node] = self._now_seconds() + FULL_SECONDS

"""Measures the memory in use, and stops the growth of groups when a node reaches `maxmemory`.

Usage is the size of the data and of the log tails. The size of the process does not count: it also
follows what clients hold, and stays up after they have left, since a process cannot return all the
memory that it frees. Clients have a budget of their own: see `ClientBudget`.

Without `maxmemory`, the machine or cgroup sets the limit. The address space always sets one.

The limit is for the whole node, so the sum over its shards counts. A group may grow only while
every node with a replica of the group is below its limit. A node above its limit tells the leaders
of its groups once a second. A node below its limit reports its free memory, so that a leader admits
only what the smallest replica can hold.

Caches give way to data. Log tails and unpacked collections may each take a third of the space that
the data leaves, so they are gone before a write is refused. The streams of change feeds give way
too. What they are about to free does not count against `maxmemory`.

A node near its limit also asks the leaders of its groups to evict. A group that does so may grow.
"""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

from rafter_core.sessions.batch import Batch
from rafter_kv.data.growth_rules import UNLIMITED
from rafter_kv.data.state.keyspace import LEVEL_3_VALUE_BYTES_MAX
from rafterd.counters import Counter
from rafterd.kv_service.feed_trimming import all_reserved_bytes
from rafterd.kv_service.leader.kv_group import KvService
from rafterd.multiraft.admin import AdminMessage, Handlers
from rafterd.multiraft.engine.raft_sender import PeerLinks, ShardCounts
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import shard_of_group
from rafterd.multiraft.shared import SharedState
from rafterd.shard.memory.eviction import Evictor

FULL_SECONDS: Final = 3.0
"""How long a node's report that it is full remains in effect."""

EVICTION_PERCENT: Final = 95
"""Eviction aims at this share of the limit. The rest is for caches, and for writes in between."""

_EXHAUSTED: Final = 2
_REPORTED_BYTES_MAX: Final = 4 << 30
"""More free memory is not reported, since no batch can add that much."""
_OVERDRAFT_BYTES_MIN: Final = LEVEL_3_VALUE_BYTES_MAX + (1 << 20)
"""Commands that begin below a limit may exceed it by an eighth, or by this."""


def _overdraft(limit_bytes: int) -> int:
    return max(limit_bytes // 8, _OVERDRAFT_BYTES_MIN)


class MemoryFull(AdminMessage, tag="memory-full"):
    """The sender's node is full. `reason` is 1, or `_EXHAUSTED` if eviction cannot help."""

    reason: int


class MemoryFree(AdminMessage, tag="memory-free"):
    """What the sender's node can still hold."""

    size_bytes: int


class MemoryExcess(AdminMessage, tag="memory-excess", forbid_unknown_fields=True):
    """Asks a group's leader to evict what was too much at the applied `index`."""

    group: int
    index: int
    size_bytes: int


@dataclass(eq=False, repr=False, kw_only=True)
class ShardMemory:
    """Measures the memory of one shard, and tells the shard's groups whether they may grow.

    Call it on the shard's event loop.

    With `configured_bytes` 0 this node has no limit, but those of other nodes still count.
    """

    node: int
    shard: int
    configured_bytes: int
    shared: SharedState
    services: Mapping[int, KvService]
    members: Callable[[int], Iterable[int]]
    links: PeerLinks
    shard_counts: ShardCounts
    shrink_tails: Callable[[int], int]
    now_seconds: Callable[[], float]
    evictor: Evictor
    may_propose: Callable[[int, Batch], bool] = lambda _group, _batch: True

    def __post_init__(self) -> None:
        self._counters = self.shared.counter_words(self.shard)
        self._group_bytes: dict[int, int] = {}
        self._data_bytes = 0
        self._claims: dict[int, int] = {}
        self.handlers: Handlers = {
            MemoryFull: self._on_full,
            MemoryFree: self._on_free,
            MemoryExcess: self._on_excess,
        }
        self._full_until: dict[int, float] = {}
        self._exhausted: set[int] = set()
        # By node: the size of this shard's data at which it is full, and until when that holds.
        self._capacities: dict[int, tuple[int, float]] = {}
        self._full_nodes: frozenset[int] = frozenset()

    @property
    def _bytes_max(self) -> int:
        return self.shared.maxmemory_bytes(self.configured_bytes)

    def count(self, group: int, used_bytes: int) -> None:
        """Record the current size of a group's data."""
        self._data_bytes += used_bytes - self._group_bytes.get(group, 0)
        self._group_bytes[group] = used_bytes
        if group in self.services:
            claims = self.services[group].admission.claims
            claims.claim, claims.fits = (
                partial(self._claim, group),
                partial(self.may_propose, group),
            )

    def _claim(self, group: int, size_bytes: int) -> int:
        added = max(0, size_bytes - self._group_bytes.get(group, 0))
        self._counters[Counter.MEMORY_CLAIMED_BYTES] += added - self._claims.pop(group, 0)
        if added:
            self._claims[group] = added
        free = [self._free_bytes()]
        for node in self._capacities.keys() & self.members(group):
            capacity_bytes, until_seconds = self._capacities[node]
            if until_seconds > self.now_seconds():
                free.append(capacity_bytes - self._data_bytes)
        return min(free) - self.shared.total(Counter.MEMORY_CLAIMED_BYTES)

    def _free_bytes(self) -> int:
        free = [top + _overdraft(top) - used for used, top in self._limits()]
        return min(free, default=UNLIMITED)

    def index_room_bytes(self) -> int:
        """Return what the builds of search indexes may still take.

        Writes can fill the overdraft of `maxmemory`, and a restart must fit their indexes again.
        """
        counters = self._counters
        counters[Counter.MEMORY_DATA_BYTES] = self._data_bytes
        room = [UNLIMITED]
        if node_bytes := self._bytes_max or counters[Counter.MEMORY_SAFE_BYTES]:
            room.append(node_bytes + _overdraft(node_bytes) - self._needed_bytes())
        if shard_bytes := counters[Counter.MEMORY_SHARD_SAFE_BYTES]:
            room.append(shard_bytes + _OVERDRAFT_BYTES_MIN - self._data_bytes)
        return min(room)

    def _limits(self, *, is_configured_too: bool = True) -> list[tuple[int, int]]:
        """Return (usage, limit) for the node and for this shard, where they have a limit."""
        counters, configured = self._counters, self._bytes_max
        node_bytes = (
            configured * is_configured_too if configured else counters[Counter.MEMORY_SAFE_BYTES]
        )
        limits = (
            (self.shared.total(Counter.MEMORY_USED_BYTES), node_bytes),
            (counters[Counter.MEMORY_USED_BYTES], counters[Counter.MEMORY_SHARD_SAFE_BYTES]),
        )
        return [each for each in limits if each[1]]

    def cache_bytes_max(self) -> int:
        """Return how much memory each kind of cache may take in this shard."""
        node_bytes = self._bytes_max or self._counters[Counter.MEMORY_SAFE_BYTES]
        shard_bytes = self._counters[Counter.MEMORY_SHARD_SAFE_BYTES]
        shares = [UNLIMITED]
        if node_bytes:
            shares.append((node_bytes - self._needed_bytes()) // (3 * self.shared.shards))
        if shard_bytes:
            shares.append((shard_bytes - self._data_bytes) // 3)
        return max(0, min(shares))

    def _needed_bytes(self) -> int:
        return self.shared.total(Counter.MEMORY_DATA_BYTES)

    def _trimmable_bytes(self) -> int:
        """Return what feeds are about to free. Trimming may stall, so only an overdraft counts.

        Other shards may not have seen a lower limit yet. Then `least_bytes` is the better figure.
        """
        bytes_max, total = self._bytes_max, self.shared.total
        least_bytes = total(Counter.MEMORY_STREAMS_BYTES) - all_reserved_bytes(bytes_max)
        return min(max(least_bytes, total(Counter.MEMORY_TRIMMABLE_BYTES)), _overdraft(bytes_max))

    def publish(self) -> None:
        """Publish the memory in use, and update `may_grow` of the groups. Call it every 100 ms."""
        counters = self._counters
        counters[Counter.MEMORY_DATA_BYTES] = self._data_bytes
        counters[Counter.MEMORY_LIMIT_BYTES] = (
            self._bytes_max or counters[Counter.MEMORY_SAFE_BYTES]
        )
        counters[Counter.EVICTS] = bool(self._bytes_max and self.evictor.is_on)
        counters[Counter.EVICTS_ANY_KEY] = self.evictor.takes_any_key
        if (cache_bytes := self.cache_bytes_max()) < UNLIMITED:
            counters[Counter.WAL_TAIL_BYTES] = self.shrink_tails(cache_bytes)
        # The rest of the tails is still being written, so it belongs to the requests of clients.
        tail_bytes = min(counters[Counter.WAL_TAIL_BYTES], cache_bytes)
        counters[Counter.MEMORY_USED_BYTES] = self._data_bytes + tail_bytes
        for group in [*self._claims]:
            if group in self.services:
                self.services[group].free_bytes()  # drops what was applied
            else:
                self._claim(group, 0)
        self._stop_growth()

    def _stop_growth(self) -> None:
        now_seconds = self.now_seconds()
        full = {node for node, until in self._full_until.items() if until > now_seconds}
        self._exhausted &= full
        permille = max([1000 * used // top for used, top in self._limits()], default=0)
        self._counters[Counter.MEMORY_LIMIT_PERMILLE] = permille
        if permille >= 1000:
            total = self.shared.total
            # Evicting keys cannot make up for such streams: each write adds to them.
            is_pinned = (
                0 < self._bytes_max * EVICTION_PERCENT // 100 <= total(Counter.MEMORY_NOEVICT_BYTES)
            )
            if is_pinned or any(used >= top for used, top in self._limits(is_configured_too=False)):
                full.add(self.node)
                self._exhausted.add(self.node)
            elif self._needed_bytes() - self._trimmable_bytes() >= self._bytes_max:
                # Without caches, which other shards may not yet have fitted to a lower limit.
                full.add(self.node)
        if full or self._full_nodes:
            self._full_nodes = frozenset(full)
            for group, service in self.services.items():
                short = full.intersection(self.members(group))
                evicts = short.isdisjoint(self._exhausted) and self.evictor.makes_space(group)
                service.admission.may_grow = not short or evicts

    def tell_leaders(self, replicas: Iterable[Replica]) -> None:
        """If memory is short, tell the leaders of these groups. Call it once a second.

        All members learn what is free, so that a new leader knows it from its first entry.
        """
        free_bytes, replicas = self._free_bytes(), [*replicas]
        if self.node in self._full_nodes:
            full = MemoryFull(_EXHAUSTED if self.node in self._exhausted else 1)
            self._tell([(each.leader, each.group) for each in replicas], full)
        if free_bytes < _REPORTED_BYTES_MAX:
            groups = [each.group for each in replicas if each.group in self.services]
            members = [(node, group) for group in groups for node in self.members(group)]
            self._tell(members, MemoryFree(free_bytes))

    def _tell(self, replicas: list[tuple[int, int]], message: AdminMessage) -> None:
        """Post a message once to each other shard that has one of these (node, group)."""
        shards = set()
        for node, group in replicas:
            count = self.shard_counts.shard_count(node) if node else None
            if count and node != self.node:
                shards.add((node, shard_of_group(group, count)))
        for node, shard in sorted(shards):
            message.post(self.links, node, shard)

    def ask_for_space(self, replicas: Iterable[Replica]) -> bool:
        """Ask the leaders to evict this node's excess, in proportion to the sizes of the groups.

        Call it after `publish`. Returns whether there is an excess.
        """
        bytes_max = self._bytes_max
        needed_bytes = self._needed_bytes() if bytes_max else 0
        excess_bytes = needed_bytes - self._trimmable_bytes() - bytes_max * EVICTION_PERCENT // 100
        if excess_bytes <= bytes_max // 500:
            return False
        if self.shared.shards > 1:
            excess_bytes //= 2  # the figures of the other shards may be from before their eviction
        for replica in replicas:
            group, leader, index = replica.group, replica.leader, replica.node.applied
            size_bytes = self._group_bytes.get(group, 0) * excess_bytes // needed_bytes
            if size_bytes and leader == self.node:
                self.evictor.demand(leader, group, index, size_bytes)
            elif size_bytes and leader and (count := self.shard_counts.shard_count(leader)):
                excess = MemoryExcess(group, index, size_bytes)
                excess.post(self.links, leader, shard_of_group(group, count))
        return True

    def _on_full(self, node: int, _shard: int, full: MemoryFull) -> None:
        self._full_until[node] = self.now_seconds() + FULL_SECONDS
        (self._exhausted.add if full.reason == _EXHAUSTED else self._exhausted.discard)(node)

    def _on_free(self, node: int, _shard: int, free: MemoryFree) -> None:
        until_seconds = self.now_seconds() + FULL_SECONDS
        self._capacities[node] = self._data_bytes + free.size_bytes, until_seconds

    def _on_excess(self, node: int, _shard: int, excess: MemoryExcess) -> None:
        self.evictor.demand(node, excess.group, excess.index, excess.size_bytes)

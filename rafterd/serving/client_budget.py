"""Sets the memory budget of a node's clients, and shares its usage between the shards.

Clients may use what the data leaves below the memory limit, and a reserve beyond it. So they never
cause an eviction or the refusal of a write. Tracked keys may take half of the budget.
"""

from collections.abc import Mapping
from typing import Final

from rafter_kv.server.front_end.caching.tracked_keys import TrackedKeys
from rafter_kv.server.front_end.client_memory import UNLIMITED, ClientMemory
from rafter_kv.server.front_end.message_hub import MessageHub
from rafterd.counters import Counter
from rafterd.kv_service.kv_router import KvRouter
from rafterd.multiraft.counters import CounterId
from rafterd.multiraft.shared import SharedState

RESERVE_BYTES_MIN: Final = 16 << 20
"""On a full node, clients may use an eighth of the limit, or this."""
CONFIGURED_BYTES_MIN: Final = 128 << 10


class ClientBudget:
    """Connects the `ClientMemory` of one shard with the node's counters and settings."""

    def __init__(
        self,
        shared: SharedState,
        shard: int,
        memory: ClientMemory,
        router: KvRouter,
        tracked_keys: TrackedKeys,
        messages: MessageHub,
    ) -> None:
        self._shared = shared
        self._counters = shared.counter_words(shard)
        self._memory = router.arriving.memory = memory
        self._router = router
        self._tracked_keys = tracked_keys
        self._messages = messages
        self._maxmemory_bytes = self._configured_bytes = self._percent = self._keys_max = 0
        memory.exchange, memory.spare_bytes = self._exchange, self._spare_bytes

    def configure(self, settings: Mapping[str, str]) -> None:
        """Apply the settings, which have the names of CONFIG GET."""
        text = settings["maxmemory-clients"]
        self._percent = int(text[:-1]) if text.endswith("%") else 0
        self._configured_bytes = 0 if text.endswith("%") else int(text)
        self._maxmemory_bytes = int(settings["maxmemory"])
        self._keys_max = int(settings["tracking-table-max-keys"]) or UNLIMITED
        self._set_limits()

    def poll(self, now_seconds: float) -> None:
        """Follow the size of the data, and enforce the budget. Call it ten times a second."""
        memory, total = self._memory, self._shared.total
        self._count()
        is_short = False
        if memory.used_bytes():
            self._set_limits()
            is_short = total(Counter.MEMORY_GROWTH_BYTES) > self._node_bytes() * 9 // 8
        memory.poll(now_seconds, self._shared.shards, is_short)
        self._counters[Counter.CLIENTS_EVICTED_TOTAL] = memory.evicted_total
        self._counters[Counter.REPLIES_DROPPED_TOTAL] = memory.dropped_total
        self._counters[Counter.CLIENT_BUDGET_BYTES] = self._set_memory_limit()

    def publish(self) -> None:
        """Write the current usage to the counters."""
        self._count()
        self._memory.measure_all()
        self._memory.has_room()

    def free_bytes(self) -> int:
        """Return what the data and the clients leave below the node's and the shard's limit."""
        counters = self._counters
        used_bytes = self._shared.total(Counter.MEMORY_USED_BYTES) + self._memory.used_bytes()
        shard_bytes = counters[Counter.MEMORY_SHARD_SAFE_BYTES] or UNLIMITED
        own_bytes = counters[Counter.MEMORY_USED_BYTES] + self._memory.own_bytes
        return min(self._node_bytes() - used_bytes, shard_bytes - own_bytes)

    def _spare_bytes(self) -> int:
        """See `ClientMemory`. A cache is always at `maxmemory`, and must still delete its keys."""
        counters, memory = self._counters, self._memory
        used_bytes = self._shared.total(Counter.MEMORY_USED_BYTES) + memory.used_bytes()
        own_bytes = counters[Counter.MEMORY_USED_BYTES] + memory.own_bytes
        return min(
            _room(counters[Counter.MEMORY_SAFE_BYTES] or UNLIMITED, used_bytes),
            _room(counters[Counter.MEMORY_SHARD_SAFE_BYTES] or UNLIMITED, own_bytes),
        )

    def _count(self) -> None:
        memory, tracked, counters = self._memory, self._tracked_keys, self._counters
        memory.leaving_bytes = self._router.leaving_bytes()
        memory.table_bytes = tracked.size_bytes + self._messages.backlog.size_bytes
        counters[Counter.TRACKING_BYTES] = tracked.size_bytes
        counters[Counter.TRACKED_KEYS] = tracked.key_count
        counters[Counter.TRACKED_ITEMS] = tracked.item_count

    def _exchange(self, own_bytes: int) -> int:
        self._counters[Counter.MEMORY_CLIENTS_BYTES] = own_bytes
        return self._shared.total(Counter.MEMORY_CLIENTS_BYTES) - own_bytes

    def _node_bytes(self) -> int:
        return self._maxmemory_bytes or self._counters[Counter.MEMORY_SAFE_BYTES] or UNLIMITED

    def _set_memory_limit(self) -> int:
        memory, counters, node_bytes = self._memory, self._counters, self._node_bytes()
        configured_bytes = self._configured_bytes or node_bytes * self._percent // 100
        memory.is_configured = configured_bytes > 0
        if configured_bytes:
            memory.limit_bytes = max(configured_bytes, CONFIGURED_BYTES_MIN)
            return memory.limit_bytes
        limit_bytes = _room(node_bytes, self._shared.total(Counter.MEMORY_USED_BYTES))
        if shard_bytes := counters[Counter.MEMORY_SHARD_SAFE_BYTES]:
            own_bytes = _room(shard_bytes, counters[Counter.MEMORY_USED_BYTES])
            limit_bytes = min(limit_bytes, own_bytes + memory.exchange(memory.own_bytes))
        memory.limit_bytes = limit_bytes
        return limit_bytes

    def _set_limits(self) -> None:
        tracked = self._tracked_keys
        tracked.keys_max = self._share(self._keys_max, Counter.TRACKED_KEYS)
        tracked.bytes_max = self._share(self._set_memory_limit() // 2, Counter.TRACKING_BYTES)

    def _share(self, limit: int, counter: CounterId) -> int:
        """Return what the other shards leave of a limit, but at least an equal part."""
        others = self._shared.total(counter) - self._counters[counter]
        return max(limit - others, limit // self._shared.shards)


def _room(limit_bytes: int, used_bytes: int) -> int:
    return max(limit_bytes - used_bytes, limit_bytes // 8, RESERVE_BYTES_MIN)

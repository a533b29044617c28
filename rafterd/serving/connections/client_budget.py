"""Sets the memory budget of a node's clients, and shares its usage between the shards.

Clients may use what the data leaves below the memory limit, and a reserve beyond it. So they never
cause an eviction or the refusal of a write. Tracked keys and other standing state have quotas of
their own, and leave that reserve to the buffers of connections.
"""

from collections.abc import Mapping
from typing import Final

from rafter_kv.server.front_end.caching.tracked_keys import TrackedKeys
from rafter_kv.server.front_end.client_memory import UNLIMITED, ClientMemory
from rafter_kv.server.front_end.message_hub import MessageHub
from rafterd.counters import Counter
from rafterd.kv_service.router.kv_router import KvRouter
from rafterd.multiraft.counters import CounterId
from rafterd.multiraft.shared import SharedState

RESERVE_BYTES_MIN: Final = 16 << 20
"""On a full node, clients may use an eighth of the limit, or this."""
STANDING_QUOTA_BYTES_MIN: Final = 64 << 20
"""The default quota holds at least 130,000 subscriptions."""
CONFIGURED_BYTES_MIN: Final = 128 << 10
_ALL: Final = (Counter.MEMORY_USED_BYTES, Counter.MEMORY_CLIENTS_BYTES)
_WITHOUT_BUFFERS: Final = (
    Counter.MEMORY_USED_BYTES,
    Counter.CLIENT_STANDING_BYTES,
    Counter.TRACKING_BYTES,
)


class ClientBudget:
    """Connects the `ClientMemory` of one shard with the node's counters and settings.

    No budget exceeds `ceiling_bytes`, which takes the place of a larger memory limit.
    """

    def __init__(
        self,
        shared: SharedState,
        shard: int,
        memory: ClientMemory,
        router: KvRouter,
        tracked_keys: TrackedKeys,
        messages: MessageHub,
        ceiling_bytes: int = UNLIMITED,
    ) -> None:
        self._shared = shared
        self._counters = shared.counter_words(shard)
        self._memory = router.deferred.memory = memory
        self._tracked_keys = tracked_keys
        self._messages = messages
        self._ceiling_bytes = ceiling_bytes
        self._maxmemory_bytes = self._configured_bytes = self._percent = self._keys_max = 0
        memory.exchange, memory.spare_bytes = self._exchange, self._spare_bytes

    def configure(self, settings: Mapping[str, str]) -> None:
        """Apply the settings, which have the names of CONFIG GET."""
        text = settings["maxmemory-clients"]
        self._percent = int(text[:-1]) if text.endswith("%") else 0
        self._configured_bytes = 0 if text.endswith("%") else min(int(text), self._ceiling_bytes)
        self._maxmemory_bytes = int(settings["maxmemory"])
        self._keys_max = int(settings["tracking-table-max-keys"]) or UNLIMITED
        self._set_limits()

    def poll(self, now_seconds: float) -> None:
        """Follow the size of the data, and enforce the budget. Call it ten times a second."""
        self._set_limits()
        self._memory.poll(now_seconds)
        self._exchange()
        self._counters[Counter.CLIENTS_EVICTED_TOTAL] = self._memory.evicted_total

    def publish(self) -> None:
        """Write the current usage to the counters."""
        self._memory.measure_all()
        self._exchange()

    def free_bytes(self) -> int:
        """Return what the data and the clients leave below the node's and the shard's limit."""
        self._exchange()
        return min([top - used for top, used in self._usage(self._node_bytes(), *_ALL)])

    def _spare_bytes(self) -> int:
        """See `ClientMemory`. A cache is always at `maxmemory`, and must still delete its keys."""
        return self._room(self._counters[Counter.MEMORY_SAFE_BYTES] or UNLIMITED, *_ALL)

    def _usage(self, node_bytes: int, *kinds: CounterId) -> list[tuple[int, int]]:
        """Return the limit and the usage of some kinds of memory, for the node and this shard."""
        own, shard_bytes = self._counters, self._counters[Counter.MEMORY_SHARD_SAFE_BYTES]
        return [
            (node_bytes, sum(map(self._shared.total, kinds))),
            (shard_bytes or UNLIMITED, sum([own[each] for each in kinds])),
        ]

    def _room(self, node_bytes: int, *kinds: CounterId) -> int:
        usage = self._usage(node_bytes, *kinds)
        return min([max(top - used, top // 8, RESERVE_BYTES_MIN) for top, used in usage])

    def _exchange(self) -> None:
        memory, tracked, counters = self._memory, self._tracked_keys, self._counters
        own_bytes = memory.buffered_bytes + memory.standing_bytes + tracked.size_bytes
        counters[Counter.MEMORY_CLIENTS_BYTES] = own_bytes + self._messages.queue.size_bytes
        counters[Counter.CLIENT_BACKLOG_BYTES] = memory.buffered_bytes
        counters[Counter.CLIENT_STANDING_BYTES] = memory.standing_bytes
        counters[Counter.TRACKING_BYTES] = tracked.size_bytes
        counters[Counter.TRACKED_KEYS] = tracked.key_count
        counters[Counter.TRACKED_ITEMS] = tracked.item_count
        memory.other_buffered_bytes = self._others(Counter.CLIENT_BACKLOG_BYTES)
        memory.other_standing_bytes = self._others(Counter.CLIENT_STANDING_BYTES)

    def _others(self, counter: CounterId) -> int:
        return self._shared.total(counter) - self._counters[counter]

    def _node_bytes(self) -> int:
        node_bytes = self._maxmemory_bytes or self._counters[Counter.MEMORY_SAFE_BYTES] or UNLIMITED
        return min(node_bytes, self._ceiling_bytes)

    def _set_limits(self) -> None:
        memory, tracked = self._memory, self._tracked_keys
        self._exchange()
        budget_bytes = self._configured_bytes or self._node_bytes() * self._percent // 100
        memory.is_configured = budget_bytes > 0
        if memory.is_configured:
            budget_bytes = max(budget_bytes, CONFIGURED_BYTES_MIN)
            memory.limit_bytes = memory.standing_bytes_max = budget_bytes
        else:
            budget_bytes = self._room(self._node_bytes(), Counter.MEMORY_USED_BYTES)
            memory.standing_bytes_max = max(budget_bytes, STANDING_QUOTA_BYTES_MIN)
            memory.limit_bytes = self._room(self._node_bytes(), *_WITHOUT_BUFFERS)
        self._counters[Counter.CLIENT_BUDGET_BYTES] = budget_bytes
        tracked.keys_max = self._share(self._keys_max, Counter.TRACKED_KEYS)
        tracked.bytes_max = self._share(budget_bytes // 2, Counter.TRACKING_BYTES)

    def _share(self, limit: int, counter: CounterId) -> int:
        """Return what the other shards leave of a limit, but at least an equal part."""
        return max(limit - self._others(counter), limit // self._shared.shards)

"""Publishes the counters of a shard's groups: keys, sessions, memory and pending proposals.

It also lets the groups pack their idle collections.
"""

from typing import Final

from rafter_kv.data.machine.machine import KeyValueMachine
from rafterd.counters import Counter, GroupCounter
from rafterd.multiraft.engine.engine import Engine
from rafterd.shard.key_counts import KeyCounts
from rafterd.shard.memory import ShardMemory

LIVE_BYTES_MAX: Final = 128 << 20
"""The memory budget of a shard for unpacked small collections."""


class GroupMetrics:
    """Writes the counters of all groups of one shard. Call it on the shard's event loop."""

    def __init__(
        self,
        *,
        engine: Engine,
        counters: memoryview,
        memory: ShardMemory,
    ) -> None:
        self.key_counts = KeyCounts()
        self.unfinished: set[int] = set()
        """Groups that must stay awake for the next call of `publish`."""
        self._engine = engine
        self._counters = counters
        self._memory = memory
        self._sessions: dict[int, int] = {}
        self._sessions_total = 0

    def remove(self, group: int) -> None:
        """Stop counting a group that this shard no longer serves."""
        self._count_sessions(group, 0)
        self._memory.count(group, 0)

    def publish(self, now_seconds: float) -> None:
        """Write the counters of the groups that are awake; those of the others have not changed."""
        pending = 0
        self.key_counts.begin(now_seconds)
        self.unfinished.clear()
        live_bytes_max = min(LIVE_BYTES_MAX, self._memory.cache_bytes_max())
        for replica in self._engine.active:
            pending += replica.proposals_count
            machine = replica.machine
            if not isinstance(machine, KeyValueMachine):
                continue
            group = replica.group
            self.key_counts.publish(group, replica.node.applied, machine, replica.words)
            if machine.rest(live_bytes_max // len(self._engine.active)):
                self.unfinished.add(group)
            self._count_sessions(group, machine.session_count)
            used_bytes = machine.used_bytes
            replica.words[GroupCounter.DATA_BYTES] = used_bytes
            self._memory.count(group, used_bytes)
        self.unfinished |= self.key_counts.outdated
        self._counters[Counter.PROPOSALS_PENDING] = pending
        self._counters[Counter.SESSIONS] = self._sessions_total

    def _count_sessions(self, group: int, count: int) -> None:
        self._sessions_total += count - self._sessions.get(group, 0)
        self._sessions[group] = count

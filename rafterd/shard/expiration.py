"""Expires keys in the groups that a shard leads, and wakes sleeping groups for it."""

from rafterd.kv_service.kv_host import KvHost
from rafterd.multiraft.engine.replica import Replica
from rafterd.shard.group_metrics import GroupMetrics

_NEVER_MS = 1 << 64


class ShardExpiration:
    """`deadlines` has the next expiration of each sleeping group."""

    def __init__(self, host: KvHost, group_metrics: GroupMetrics) -> None:
        self._host = host
        self._group_metrics = group_metrics
        self.deadlines = GroupDeadlines()

    def expire_due_keys(self) -> None:
        """Remove expired keys in the groups that this shard leads."""
        self._host.look_at_clock()
        for group in self.deadlines.take_due(self._host.clock.elapsed_ms()):
            replica = self._host.engine.replicas.get(group)
            if replica is not None:
                self._host.engine.mark(replica)
        self._host.engine.for_each_active(self._expire_due_keys_of)

    def _expire_due_keys_of(self, replica: Replica) -> None:
        service = self._host.services.get(replica.group)
        if service is not None:
            service.keep_time()
            service.expire_due_keys()

    def release_sleeping(self) -> None:
        """Stop processing groups that sleep. Their next expiry time wakes them again."""
        for replica in self._host.engine.release_sleeping(self._group_metrics.unfinished):
            service = self._host.services.get(replica.group)
            if service is not None and replica.is_leader:
                due_ms = service.due_ms()
                if due_ms is not None:
                    self.deadlines.set(replica.group, due_ms)


class GroupDeadlines:
    """A deadline for each sleeping group that has one.

    `take_due` looks at the groups only if a deadline may have passed.
    """

    __slots__ = ("_by_group", "_earliest_ms")

    def __init__(self) -> None:
        self._by_group: dict[int, int] = {}
        self._earliest_ms = _NEVER_MS
        """A lower bound: the group with this deadline may have been discarded since."""

    def set(self, group: int, deadline_ms: int) -> None:
        """Set or replace the deadline of a group."""
        self._by_group[group] = deadline_ms
        self._earliest_ms = min(self._earliest_ms, deadline_ms)

    def discard(self, group: int) -> None:
        """Remove the deadline of a group, if it has one."""
        self._by_group.pop(group, None)

    def take_due(self, now_ms: int) -> list[int]:
        """Remove the deadlines that have passed, and return their groups."""
        if now_ms < self._earliest_ms:
            return []
        by_group = self._by_group
        due = [group for group, deadline_ms in by_group.items() if deadline_ms <= now_ms]
        for group in due:
            del by_group[group]
        self._earliest_ms = min(by_group.values(), default=_NEVER_MS)
        return due

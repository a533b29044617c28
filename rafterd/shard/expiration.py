"""Expires keys in the groups that a shard leads, and wakes sleeping groups for it."""

from rafterd.kv_service.kv_host import KvHost
from rafterd.multiraft.engine.replica import Replica
from rafterd.shard.expiry_deadlines import GroupDeadlines
from rafterd.shard.group_metrics import GroupMetrics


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

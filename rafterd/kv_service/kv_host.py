"""The host of a server's shard: adds transactions, blocking commands and the slot table."""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Final

from rafter_core.sessions.served_machine import ServedMachine
from rafter_kv.data.machine.batch_rules import KV_RULES
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.server.front_end.poll_deadline import PollDeadline
from rafterd.counters import Counter
from rafterd.kv_service.feed_delivery import FeedDelivery
from rafterd.kv_service.feed_trimming import FeedTrimming
from rafterd.kv_service.in_doubt import InDoubtTransactions
from rafterd.kv_service.kv_rounds import KvRounds
from rafterd.kv_service.kv_routing import KvRouting
from rafterd.kv_service.leader.blocked_at_leader import WaiterId
from rafterd.kv_service.leader.kv_group import KvService
from rafterd.kv_service.leader.script_hooks import ScriptHooks
from rafterd.kv_service.recurring_locks import Locks, RecurringLocks
from rafterd.kv_service.router.follower_reads import FollowerReads
from rafterd.multiraft.condition import condition_of
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.host.group_host import GroupHost
from rafterd.multiraft.host.interfaces import HostOwner, Surroundings

_POLL_SECONDS: Final = 0.1
BLOCKED_SECONDS: Final = 0.5
"""An outbox is blocked if its oldest change has stayed for this long."""
OUTBOX_PARTS: Final = 8
"""All blocked outboxes together may use one such part of the memory limit."""
OUTBOX_BYTES_MIN: Final = 64 << 10


class KvHost(KvRouting, GroupHost):
    """Runs the key-value groups of one shard; see `GroupHost`."""

    rounds: KvRounds
    rounds_type = KvRounds

    def __init__(
        self,
        surroundings: Surroundings,
        owner: HostOwner,
        *,
        members: Mapping[int, tuple[int, ...]],
        neighbours: Mapping[int, Iterable[int]],
    ) -> None:
        super().__init__(
            surroundings, owner, members=members, neighbours=neighbours, rules=KV_RULES
        )
        self._add_kv_routing()
        self.make_scripts: Callable[[KvService, Replica], ScriptHooks] | None = None
        """Set by the owner before it opens groups."""
        self._reads = FollowerReads(self.services, self.engine, self._loop.time, self.buggify)
        self.router.follower_reads = self._reads
        rounds = self.rounds
        rounds.router, rounds.rerouter, rounds.reads = self.router, self.rerouter, self._reads
        self._in_doubt = InDoubtTransactions(self.lanes, self.services)
        self.recurring_locks = RecurringLocks()
        self._feeds = FeedDelivery(self.lanes, self.rerouter, self.services)
        self._trimming = FeedTrimming(self.lanes, self.services)
        self._blocked_feeds = BlockedFeeds(self.services, self._shared.shards)

    def _serve(self, replica: Replica, machine: ServedMachine) -> KvService:
        assert isinstance(machine, KeyValueMachine)
        group = replica.group

        def call_waiter(waiter: WaiterId, is_called: bool) -> None:
            self.key_waits.answer(waiter, group, is_called)

        service = KvService(
            replica,
            machine,
            self.clock,
            self._counters,
            self.engine,
            self._reply_sender,
            call_waiter,
            self._config.client.request_timeout_seconds,
            self._surroundings.environment.buggify,
        )
        service.deliver_feeds = partial(self._deliver_feeds, group)
        service.trim_feeds = partial(self._trimming.poll, group)
        if self.make_scripts is not None:
            service.scripts = self.make_scripts(service, replica)
        return service

    def _tick_requests(self) -> None:
        self._in_doubt.tick()
        self._feeds.tick()
        super()._tick_requests()
        if self._reads.waiting:
            self.engine.schedule()

    def housekeep(self) -> None:
        """Also recover in-doubt transactions."""
        super().housekeep()
        self._reads.housekeep(is_sick=bool(condition_of(self._shared)))
        self._in_doubt.poll()
        self._feeds.housekeep()
        self._trimming.housekeep()
        self._counters[Counter.TRANSACTIONS_HOLDING] = self._in_doubt.locking_count
        self._counters[Counter.WAITING_FOR_KEYS] = self._in_doubt.waiting_count
        self.recurring_locks.sample(self._locks(), self._loop.time())
        self._counters[Counter.SPANNING_KEYS] = len(self.recurring_locks.keys)

    def _locks(self) -> Locks:
        for service in self.services.values():
            for lock in service.locked_keys.locks():
                yield lock.number, lock.keys

    def _deliver_feeds(self, group: int) -> None:
        self._blocked_feeds.watch(group)
        self._feeds.poll(group)

    def measure_feeds(self, configured_bytes: int) -> None:
        """Publish what trimming can free. Call it before the memory is measured."""
        for replica in self.engine.active:
            self._trimming.notice(replica.group)
        limit_bytes = self._shared.maxmemory_bytes(configured_bytes)
        self._counters[Counter.MEMORY_TRIMMABLE_BYTES] = self._trimming.trimmable_bytes(limit_bytes)
        self._counters[Counter.MEMORY_STREAMS_BYTES] = self._trimming.trimmable_bytes(0)
        self._counters[Counter.MEMORY_NOEVICT_BYTES] = self._trimming.noevict_bytes()

    def trim_feeds(self, configured_bytes: int) -> None:
        """Fit the feeds into the memory just measured, given the node's configured `maxmemory`."""
        own, shared = self._counters, self._shared
        limits = [
            (
                shared.total(Counter.MEMORY_DATA_BYTES),
                shared.maxmemory_bytes(configured_bytes) or own[Counter.MEMORY_SAFE_BYTES],
            ),
            (own[Counter.MEMORY_DATA_BYTES], own[Counter.MEMORY_SHARD_SAFE_BYTES]),
        ]
        limits = [each for each in limits if each[1]]
        scarcest = max(limits, key=lambda each: each[0] / each[1], default=(0, 0))
        self._trimming.follow_memory(*scarcest)
        self._blocked_feeds.poll(min([limit for _, limit in limits], default=0), self._loop.time())


class BlockedFeeds:
    """Stops the outboxes of a shard's blocked feeds before they take the memory of keys.

    Undelivered changes cannot be trimmed, so the leader refuses new ones instead. An outbox that
    moves is only a buffer for one commit, and keeps its fixed limit.
    """

    def __init__(self, services: Mapping[int, KvService], shards: int) -> None:
        self._services = services
        self._shards = shards
        # By group and token: the origin and number of the oldest change, and when it is overdue.
        self._oldest: dict[int, dict[int, tuple[int, int, PollDeadline]]] = {}

    def watch(self, group: int) -> None:
        """Follow the outboxes of a group until they are empty."""
        if group not in self._oldest:
            self._oldest[group] = {}

    def poll(self, limit_bytes: int, now_seconds: float) -> None:
        """Set `Feed.is_blocked`. Call it ten times a second. A limit of 0 is none."""
        watched, self._oldest = self._oldest, {}
        for group in watched.keys() & self._services.keys():
            feeds = self._services[group].machine.databases.feeds.feeds
            outboxes = self._shards * len(self._services) * max(1, len(feeds))
            bytes_max = max(OUTBOX_BYTES_MIN, limit_bytes // (OUTBOX_PARTS * outboxes))
            for feed in feeds:
                is_overdue = False
                if feed.outbox:
                    oldest, before = feed.outbox[0][:2], watched[group].get(feed.token)
                    if before and before[:2] == oldest:
                        deadline = before[2]
                        deadline.pause(_POLL_SECONDS)
                    else:
                        deadline = PollDeadline(BLOCKED_SECONDS, now_seconds)
                    is_overdue = deadline.has_passed(now_seconds)
                    self._oldest.setdefault(group, {})[feed.token] = (*oldest, deadline)
                is_large = limit_bytes > 0 and feed.outbox_bytes >= bytes_max
                feed.is_blocked = is_large and is_overdue

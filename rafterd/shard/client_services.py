"""The services of a shard that serve its clients, which nodes and gateways share."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from typing import Final, Generic, TypeVar

from rafter_core.slices import Slices
from rafter_kv.server.front_end.front_end import ClientRegistry
from rafter_kv.slot_table import SlotTable
from rafter_transport.exchanger import Exchanger
from rafter_transport.payload import Channel
from rafterd.boot import ShardBoot
from rafterd.cluster_map.places import Places
from rafterd.cluster_map.sharding import Sharding
from rafterd.counters import Counter
from rafterd.kv_service.kv_routing import KvRouting
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.leaders.leader_exchange import LeaderExchange
from rafterd.multiraft.shared import SharedState
from rafterd.pubsub.exchange import MessageExchange
from rafterd.serving.administration import Administration
from rafterd.serving.front import ClientFront
from rafterd.serving.listeners import ClientListeners
from rafterd.shard.draining import ClientDrain
from rafterd.shard.leader_alerts import LeaderAlerts
from rafterd.shard.script_log import log_script

Host = TypeVar("Host", bound=KvRouting)

REAL_ENVIRONMENT = Environment()

QUIET_SECONDS: Final = 2.0
"""How long nothing must change before a shard counts as idle."""
_SIGNS: Final = (
    Counter.COMMANDS_TOTAL,
    Counter.ENTRIES_APPLIED_TOTAL,
    Counter.GROUPS_ASLEEP,
    Counter.PEER_LINKS_UP,
)


class ClientServices(ABC, Generic[Host]):
    """What `rafterd.shard.main.ShardMain` runs. Create and use it on the shard's event loop.

    A subclass sets the attributes below, in this order.
    """

    host: Host
    exchanger: Exchanger
    _messages: MessageExchange
    front: ClientFront
    _listeners: ClientListeners
    drain: ClientDrain

    def __init__(
        self,
        boot: ShardBoot,
        loop: asyncio.AbstractEventLoop,
        on_fatal: Callable[[BaseException], None],
        environment: Environment,
    ) -> None:
        self._boot, self._loop = boot, loop
        self._config, self._shared = boot.config, boot.shared
        self._counters = boot.shared.counter_words(boot.shard)
        self.places = Places(boot.config)
        self.replicas: Mapping[int, Replica] = {}
        # Not the slices of the engine: many client commands must not delay the groups.
        self._slices = Slices(loop.call_soon, on_fatal, environment.monotonic_seconds)

    def _make_leader_exchange(self) -> LeaderExchange:
        return LeaderExchange(self._shared, self.exchanger, self.host.scheduler.schedule)

    def _make_leader_alerts(self, exchange: LeaderExchange | None) -> LeaderAlerts:
        node, own = self._config.node.id, self._boot.shard
        sisters = [(node, shard) for shard in range(self._shared.shards) if shard != own]
        alerts = LeaderAlerts(self.host, exchange, sisters, self._loop.call_soon)
        self.host.admin.add(alerts.handlers)
        return alerts

    def _make_messages(self) -> MessageExchange:
        messages = MessageExchange(
            node=self._config.node.id,
            shard=self._boot.shard,
            shared=self._shared,
            links=self.exchanger,
            shard_counts=self.host.registry,
            table=lambda: self.front.table,
            slices=self._slices,
            schedule=self.host.scheduler.schedule,
            call_soon=self._loop.call_soon,
            now_seconds=self._loop.time,
        )
        self.exchanger.serve_channel(Channel.MESSAGES, messages.receive)
        return messages

    def _make_front(self, administration: Administration) -> ClientFront:
        host = self.host
        host.rerouter.listeners.append(self._table_changed)
        front = ClientFront(
            config=self._config,
            places=self.places,
            shard=self._boot.shard,
            shared=self._shared,
            registry=host.registry,
            router=host.router,
            rerouter=host.rerouter,
            slices=self._slices,
            messages=self._messages,
            tracked_keys=self._messages.tracked_keys,
            administration=administration,
            log_script=log_script,
            links=self.exchanger,
            is_up=self.exchanger.is_up,
            key_waits=host.key_waits,
            lanes=host.lanes,
            now_seconds=self._loop.time,
            call_later=self._loop.call_later,
        )
        self._activity = Activity(self._shared, front.clients)
        return front

    @abstractmethod
    async def start(self) -> None:
        """Begin to connect to the nodes. Raises OSError."""

    @abstractmethod
    def is_replayed(self) -> bool:
        """Return whether the shard knows enough to accept clients."""

    async def open_client_listeners(self) -> None:
        """Start to accept clients. Raises OSError if a port is not available."""
        await self._listeners.open(self._messages.is_delivering)

    def reload_tls(self) -> None:
        """Read the TLS files again, for new connections."""
        self._listeners.reload_tls()

    def _route_to(self, created: range) -> None:
        """Accept commands for new groups."""
        self._shared.add_groups(self.places.count)
        for group in created:
            self.host.router.add_group(group, self.places.members(group))

    def _route_by(self, sharding: Sharding) -> None:
        """Use the committed slot table."""
        if sharding.version:
            self.host.router.learn(sharding.slot_table(self._config.cluster.groups))

    def _table_changed(self, table: SlotTable) -> None:
        """Follow a new slot table, which may name groups that this shard's map still lacks."""
        self._shared.add_groups(table.groups[-1])
        for group in table.groups:
            self.host.router.add_group(group, tuple(self.host.registry.nodes()))
        self.front.use_table(table)
        self.host.key_waits.table_changed()

    @abstractmethod
    def tick(self) -> None:
        """Advance by one tick of raft."""

    def keep_time(self) -> None:
        """Do what is due ten times a second even while `is_idle`."""
        self.front.waits.poll(self._loop.time())

    def is_idle(self) -> bool:
        """Return whether `advance_members` and `publish` have had nothing to do for a while."""
        return self._activity.is_idle(self._loop.time(), has_work=self._has_work())

    def _has_work(self) -> bool:
        return bool(self.host.lanes.in_flight) or not self.host.router.is_idle

    def advance_members(self) -> None:
        """Advance the changes of replicas."""

    def publish(self) -> None:
        """Publish the counters that are not written when they change."""
        self.front.coordinator.tick()
        self.front.counts.publish()
        self.front.counts.sample(self._loop.time())
        self.front.watch.poll()
        self._listeners.poll()

    @abstractmethod
    def housekeep(self) -> None:
        """Do the work that is due once a second."""

    async def close(self) -> None:
        """Stop accepting clients, and end their long work."""
        self._listeners.close()
        self._slices.close()


class Activity:
    """Watches the clients of one shard, and the counters of all shards of its node.

    The whole node counts, since memory limits and leaders follow what other shards do.
    """

    def __init__(self, shared: SharedState, clients: ClientRegistry) -> None:
        self._shared = shared
        self._clients = clients
        self._signs: list[int] = []
        self._changed_seconds = 0.0

    def is_idle(self, now_seconds: float, *, has_work: bool) -> bool:
        """Return whether the shard has had no work, and seen no change, for QUIET_SECONDS."""
        clients = self._clients
        signs = [clients.request_bytes_total, clients.connections_total, len(clients.connections)]
        signs += map(self._shared.total, _SIGNS)
        if has_work or signs != self._signs:
            self._signs, self._changed_seconds = signs, now_seconds
        return now_seconds >= self._changed_seconds + QUIET_SECONDS

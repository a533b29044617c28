"""The client's side of a host of key-value groups, which nodes and gateways share."""

from collections.abc import Mapping
from typing import cast

from rafter_kv.slot_table import initial_table
from rafter_transport.payload import Channel
from rafterd.counters import Counter
from rafterd.kv_service.leader.kv_group import KvService
from rafterd.kv_service.router.blocked_at_client import ClientKeyWaits
from rafterd.kv_service.router.kv_router import KvRouter
from rafterd.kv_service.router.lanes import RouterLanes
from rafterd.kv_service.router.rerouter import Rerouter
from rafterd.kv_service.router_errors import REPLIES
from rafterd.multiraft.host.routing_host import RoutingHost
from rafterd.multiraft.routing.router import Router


class KvRouting(RoutingHost):
    """Adds transactions, blocking commands and the slot table to the router."""

    router: KvRouter

    def _add_kv_routing(self) -> None:
        """Build the parts. A subclass calls it once it has the router."""
        config = self._config
        self.services = cast("dict[int, KvService]", self._services)
        self.router.errors = REPLIES
        self.rerouter = Rerouter(self.router, initial_table(config.cluster.groups))
        self.lanes = RouterLanes(
            self.router,
            self.clock,
            self._environment.random_bits,
            config.peer.frame_bytes_max // 2,
        )
        self.key_waits = ClientKeyWaits(
            node=self._config.node.id,
            shard=self._shard,
            shared=self._shared,
            services=self.services,
            links=self.exchanger,
            shard_counts=self.registry,
            now_seconds=self._loop.time,
            schedule=self.scheduler.schedule,
            hurry=self.router.hurry,
        )
        self.exchanger.serve_channel(Channel.WAITING, self.key_waits.receive)

    def _make_router(
        self, members: Mapping[int, tuple[int, ...]], router_type: type[Router] = KvRouter
    ) -> Router:
        return super()._make_router(members, router_type)

    def _tick_requests(self) -> None:
        self.lanes.tick()
        super()._tick_requests()
        self.key_waits.tick()

    def housekeep(self) -> None:
        """Also close idle lanes."""
        super().housekeep()
        self.lanes.housekeep()

    def publish(self) -> None:
        """Also store the numbers of blocked clients and transactions."""
        self._counters[Counter.BLOCKING_KEYS] = self.key_waits.key_count
        self._counters[Counter.CLIENTS_BLOCKED] = len(self.key_waits)
        self._counters[Counter.TRANSACTIONS] = self.lanes.in_flight
        super().publish()

    def _link_changed(self, node: int, shard: int, is_up: bool) -> None:
        super()._link_changed(node, shard, is_up)
        self.key_waits.link_changed(node, shard, is_up)

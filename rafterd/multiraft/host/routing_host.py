"""The part of a host that needs no disk: links to other shards, and the way to the leaders."""

import asyncio
import random
from collections.abc import Mapping
from typing import Any

from rafter_transport.exchanger import Exchanger
from rafter_transport.handshake import Hello
from rafter_transport.payload import Channel
from rafter_transport.registry import Registry
from rafter_transport.tls import PeerTls
from rafterd.multiraft.admin import AdminTable
from rafterd.multiraft.counters import Counter
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.engine.interfaces import RoundScheduler
from rafterd.multiraft.host.component_configs import link_limits
from rafterd.multiraft.host.interfaces import LinkOwner
from rafterd.multiraft.routing.clock import Clock
from rafterd.multiraft.routing.group_service import GroupService
from rafterd.multiraft.routing.requests import decode_reply
from rafterd.multiraft.routing.router import Router
from rafterd.multiraft.settings import HostConfig
from rafterd.multiraft.shared import SharedState


class RoutingHost:
    """Created and used on its loop. A subclass sets `scheduler`, then calls `_add_router`."""

    scheduler: RoundScheduler

    def __init__(
        self,
        config: HostConfig,
        hello: Hello,
        shared: SharedState,
        tls: PeerTls | None,
        loop: asyncio.AbstractEventLoop,
        environment: Environment,
        owner: LinkOwner,
    ) -> None:
        self._config, self._shared, self._loop = config, shared, loop
        self._environment = environment
        self._link_owner = owner
        self._shard = hello.shard
        self._counters = shared.counter_words(hello.shard)
        self._link_limits = link_limits(config)
        self._services: dict[int, GroupService] = {}
        self.buggify = environment.buggify
        self.clock = Clock(environment.wall_seconds, environment.elapsed_seconds)
        nodes = {node: (address.host, address.port) for node, address in config.nodes.items()}
        self.registry = Registry(config.node.id, nodes, is_guest=hello.is_guest)
        self.admin = AdminTable(config.node.id, self.registry.guests)
        """The owner adds the handlers of its own messages before `start`."""
        self.exchanger = Exchanger(
            hello=hello,
            registry=self.registry,
            limits=self._link_limits,
            handlers={
                Channel.REPLY: self._receive_replies,
                Channel.ADMIN: self.admin.receive,
                Channel.CLUSTER_MAP: owner.receive_map,
            },
            on_link_state=self._link_changed,
            loop=loop,
            generator=self._new_generator(),
            tls=tls,
        )

    def _new_generator(self) -> random.Random:
        return random.Random(self._environment.random_bits(128))

    def _add_router(self, members: Mapping[int, tuple[int, ...]]) -> None:
        self.router = self._make_router(members)

    def _make_router(
        self, members: Mapping[int, tuple[int, ...]], router_type: type[Router] = Router
    ) -> Router:
        config = self._config
        return router_type(
            node=config.node.id,
            shard=self._shard,
            routes=dict(members),
            services=self._services,
            links=self.exchanger,
            shard_counts=self.registry,
            shared=self._shared,
            request_timeout_seconds=config.client.request_timeout_seconds,
            now_seconds=self._loop.time,
            scheduler=self.scheduler,
            batches_outstanding_max=config.raft.batches_in_flight_max,
            random_bits=self._environment.random_bits,
            buggify=self._environment.buggify,
        )

    def _tick_requests(self) -> None:
        self.router.tick()
        if not self.router.is_idle:
            self.scheduler.schedule()  # what the router has repeated leaves with the next round

    def housekeep(self) -> None:
        """Do the work that is due once a second."""

    def publish(self) -> None:
        """Publish the counters of the links. Call it every 0.1 s."""
        counters, transport = self._counters, self.exchanger.counters
        counters[Counter.PEER_FRAMES_SENT_TOTAL] = transport.frames_sent_total
        counters[Counter.PEER_BYTES_SENT_TOTAL] = transport.bytes_sent_total
        counters[Counter.PEER_FRAMES_RECEIVED_TOTAL] = transport.frames_received_total
        counters[Counter.PEER_BYTES_RECEIVED_TOTAL] = transport.bytes_received_total
        counters[Counter.PEER_DROPPED_TOTAL] = transport.raft_dropped_total
        counters[Counter.HANDSHAKES_REFUSED_TOTAL] = transport.handshakes_refused_total
        counters[Counter.TLS_REFUSED_TOTAL] = transport.tls_refused_total
        counters[Counter.PEER_IDLE_TOTAL] = transport.connections_idle_total
        counters[Counter.PEER_LINKS_UP] = transport.links_up_total - transport.links_down_total

    def _receive_replies(self, _node: int, _shard: int, items: list[Any]) -> None:
        for item in items:
            self.router.receive_reply(decode_reply(item))

    def _link_changed(self, node: int, shard: int, is_up: bool) -> None:
        self._link_owner.link_changed(node, shard, is_up)
        self.router.link_changed(node, shard, is_up)
        self.scheduler.schedule()

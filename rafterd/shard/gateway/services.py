"""Builds and runs the services of a gateway."""

import asyncio
import logging
import os
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from rafter_core.log_event import LogEvent
from rafter_core.sessions.completion import deliver
from rafter_kv.server.front_end.discovery.sentinel_view import SentinelNode, SentinelView
from rafter_kv.server.front_end.discovery.topology import shard_identity
from rafter_kv.server.front_end.gateway import NEEDS_NODE
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafter_transport.payload import PayloadError
from rafterd import __version__
from rafterd.boot import ShardBoot
from rafterd.cluster_map.distribution import MapDistribution
from rafterd.cluster_map.messages import MessageReader, Publication
from rafterd.cluster_map.settings_changes import Settings
from rafterd.cluster_settings.document import Document
from rafterd.config.secret_file import own_login
from rafterd.counters import Counter
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.placement import SYSTEM_GROUP
from rafterd.sentinel.cut_off_watch import CutOffWatch
from rafterd.sentinel.port import SentinelPort, sentinel_port
from rafterd.serving.administration import Administration
from rafterd.serving.listeners import ClientListeners
from rafterd.shard.client_services import REAL_ENVIRONMENT, ClientServices
from rafterd.shard.draining import ClientDrain
from rafterd.shard.gateway.host import GatewayHost
from rafterd.shard.gateway.queries import NodeQueries
from rafterd.shard.gateway.reports import LoadReports
from rafterd.shard.gateway.settings import GatewaySettings
from rafterd.shard.guest_desk import AskStatus, Greet
from rafterd.shard.guest_login import gateway_user, make_login
from rafterd.shard.memory.process_metrics import publish_peers
from rafterd.shard.startup import make_hello

logger = logging.getLogger(f"rafter.{__name__}")

_POLL_MS: Final = 100
_DOWN_MS: Final = 1000
"""About as long as a node takes to find itself cut off."""


class GatewayServices(ClientServices[GatewayHost]):
    """Implements `rafterd.multiraft.host.interfaces.LinkOwner`. It touches no file."""

    def __init__(
        self,
        boot: ShardBoot,
        loop: asyncio.AbstractEventLoop,
        on_fatal: Callable[[BaseException], None],
        environment: Environment = REAL_ENVIRONMENT,
        make_host: Callable[..., GatewayHost] = GatewayHost,
    ) -> None:
        super().__init__(boot, loop, on_fatal, environment)
        config, places = boot.config, self.places
        self.host = host = make_host(
            boot,
            make_hello(boot),
            self,
            members={group: places.members(group) for group in range(1, places.count + 1)},
            loop=loop,
            environment=environment,
            on_fatal=on_fatal,
        )
        self.exchanger = host.exchanger
        self._reader = MessageReader()
        self._map = MapDistribution(config.node.id, 0, self.exchanger, host.scheduler.schedule)
        self._leaders = self._make_leader_exchange()
        self._make_leader_alerts(self._leaders)
        self._queries = NodeQueries(host, loop, environment, config.client.request_timeout_seconds)
        self._messages = self._make_messages()
        self.front = front = self._make_front(
            Administration(self._request_status, *[self._refuse] * 5)
        )
        front.clients.gateway = self._queries
        host.rounds.flush_replies = front.flush_replies
        self._settings = GatewaySettings(host, front, self._queries, loop, environment.random_bits)
        self._sentinel = self._make_sentinel()
        self._listeners = ClientListeners(boot, front, loop, environment, self._sentinel.connect)
        self.drain = ClientDrain(boot, host, front, self._listeners)
        poll_ms = max(_POLL_MS, config.raft.tick_milliseconds)
        self._standstill = CutOffWatch(
            boot, front, self._sentinel, environment, poll_ms, _DOWN_MS, self._doubt_users
        )
        self._refusals = 0
        self._lineage = ""
        self._login = own_login(config, os.environ)
        host.registry.make_login = lambda asked: make_login(front.clients.users, self._login, asked)
        host.admin.add(self._leaders.handlers, self._queries.handlers, self._settings.handlers)
        self._reports = LoadReports(host, front, self._counters)
        host.admin.add(self._reports.handlers, front.cluster.handlers)

    def _make_sentinel(self) -> SentinelPort:
        """Name this gateway as the master, for good."""
        config, client = self._config, self._config.client
        run_id = shard_identity(config.cluster_id, config.node.id, 0).decode()
        port = client.sentinel_announce_port or client.sentinel_port
        own = SentinelNode(run_id, config.announce_host, config.announce_port, port)
        self.front.clients.sentinel = SentinelView(client.sentinel_name, run_id, own, False)
        return sentinel_port(self.front, client.sentinel_requirepass)

    def _request_status(self, slot: ReplySlot, position: int) -> None:
        self._queries.request(
            AskStatus, lambda reply: deliver((slot,), (position,), (reply,)), is_write=False
        )

    def _refuse(self, *arguments: Any) -> None:  # noqa: ANN401 - of any administrative request
        *_, slot, position = arguments
        deliver((slot,), (position,), (NEEDS_NODE,))

    async def start(self) -> None:
        """Begin to dial the nodes."""
        self.exchanger.start_as_guest()

    def is_replayed(self) -> bool:
        """Return whether the map and the users are known."""
        return self._settings.are_users_known

    def receive_map(self, node: int, shard: int, items: list[Any]) -> None:
        """Follow the maps that nodes send. Raises DecodeError or PayloadError."""
        for item in items:
            publication = self._reader.read(item)
            if not isinstance(publication, Publication):
                raise PayloadError("a gateway takes only maps")
            if self._is_other_history(publication.settings):
                self._start_again("the cluster was recovered")
            else:
                self._map.receive(node, shard, publication)
        publication, places = self._map.publication, self.places
        self._shared.set_nodes([record.node for record in publication.nodes])
        self._shared.set_feature_level(max(self._shared.feature_level, publication.feature_level))
        created = places.take_created(publication.sharding.created)
        self._route_to(created)
        for group in {*created, *places.take(publication.layout, publication.version)}:
            if group != SYSTEM_GROUP:
                self.host.router.set_members(group, places.holders(group))
        self._route_by(publication.sharding)
        self._settings.follow(publication.settings)

    def _is_other_history(self, settings: Settings) -> bool:
        """Return whether a recovery lies between these settings and those of earlier maps.

        Versions and terms of two histories cannot be compared.
        """
        if settings == self._map.publication.settings:
            return False
        lineage = Document.unpack(settings.document, []).lineage or self._lineage
        self._lineage = self._lineage or lineage
        return lineage != self._lineage

    def link_changed(self, node: int, shard: int, is_up: bool) -> None:
        """Follow a link to a shard of a node."""
        self._leaders.link_changed(node, shard, is_up)
        self._messages.link_changed(node, shard, is_up)
        if shard == 0:
            self._queries.link_changed(node, is_up)
            self._reports.link_changed(node, is_up)
        if not is_up:
            self.front.cluster.link_lost(node, shard)

    def tick(self) -> None:
        """Advance the retries of the router by one tick."""
        self._settings.follow(self._map.publication.settings)
        self._leaders.tick()
        self.host.tick()
        self._messages.tick()
        self._reports.tick()
        if self._refusals != (refusals := self.exchanger.counters.handshakes_refused_total):
            self._refusals = refusals
            self._look_at_refusals()
        needs_user = self._settings.are_users_known and not self._config.peer.has_tls
        if needs_user and gateway_user(self.front.clients.users, self._login[0]) is None:
            self._start_again("its user was deleted or disabled, or has lost +rafter.node|gateway")

    def keep_time(self) -> None:
        """Also notice a standstill."""
        self._standstill.note_running(has_peers=True)
        super().keep_time()

    def _doubt_users(self) -> None:
        """Hold commands until a node answers, or the request timeout has passed.

        Changes of users have not waited for this gateway. A node sends them before its answer.
        """
        clients = self.front.clients
        clients.doubts += 1
        for connection in clients.connections.values():
            connection.is_checked = True

        def end_doubt(_greeting: object) -> None:
            clients.doubts -= 1
            # What a client has given up meanwhile is dropped, as after a failover.
            clients.overload.failover_seconds = self._loop.time()

        self._queries.request(partial(Greet, version=__version__), end_doubt, is_write=False)

    def _look_at_refusals(self) -> None:
        """Ask the supervisor for a new start, if no attempt to connect can succeed without one."""
        if self.exchanger.nodes_knowing_our_id():
            self._start_again("another process has its ID")
        elif self.exchanger.has_found_stranger() and not self._queries.is_connected:
            self._start_again("the nodes are not those that it knew")

    def _start_again(self, reason: str) -> None:
        if not self._counters[Counter.NEEDS_INVITATION]:
            logger.warning(LogEvent("gateway starts again", reason=reason))
            self._counters[Counter.NEEDS_INVITATION] = 1

    def publish(self) -> None:
        """Publish the counters that are not written when they change."""
        super().publish()
        self.host.publish()
        self._counters[Counter.IS_CUT_OFF] = not self._queries.is_connected

    def housekeep(self) -> None:
        """Publish the state of links, and do the regular work. Called once a second."""
        publish_peers(self._shared, 0, self.exchanger)
        self._queries.housekeep()
        self._reports.housekeep()
        self._messages.housekeep()
        self.host.housekeep()

    async def close(self) -> None:
        """Close the ports and the links."""
        await super().close()
        self._sentinel.close()
        await self.host.close()

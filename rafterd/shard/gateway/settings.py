"""The users and settings of a gateway: those of the cluster, over those in the files of a node."""

import asyncio
from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

from rafter_kv.results import CommandError
from rafter_kv.server.front_end.acl.cluster_settings import EditUnfinished, EditUsers, Finish
from rafterd.cluster_map.settings_changes import NO_SETTINGS, Settings
from rafterd.cluster_settings.document import Document
from rafterd.cluster_settings.files import Lines
from rafterd.cluster_settings.in_force import SettingsInForce
from rafterd.cluster_settings.service import AppliedVersion, VersionQuery
from rafterd.config.parameters import PARSERS
from rafterd.multiraft.admin import Handlers
from rafterd.serving.front import ClientFront
from rafterd.shard.gateway.host import GatewayHost
from rafterd.shard.gateway.queries import NodeQueries
from rafterd.shard.guest_desk import Configure

USERS_NEED_NODE: Final = (
    "-ERR A gateway cannot change users or passwords: send this command to the client port of a "
    "node, which rafter-cli status lists. The change then applies to all gateways too"
)


class GatewaySettings:
    """Implements `ClusterSettings` of rafter_kv. Call it on the shard's event loop."""

    def __init__(
        self,
        host: GatewayHost,
        front: ClientFront,
        queries: NodeQueries,
        loop: asyncio.AbstractEventLoop,
        random_bits: Callable[[int], int],
    ) -> None:
        self._host = host
        self._queries = queries
        self._loop = loop
        self._random_bits = random_bits
        self._in_force = SettingsInForce(front)
        self._configured = {name: front.settings[name] for name in PARSERS}
        self._applied: tuple[Settings, Lines, dict[str, str]] = NO_SETTINGS, {}, {}
        self.handlers: Handlers = {VersionQuery: self._on_query}
        front.clients.cluster_settings = self

    @property
    def are_users_known(self) -> bool:
        """Whether clients may be accepted."""
        return self._applied[0].version > 0

    def follow(self, settings: Settings) -> None:
        """Apply the settings of the newest map, and the newest greeting."""
        greeting = self._queries.greeting
        if greeting is None or not settings.version or settings.is_marked_as_new:
            return
        if (settings, greeting.users, greeting.values) == self._applied:
            return
        document = Document.unpack(settings.document, [])
        if not (document.initial or greeting.users):
            return  # the node had a newer document
        self._applied = settings, greeting.users, greeting.values
        origin = document.loads, document.initial
        self._in_force.use_users(document.users(-1, greeting.users), origin, keeps_changed=True)
        self._in_force.use_values(document, self._configured | greeting.values, False)

    def _on_query(self, node: int, shard: int, _query: VersionQuery) -> None:
        AppliedVersion(self._applied[0].version).post(self._host.exchanger, node, shard)
        self._host.scheduler.schedule()

    def change(self, edit: EditUsers, values: Mapping[str, str | None], finish: Finish) -> None:
        """Have a node execute a CONFIG SET, unless it changes a user."""
        try:
            changes_users = not values or bool(edit(self._in_force.lines)[0])
        except (EditUnfinished, CommandError):
            changes_users = True
        if changes_users:
            self._refuse(finish)
        else:
            token, version = self._random_bits(63), self._applied[0].version
            query = partial(Configure, values=[*values.items()], token=token, version=version)
            self._queries.request(query, finish)

    def load(self, finish: Finish) -> None:
        """Refuse ACL LOAD."""
        self._refuse(finish)

    def save(self, finish: Finish) -> None:
        """Refuse ACL SAVE."""
        self._refuse(finish)

    def _refuse(self, finish: Finish) -> None:
        self._loop.call_soon(finish, USERS_NEED_NODE)

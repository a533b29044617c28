"""Answers the queries of gateways, lists them, and counts their load. Only shard 0 has it.

No query can change the members of the cluster, or its users: whoever may create an administrator
may also change the members.
"""

from collections.abc import Callable
from functools import partial
from typing import Annotated, Final

import msgspec
from msgspec import Meta

from rafter_kv.results import OK, CommandError, Result
from rafter_kv.server.commands.configuration import parse_parameters
from rafter_transport.addresses import format_address
from rafter_transport.payload import Channel
from rafterd.cluster_settings.files import Lines
from rafterd.cluster_settings.service import ShardSettings
from rafterd.cluster_settings.writer import Once
from rafterd.config.parameters import PARSERS
from rafterd.counters import Counter, ShardState
from rafterd.kv_service.kv_host import KvHost
from rafterd.multiraft.admin import AdminMessage, Handlers
from rafterd.multiraft.shared import SharedState
from rafterd.serving.front import ClientFront
from rafterd.serving.status.guest_list import GuestRow, share_guests
from rafterd.serving.status.guest_load import Load, count_load
from rafterd.serving.status.node_status import StatusGatherer

GUEST_CHANNELS: Final = (Channel.REQUEST, Channel.WAITING, Channel.MESSAGES, Channel.ADMIN)
"""Of ADMIN, a gateway may send only the messages that have `is_for_guests`."""
_DATA_SECTIONS: Final = ("Memory", "Persistence", "Keyspace")


class GuestQuery(AdminMessage):
    """The base of the queries. A `GuestAnswer` with the same number answers each."""

    is_for_guests = True
    number: int


class Greet(GuestQuery, tag="guest-greets"):
    """Names the gateway's version of rafter, and asks for a `Greeting`."""

    version: Annotated[str, Meta(pattern=r"^[A-Za-z0-9.+!_-]{1,64}\Z")]


class AskInfo(GuestQuery, tag="guest-info"):
    """Asks for the sections of INFO that are about the data."""


class AskStatus(GuestQuery, tag="guest-status"):
    """Asks for the reply to RAFTER.STATUS."""


class Configure(GuestQuery, tag="guest-configures"):
    """Asks for the reply to CONFIG SET. A value of None restores the configured one."""

    values: list[tuple[str, str | None]]
    token: Annotated[int, Meta(ge=0, le=(1 << 63) - 1)]
    """With `version`, the fields of `Once`: the gateway may ask further nodes too."""
    version: int


class GuestAnswer(AdminMessage, tag="guest-answer"):
    """`packed` is msgpack."""

    number: int
    packed: bytes


class GuestState(AdminMessage, tag="guest-state"):
    """The fields of a gateway's `GuestRow` that change. `StateNoted` answers it."""

    is_for_guests = True
    clients: Annotated[int, Meta(ge=0, le=1 << 32)]
    is_saturated: bool


class StateNoted(AdminMessage, tag="guest-state-noted"):
    """Shows that a node can take a `GuestLoad`."""


class GuestLoad(AdminMessage, tag="guest-load"):
    """`packed` is a `Load`, which the node counts as that of its own clients."""

    is_for_guests = True
    packed: bytes


class Greeting(msgspec.Struct, frozen=True):
    """The time that the nodes agree on, and the users and parameters in the files of one."""

    unix_ms: int
    users: Lines
    values: dict[str, str]


class GuestDesk:
    """Call it on the event loop of shard 0."""

    def __init__(
        self,
        shared: SharedState,
        host: KvHost,
        front: ClientFront,
        settings: ShardSettings,
        status: StatusGatherer,
    ) -> None:
        self._shared = shared
        self._host = host
        self._front = front
        self._settings = settings
        self._status = status
        self._rows: dict[int, GuestRow] = {}
        self._is_shared = False
        self.handlers: Handlers = {
            Greet: self._on_greet,
            AskInfo: self._on_info,
            AskStatus: lambda guest, _, query: status.request_reply(self._answering(guest, query)),
            Configure: self._on_configure,
            GuestState: self._on_state,
            GuestLoad: self._on_load,
        }

    def link_changed(self, guest: int) -> None:
        """Take a gateway off the list, until it greets again."""
        if self._rows.pop(guest, None) is not None:
            self._is_shared = False

    def tick(self) -> None:
        """Share the list of gateways if it has changed."""
        if not self._is_shared:
            self._is_shared = True
            share_guests(self._shared, [self._rows[guest] for guest in sorted(self._rows)])

    def _answering(self, guest: int, query: GuestQuery) -> Callable[[object], None]:
        return partial(self._answer, guest, query.number)

    def _answer(self, guest: int, number: int, content: object) -> None:
        GuestAnswer(number, msgspec.msgpack.encode(content)).post(self._host.exchanger, guest, 0)
        self._host.scheduler.schedule()

    def _on_greet(self, guest: int, _shard: int, greet: Greet) -> None:
        hello = self._host.exchanger.guests.get(guest)
        if hello is not None and guest not in self._rows:
            client = format_address(hello.client_host, hello.client_port)
            level, expiry = hello.feature_level, self._host.exchanger.guest_expiry(guest)
            row = GuestRow(guest, hello.peer_host, client, greet.version, level, expiry)
            self._rows[guest], self._is_shared = row, False
        is_serving = self._shared.get(0, Counter.STATE) == ShardState.SERVING
        if is_serving and not self._front.clients.awaits_users:
            clock = self._host.clock
            greeting = Greeting(clock.epoch_ms + clock.elapsed_ms(), *self._settings.of_files())
            self._answer(guest, greet.number, greeting)

    def _on_state(self, guest: int, _shard: int, state: GuestState) -> None:
        if (row := self._rows.get(guest)) is not None:
            self._rows[guest] = msgspec.structs.replace(
                row, clients=state.clients, saturated=int(state.is_saturated)
            )
            self._is_shared &= self._rows[guest] == row
            StateNoted().post(self._host.exchanger, guest, 0)
            self._host.scheduler.schedule()

    def _on_load(self, guest: int, _shard: int, report: GuestLoad) -> None:
        if (row := self._rows.get(guest)) is not None:
            load, counters = report.decode(report.packed, Load), self._shared.counter_words(0)
            count_load(load, row.host, self._front.clients, counters)

    def _on_info(self, guest: int, _shard: int, query: AskInfo) -> None:
        sections = self._front.server_info()
        self._answer(guest, query.number, {title: sections[title] for title in _DATA_SECTIONS})

    def _on_configure(self, guest: int, _shard: int, query: Configure) -> None:
        answer = self._answering(guest, query)
        pairs = [
            (name.encode(), b"default" if text is None else text.encode())
            for name, text in query.values
        ]
        try:
            values = parse_parameters(pairs, PARSERS)
        except CommandError as error:  # a newer gateway may know more parameters
            answer(error.line)
        else:
            self._settings.change(_keep_users, values, answer, Once(query.token, query.version))


def _keep_users(_users: object) -> tuple[Lines, Result]:
    return {}, OK

"""Extends queries about clients beyond the shards of one node.

CLIENT LIST and KILL go to shard 0 of every node, which asks its shards and all its gateways. A
gateway answers only the first node that brings such a query, so no single node can hide it.
RAFTER.TOP stays within a node, and a gateway answers it only for the node that counts its load.

The result is a list of the shards' answers. An error text stands for each part that is missing.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Annotated, Any, Final

import msgspec

from rafter_core.features import CLUSTER_CLIENTS_LEVEL
from rafter_kv.server.commands.client_queries import (
    KILL_CLIENTS,
    LIST_CLIENTS,
    are_valid_filters,
    names_own_host,
    only_client,
)
from rafter_kv.server.front_end.client_hosts import seen_from_outside
from rafter_kv.server.front_end.monitoring.command_watch import PROFILE, SILENT, TOO_MANY
from rafter_transport.payload import PayloadError
from rafter_transport.registry import Registry
from rafterd.multiraft.admin import AdminMessage, Handlers
from rafterd.multiraft.shared import SharedState
from rafterd.rpc import LOCAL, Answers, RpcTracker
from rafterd.serving.connections.client_ids import node_of
from rafterd.serving.connections.shard_queries import WAIT_SECONDS

Finish = Callable[[list[Any]], None]
Peer = tuple[int, int]

HELD_BYTES_MAX = 64 << 20
"""For the lines that all queries of a shard have collected: those of about 200,000 clients."""
_TOO_LONG: Final = "-ERR The lists of clients in flight exceed 64 MiB; use TYPE, ID or a shard port"
_TOKENS_MAX: Final = 4096
_ERROR: Final = Annotated[str, msgspec.Meta(pattern=r"^-[ -~]+\Z")]
Filters = list[tuple[bytes, bytes]]
_QUERIES: Final[dict[str, Any]] = {
    LIST_CLIENTS: tuple[str, int, Filters],
    KILL_CLIENTS: tuple[str, int, bool, Filters],
    PROFILE: tuple[str, int, int, bool],
}
_PROFILE: Final[dict[bytes, Any]] = {
    **dict.fromkeys((b"calls", b"ticks"), int),
    **dict.fromkeys((b"commands", b"scripts"), list[tuple[bytes, int, int]]),
    b"keys": list[tuple[int, bytes, int, int]],
    b"clients": list[tuple[bytes, bytes, bytes, int, int]],
}


class ClientsQuery(AdminMessage, tag="clients-asks"):
    """`token` is the same in all copies. With the ID of the client that asks, it is unique."""

    is_for_guests = True
    number: int
    token: int
    kind: str
    arguments: list[Any]


class ClientsAnswer(AdminMessage, tag="clients-says"):
    """Answers the `ClientsQuery` with this number."""

    is_for_guests = True
    number: int
    answers: list[Any]


@dataclass(slots=True)
class _Asking:
    kind: str
    finish: Finish
    peers: int
    held_bytes: int = 0


class ClusterQueries:
    """Both ends on one shard. `ask_shards` asks those of its own node, as `ShardQueries.ask`."""

    def __init__(
        self,
        shard: int,
        shared: SharedState,
        registry: Registry,
        ask_shards: Callable[[list[Any], Finish], bool],
        post: Callable[[int, int, AdminMessage], bool],
        is_up: Callable[[int, int], bool],
        call_later: Callable[..., Any],
    ) -> None:
        self._node, self._shard = registry.local_node, shard
        self._shared, self._registry = shared, registry
        self._ask_shards, self._post, self._is_up = ask_shards, post, is_up
        # Each waits longer than those whom it asks. The search in a node has two rounds.
        self._trackers = self._of_guests, self._of_nodes, self._of_first = [
            RpcTracker[_Asking](self._finish, waits * WAIT_SECONDS, call_later)
            for waits in (1, 2.5, 3)
        ]
        self._next_number = self._of_guests.next_number
        self._held_bytes = 0
        self._tokens: dict[tuple[int, int], None] = {}
        self.home = 0
        """In a gateway, the node that counts its load; 0 if there is none."""
        self.handlers: Handlers = {ClientsQuery: self._on_query, ClientsAnswer: self._on_answer}

    def covers(self, query: list[Any]) -> bool:
        """Return whether a query concerns other nodes or gateways."""
        if query[0] not in _QUERIES or self._shared.feature_level < CLUSTER_CLIENTS_LEVEL:
            return False
        return not names_own_host(query) and bool(self._nodes(query) or self._guests(query))

    def ask(self, query: list[Any], finish: Finish) -> None:
        """Call `finish` with the answers to a query that it `covers`."""
        token = self._next_number()
        own = partial(self._ask_own, query)
        if self._shard:  # only shard 0 always has a link to each node
            self._gather(self._of_first, [self._node], query, token, own, finish)
        else:
            self._is_new(query, token)
            self._ask_cluster(query, token, own, finish)

    def link_lost(self, node: int, shard: int) -> None:
        """Do not wait for a peer."""
        for tracker in self._trackers:
            tracker.link_lost((node, shard))

    def _nodes(self, query: list[Any]) -> list[int]:
        owner = node_of(only_client(query))
        nodes = [] if query[0] == PROFILE else self._registry.nodes()
        is_known = self._registry.knows(owner)
        return [each for each in nodes if each != self._node and (each == owner or not is_known)]

    def _guests(self, query: list[Any]) -> list[int]:
        owner = node_of(only_client(query))
        return [each for each in self._registry.guests if each != self._node and owner in (0, each)]

    def _ask_own(self, query: list[Any], finish: Finish) -> None:
        if not self._ask_shards(query, finish):
            finish([TOO_MANY])

    def _ask_cluster(
        self, query: list[Any], token: int, own: Callable[[Finish], None], finish: Finish
    ) -> None:
        here = partial(self._gather, self._of_guests, self._guests(query), query, token, own)
        self._gather(self._of_nodes, self._nodes(query), query, token, here, finish)

    def _gather(
        self,
        tracker: RpcTracker[_Asking],
        nodes: list[int],
        query: list[Any],
        token: int,
        own: Callable[[Finish], None],
        finish: Finish,
    ) -> None:
        """Join the answers of `own`, and of shard 0 of those `nodes` that are connected."""
        if tracker.is_full:
            finish([TOO_MANY])
            return
        number, peers = self._next_number(), [(node, 0) for node in nodes if self._is_up(node, 0)]
        tracker.begin(number, [*peers, LOCAL], _Asking(query[0], finish, len(peers) + 1))
        for peer in peers:
            if not self._post(*peer, ClientsQuery(number, token, query[0], query[1:])):
                tracker.answer(number, peer, [TOO_MANY])
        own(partial(self._take, tracker, number, LOCAL))

    def _take(
        self, tracker: RpcTracker[_Asking], number: int, peer: Peer | str, answers: list[Any]
    ) -> None:
        asking = tracker.awaiting(number, peer)
        assert asking is not None, "the callers know that it waits"
        size = sum(len(each) for each in answers if type(each) is bytes)
        if self._held_bytes + size > HELD_BYTES_MAX:
            answers, size = [_TOO_LONG], 0
        self._held_bytes += size
        asking.held_bytes += size
        tracker.answer(number, peer, answers)

    def _finish(self, asking: _Asking, answers: Answers) -> None:
        self._held_bytes -= asking.held_bytes
        found = [each for part in answers.values() for each in part]
        asking.finish(found + [SILENT] * (asking.peers - len(answers)))

    def _is_new(self, query: list[Any], token: int) -> bool:
        is_new = (query[1], token) not in self._tokens
        self._tokens[query[1], token] = None
        if len(self._tokens) > _TOKENS_MAX:
            del self._tokens[next(iter(self._tokens))]
        return is_new

    def _on_query(self, node: int, shard: int, message: ClientsQuery) -> None:
        def finish(answers: list[Any]) -> None:
            if not self._post(node, shard, ClientsAnswer(message.number, answers)):
                self._post(node, shard, ClientsAnswer(message.number, [TOO_MANY]))

        query = [*_checked([message.kind, *message.arguments], _QUERIES.get(message.kind))]
        if query[0] != PROFILE and not are_valid_filters(query[-1]):
            raise PayloadError("invalid filter of clients")
        token, own = message.token, partial(self._ask_own, query)
        if node == self._node:  # that shard asks the shards itself
            self._ask_cluster(query, token, lambda finish: finish([]), finish)
        elif self._node not in self._registry.guests:
            self._gather(self._of_guests, self._guests(query), query, token, own, finish)
        elif query[0] != PROFILE:
            if self._is_new(query, token):
                own(finish)
            else:
                finish([])
        elif node == self.home:
            own(lambda answers: finish([each or SILENT for each in answers]))
        else:  # its samples would overlap with those for the other node
            self._ask_own([PROFILE, query[1], 0, query[3]], lambda _: finish([]))

    def _on_answer(self, node: int, shard: int, message: ClientsAnswer) -> None:
        for tracker in self._trackers:
            if (asking := tracker.awaiting(message.number, (node, shard))) is not None:
                answers = [
                    each if node == self._node else self._read(asking, node, each)
                    for each in message.answers
                ]
                self._take(tracker, message.number, (node, shard), answers)

    def _read(self, asking: _Asking, node: int, answer: object) -> object:
        """Check an answer from another machine. A gateway's profile gets no `milliseconds`."""
        if type(answer) is str:
            return _checked(answer, _ERROR)
        if asking.kind != PROFILE:
            return _checked(answer, bytes if asking.kind == LIST_CLIENTS else int)
        sent = dict(_checked(answer, list[tuple[bytes, Any]]))
        report = {name: _checked(sent.get(name), kind) for name, kind in _PROFILE.items()}
        outside = self._registry.guests[node].peer_host
        report[b"clients"] = [
            (seen_from_outside(host.decode(errors="replace"), outside).encode(), *rest)
            for host, *rest in report[b"clients"]
        ]
        return [*report.items()]


def _checked(value: object, kind: Any) -> Any:  # noqa: ANN401 - of that kind
    try:
        return msgspec.convert(value, kind, builtin_types=(bytes,))
    except msgspec.ValidationError as error:
        raise PayloadError(f"invalid query or answer about clients: {error}") from None

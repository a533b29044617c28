"""Sends messages to other shards in order, and counts their receivers.

When the gateway of a node changes, messages wait until a fence has passed through the former one.
If that is impossible, receivers drop what it still delivers after a message of a later epoch.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from typing import Final, TypeAlias

from rafter_core.log_event import LogEvent
from rafter_transport.peer_log import PeerLog
from rafterd.pubsub.gateways import Gateways
from rafterd.pubsub.interest import Peer
from rafterd.pubsub.peers import UNCOUNTED, Item, Peers, Requests
from rafterd.rpc import LOCAL, Answers

logger: Final = logging.getLogger(f"rafter.{__name__}")

PENDING_BYTES_MAX: Final = 32 << 20
"""Bytes that may wait for a shard when a message is sent there. Raft uses the same link, and its
heartbeats must not come late."""
LATE_SECONDS: Final = 60.0
"""How long a message that was not confirmed in time counts as in flight."""
_HELD_ITEM_BYTES: Final = 300
# Plain numbers are faster to look up and to encode.
_MESSAGE: Final = int(Item.MESSAGE)
_SPREAD: Final = int(Item.SPREAD)

Message: TypeAlias = tuple[int, bytes, bytes]
"""Kind, channel and text."""
Counted: TypeAlias = Callable[[int, bool], object]
"""Takes the number of receivers, and whether some shard may get the message only later."""
_Request: TypeAlias = tuple[Counted, list[Peer]]


@dataclass(slots=True)
class _Held:
    """The items for a node that wait for a fence."""

    items: list[tuple[Peer, list[object]]] = field(default_factory=list)
    size_bytes: int = 0


class Publications:
    """The messages that leave a shard. `dropped_total` are those that were not delivered."""

    def __init__(self, peers: Peers, now_seconds: Callable[[], float]) -> None:
        self._peers = peers
        self._now_seconds = now_seconds
        self.gateways = Gateways(peers, self._gateway_changed)
        # The flow control of connections bounds these.
        self.requests = Requests(self._finish, peers, now_seconds)
        self._log = PeerLog(logger)
        self.dropped_total = 0
        self._late_until_seconds = 0.0
        self._run = int(1e6 * now_seconds())  # tells this process from its predecessors
        self._epoch = 0
        self._used: set[int] = set()  # the nodes whose present gateway has been sent a message
        self._held: dict[int, _Held] = {}

    def has_late_messages(self) -> bool:
        """Return whether a recent PUBLISH was answered without some shard's confirmation."""
        return self._now_seconds() < self._late_until_seconds

    def note_late(self) -> None:
        """Record that a PUBLISH is answered without some shard's confirmation."""
        self._late_until_seconds = self._now_seconds() + LATE_SECONDS

    def publish(self, peers: Iterable[Peer], message: Message, then: Counted) -> bool:
        """Send a message of this shard. Returns whether `then` will be called, in a later turn."""
        number = self.requests.next_number()
        sent = self.send(peers, number, message)
        awaited = self._peers.responsive(sent)
        if awaited:
            self.requests.own.begin(number, awaited, (then, sent))
        elif sent:
            self.note_late()
        return bool(awaited)

    def send(self, peers: Iterable[Peer], number: int, message: Message) -> list[Peer]:
        """Send a message of this shard. Returns the peers whose links were up and not full."""
        kind, channel, text = message
        sent = []
        for peer in peers:
            if peer[0] in self.gateways.by_node:
                self._used.add(peer[0])
                item = [_SPREAD, number, kind, channel, text, self._run, self._epoch]
            else:
                item = [_MESSAGE, number, kind, channel, text]
            if self._post(peer, item):
                sent.append(peer)
        return sent

    def spread(
        self, sisters: Iterable[Peer], kind: Item, fields: list[object], then: Counted | None
    ) -> Callable[[int], None]:
        """Pass an item on, as a gateway. Returns what takes this shard's own count."""
        number = UNCOUNTED if then is None else self.requests.next_number()
        item = [kind, number, *fields]
        sent = [peer for peer in sisters if self._post(peer, item)]
        if then is not None:
            self.requests.relayed.begin(
                number, [*self._peers.responsive(sent), LOCAL], (then, sent)
            )
        return partial(self.requests.relayed.answer, number, LOCAL)

    def fence(self, gateway: Peer, then: Callable[[], object]) -> None:
        """Call `then` once the uncounted messages since the last fence are there, or late."""
        number = self.requests.next_number()
        sent = [gateway] if self._post(gateway, [Item.FENCE, number, 0]) else []
        self.requests.own.begin(number, self._peers.responsive(sent), (lambda *_: then(), sent))

    def _finish(self, request: _Request, counts: Answers) -> None:
        then, sent = request
        is_incomplete = len(counts) - (LOCAL in counts) < len(sent)
        is_late = is_incomplete and bool(self._peers.connected.keys() & ({*sent} - counts.keys()))
        then(sum(counts.values()), is_late)

    def _gateway_changed(self, node: int, before: Peer | None) -> None:
        self._epoch += 1
        was_used = node in self._used
        self._used.discard(node)
        if not was_used or node in self._held or before not in self._peers.connected:
            return
        number = self.requests.next_number()
        if self._peers.post(before, [Item.FENCE, number, 1]):
            self._held[node] = _Held()
            self.requests.own.begin(number, [before], (lambda *_: self._release(node), []))

    def _release(self, node: int) -> None:
        for peer, item in self._held.pop(node).items:
            self._post(peer, item)

    def _post(self, peer: Peer, item: list[object]) -> bool:
        peers, held = self._peers, self._held.get(peer[0])
        if peer not in peers.connected:
            return False
        if held is None:
            if peers.pending_bytes(peer) <= PENDING_BYTES_MAX and peers.post(peer, item):
                return True
        elif held.size_bytes <= PENDING_BYTES_MAX:
            held.items.append((peer, item))
            held.size_bytes += _HELD_ITEM_BYTES
            held.size_bytes += sum(len(each) for each in item if isinstance(each, bytes))
            return True
        self.dropped_total += item[0] != Item.FENCE
        node, shard = peer
        event = LogEvent("message dropped", peer=node, peer_shard=shard)
        self._log.report(f"node {node} shard {shard}", "full", event)
        return False

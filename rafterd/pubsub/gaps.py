"""Disconnects the subscribers that may have missed a message, wherever they are.

Programs catch up only when they reconnect. So the shard that knows of a *gap* tells the node that
has it, and repeats that until it is acknowledged. While that node is out of reach, the other nodes
are told too, and pass it on. A subscriber is disconnected if the message matches its subscription,
and is not older than the confirmation. The report precedes the later messages of its sender, on the
link and in the receiver's queue.

| Gap | Found by |
|---|---|
| A node is out of reach, or has not yet announced its subscriptions | `Gaps.skip` |
| A link or a queue is full, or a link breaks under unconfirmed messages | `publications.py` |
| A subscription was confirmed before a silent shard had heard of it | `OthersInterest.skipped` |
| A leader is gone, and no replica has kept its unconfirmed messages | `unheard.py` |
| A guest has no link to the publisher's shard | `absence.py` |
| A relay cannot pass a message on to a guest | `relay.py` |

The death of a node is no gap in itself. That is why subscribers have no leases like those of
`caches.py`: a lease ends at every failover, which costs a cache only its content.
"""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Callable
from math import inf
from typing import Final, TypeAlias

from rafter_core.log_event import LogEvent
from rafter_core.slices import Work
from rafter_kv.server.front_end.message_hub import KINDS, PATTERN, MessageHub
from rafter_transport.peer_log import PeerLog
from rafterd.pubsub.interest import OthersInterest, OwnInterest, Peer, slot_of
from rafterd.pubsub.missed import Missed
from rafterd.pubsub.peers import Item, Peers, Requests
from rafterd.rpc import Answers

logger: Final = logging.getLogger(f"rafter.{__name__}")

ALL_GUESTS: Final = 0
"""In place of the node that has a gap."""
_INLET: Final = -1
"""In place of a shard: whichever is the inlet of the node."""
_Route: TypeAlias = tuple[Peer, int]
"""The shard to tell, and the node that has the gap."""


class Gaps:
    """Runs on the event loop of its shard. `inlet_of` returns None for a node out of reach."""

    def __init__(
        self,
        hub: MessageHub,
        peers: Peers,
        own: OwnInterest,
        others: OthersInterest,
        inlet_of: Callable[[int], Peer | None],
        now_seconds: Callable[[], float],
    ) -> None:
        self._hub = hub
        self._peers = peers
        self._own = own
        self._others = others
        self._inlet_of = inlet_of
        self._now_seconds = now_seconds
        self._node = peers.place[0]
        self._log = PeerLog(logger)
        self.requests = Requests(self._finish, peers, now_seconds)
        self.unreached: list[int] = []
        """The nodes that may have subscribers, but get no messages."""
        self._skipped = Missed()
        self._untold: defaultdict[_Route, Missed] = defaultdict(Missed)
        self._unchecked = Missed()  # against the subscriptions of this shard
        self._is_checking = False
        self._lost_seconds: dict[int, float] = {}  # by node: when a link with it last broke

    def skip(self, channel: bytes) -> None:
        """Record a message that the `unreached` nodes do not get."""
        self._skipped.add(channel, self._now_seconds())

    def set_unreached(self, nodes: list[int]) -> None:
        """Replace `unreached`."""
        self._report_skipped()
        self.unreached = nodes

    def dropped(self, peer: Peer, channel: bytes) -> None:
        """Record a message that a shard does not get, nor those for which it is the inlet."""
        missed = Missed()
        missed.add(channel, self._now_seconds())
        self.report(peer, missed)

    def report(self, peer: Peer, missed: Missed) -> None:
        """Record a gap of one shard of this node, of another node as a whole, or of guests."""
        node = peer[0]
        if peer == self._peers.place:
            self._check(missed)
        elif node == self._node:
            self._untold[peer, node].merge(missed)
        else:
            is_reached = self._inlet_of(node) is not None
            for told in [node] if is_reached else dict.fromkeys([node, *self._peers.other_nodes()]):
                self._untold[(told, _INLET), node].merge(missed)

    def report_to(self, node: int, missed: Missed) -> None:
        """Record a gap of all shards of a node or guest."""
        if node == self._node:
            self._report_here(missed)
        else:
            self.report((node, _INLET), missed)

    def tell_first(self, peer: Peer) -> bool:
        """Tell a shard of its gaps before a later message; return whether none is left untold."""
        if not self._untold:
            return True
        route = (peer if peer[0] == self._node else (peer[0], _INLET)), peer[0]
        if route in self._untold:
            self.flush()
        return route not in self._untold

    def report_everywhere(self, missed: Missed) -> None:
        """Record a gap of the whole cluster."""
        self._report_here(missed)
        self._report_to_guests(missed, self._node)
        for node in self._peers.other_nodes():
            self.report((node, _INLET), missed)

    def receive(self, peer: Peer, number: int, node: int, packed: bytes) -> None:
        """Handle a GAP. Raises PayloadError."""
        missed = Missed.unpack(packed, self._now_seconds())
        self._peers.post(peer, [Item.NOTED, number])
        if peer[0] == self._node:
            self._check(missed)
        elif node == ALL_GUESTS:
            self._report_to_guests(missed, peer[0])
        elif node != self._node:
            self._untold[(node, _INLET), node].merge(missed)
        else:
            # The clock of a paused virtual machine may stand still, which makes a message seem
            # older than a subscription. But the pause has also broken the links: at a guest, whose
            # subscribers outlast the failure of a node, only the loss of all counts.
            nodes = self._peers.other_nodes() if self._peers.is_guest else [peer[0]]
            lost_seconds = min((self._lost_seconds.get(each, -inf) for each in nodes), default=-inf)
            self._report_here(missed.retimed(lambda seconds: max(seconds, lost_seconds)))
        self.flush()

    def link_changed(self, peer: Peer, is_up: bool) -> None:
        """Follow `Inlets.link_changed`. Call `flush` afterwards."""
        node = peer[0]
        if not is_up:
            self.requests.link_lost(peer)
            if node not in self._peers.guests:
                self._lost_seconds[node] = self._now_seconds()

    def flush(self) -> None:
        """Tell the shards that are within reach."""
        self._report_skipped()
        for route in [*self._untold]:
            (told, shard), node = route
            peer = self._inlet_of(told) if shard == _INLET else (told, shard)
            if not self._is_needed(route):
                del self._untold[route]
            elif peer is not None and peer in self._peers.connected:
                number, missed = self.requests.next_number(), self._untold[route]
                if self._peers.post(
                    peer, [Item.GAP, number, node, missed.pack(self._now_seconds())]
                ):
                    self.requests.own.begin(number, [peer], (route, self._untold.pop(route)))

    def _is_needed(self, route: _Route) -> bool:
        (told, _), node = route
        nodes = [self._node, *self._peers.other_nodes()]
        if told == node:
            return node in nodes or node in self._peers.guests
        # A node that is out of reach will have forgotten a guest by the time that it returns.
        reached = [each for each in nodes if self._inlet_of(each) is not None]
        return told in nodes and (node in nodes or told in reached or not reached)

    def _finish(self, request: tuple[_Route, Missed], answers: Answers) -> None:
        (peer, node), missed = request
        if not answers:
            self._untold[peer, node].merge(missed)
            if peer[0] == node:
                self.report(peer, missed)  # perhaps through the other nodes now

    def _report_skipped(self) -> None:
        if self._skipped:
            skipped, self._skipped = self._skipped, Missed()
            for node in self.unreached:
                self.report((node, _INLET), skipped)

    def _report_to_guests(self, missed: Missed, publisher: int) -> None:
        self._others.note_any()  # for the guests that this shard does not know
        for guest in self._peers.guests - {publisher}:
            self.report((guest, 0), missed)

    def _report_here(self, missed: Missed) -> None:
        for shard in range(self._peers.shard_count(self._node)):
            self.report((self._node, shard), missed)

    def _check(self, missed: Missed) -> None:
        # Most reports of slots are about messages before the subscription. They need no search.
        since = self._own.confirmed_seconds
        slots = {slot: at for slot, at in missed.slots.items() if at >= since.get(slot, inf)}
        self._unchecked.merge(Missed(missed.channels, missed.prefixes, slots))
        if self._unchecked and not self._is_checking:
            self._is_checking = True
            self._hub.queue.add(self._disconnecting(), 0)

    def _disconnecting(self) -> Work:
        hub, since = self._hub, self._own.confirmed_seconds
        while self._unchecked:
            missed, self._unchecked = self._unchecked, Missed()
            for kind in range(KINDS):
                for name in hub.subscriptions.names(kind):
                    if missed.last_seconds(kind, name) >= since.get(slot_of(kind, name), inf):
                        yield from hub.disconnecting(kind, name)
                        event = LogEvent("disconnecting subscribers", reason="a message was lost")
                        self._log.report("subscribers", "gap", event)
                    yield 1 + len(missed.channels) if kind == PATTERN else 1
        self._is_checking = False

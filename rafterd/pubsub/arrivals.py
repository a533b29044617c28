"""Delivers the messages of other shards, and spreads those for which this shard is the gateway."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from rafter_core.slices import Work
from rafter_kv.server.front_end.message_hub import KINDS, MessageHub
from rafter_transport.payload import PayloadError
from rafterd.pubsub.interest import OthersInterest, Peer
from rafterd.pubsub.peers import UNCOUNTED, Item, Peers
from rafterd.pubsub.publications import Message, Publications

_MESSAGE_TYPES: Final[list[type]] = [int, int, int, bytes, bytes]
_TYPES_BY_TAG: Final[dict[int, list[type]]] = {
    Item.MESSAGE: _MESSAGE_TYPES,
    Item.SPREAD: [*_MESSAGE_TYPES, int, int],
    Item.PASSED_ON: [*_MESSAGE_TYPES, int, int, int, int],
}
"""Messages are checked against these, since `match` would cost more than their delivery."""


class Arrivals:
    """Runs on the event loop of its shard. Counts are sent together, by `flush`."""

    def __init__(
        self, hub: MessageHub, peers: Peers, others: OthersInterest, publications: Publications
    ) -> None:
        self._hub = hub
        self._peers = peers
        self._others = others
        self._publications = publications
        self._epochs: dict[Peer, tuple[int, int]] = {}  # by publisher: its run and newest epoch
        self._unfenced: dict[Peer, set[Peer]] = defaultdict(set)  # by publisher: see Item.FENCE
        self._counts: dict[Peer, list[object]] = defaultdict(lambda: [Item.RECEIVERS])

    def receive(self, peer: Peer, item: object) -> bool:
        """Handle a message, a fence or counts; return False for others. Raises PayloadError."""
        if type(item) is list and item and type(item[0]) is int and item[0] in _TYPES_BY_TAG:
            self._receive_message(peer, item)
            return True
        match item:
            case [Item.RECEIVERS, *numbers]:
                self._receive_counts(peer, numbers)
            case [Item.FENCE, int(number), int(is_deep)]:
                unfenced = self._unfenced.pop(peer, set())
                sisters = self._peers.sisters(self._others.subscribed() if is_deep else unfenced)
                answer = partial(self._answer, peer, number)
                self._publications.spread(sisters, Item.FENCE, [0], answer)(0)
            case [Item.LATE]:
                self._publications.note_late()
            case _:
                return False
        return True

    def flush(self) -> None:
        """Send the counts that are complete."""
        while self._counts:
            self._peers.post(*self._counts.popitem())

    def _receive_message(self, peer: Peer, item: list[Any]) -> None:
        if [*map(type, item)] != _TYPES_BY_TAG[item[0]] or not 0 <= item[2] < KINDS:
            raise PayloadError("a Pub/Sub message has fields of the wrong number or type")
        _, number, kind, channel, text, *route = item
        answer: Callable[[int], None] = partial(self._answer, peer, number)
        hub, is_overtaken = self._hub, False
        if len(route) > 2:
            is_overtaken = self._is_overtaken((route[2], route[3]), route[0], route[1])
        elif route:
            is_overtaken = self._is_overtaken(peer, route[0], route[1])
            if sisters := self._peers.sisters(self._others.listeners(kind, channel)):
                if number == UNCOUNTED:
                    self._unfenced[peer].update(sisters)
                then = None if number == UNCOUNTED else partial(self._answer, peer, number)
                answer = self._publications.spread(
                    sisters, Item.PASSED_ON, [*item[2:], *peer], then
                )
        if is_overtaken or hub.backlog.is_full:
            self._publications.dropped_total += 1
            answer(0)
        elif hub.must_wait(kind, channel):
            hub.backlog.add(
                self._delivering((kind, channel, text), answer), len(channel) + len(text)
            )
        else:
            answer(hub.subscriptions.deliver(kind, channel, text))

    def _delivering(self, message: Message, answer: Callable[[int], None]) -> Work:
        answer((yield from self._hub.subscriptions.delivering(*message)))
        self.flush()

    def _is_overtaken(self, publisher: Peer, run: int, epoch: int) -> bool:
        newest = self._epochs.get(publisher)
        if newest is not None and newest[0] == run and newest[1] > epoch:
            return True
        self._epochs[publisher] = run, epoch
        return False

    def _answer(self, peer: Peer, number: int, count: int, is_late: bool = False) -> None:
        if is_late:
            self._peers.post(peer, [Item.LATE])
        if number != UNCOUNTED:
            self._counts[peer] += number, count

    def _receive_counts(self, peer: Peer, numbers: list[object]) -> None:
        if len(numbers) % 2:
            raise PayloadError("receivers are pairs of a message and a count")
        pairs = iter(numbers)
        for number, count in zip(pairs, pairs, strict=True):
            if type(number) is not int or type(count) is not int or count < 0:
                raise PayloadError("receivers are numbers")
            self._publications.requests.answer(number, peer, count)

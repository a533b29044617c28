"""Delivers the messages of other shards, and spreads those for which this shard is the gateway."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from rafter_core.slices import Work
from rafter_kv.server.front_end.message_hub import KINDS, MessageHub
from rafter_transport.payload import PayloadError
from rafterd.pubsub.interest import OthersInterest, Peer
from rafterd.pubsub.peers import UNCOUNTED, Item, Peers
from rafterd.pubsub.publications import Message, Publications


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
        self._counts: dict[Peer, list[object]] = {}

    def receive(self, peer: Peer, item: object) -> bool:
        """Handle a message, a fence or counts; return False for others. Raises PayloadError."""
        match item:
            case [Item.RECEIVERS, *numbers]:
                self._receive_counts(peer, numbers)
            case [tag, int(number), int(kind), bytes(channel), bytes(text), *origin] if (
                0 <= kind < KINDS
            ):
                self._receive_message(peer, [tag, *origin], number, (kind, channel, text))
            case [Item.FENCE, int(number), int(is_deep)]:
                sisters = self._peers.sisters(self._others.subscribed()) if is_deep else []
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

    def _receive_message(
        self, peer: Peer, envelope: list[object], number: int, message: Message
    ) -> None:
        answer: Callable[[int], None] = partial(self._answer, peer, number)
        match envelope:
            case [Item.MESSAGE]:
                is_overtaken = False
            case [Item.SPREAD, int(run), int(epoch)]:
                is_overtaken = self._is_overtaken(peer, run, epoch)
                sisters = self._peers.sisters(self._others.listeners(message[0], message[1]))
                if sisters:
                    then = None if number == UNCOUNTED else partial(self._answer, peer, number)
                    fields: list[object] = [*message, run, epoch, *peer]
                    answer = self._publications.spread(sisters, Item.PASSED_ON, fields, then)
            case [Item.PASSED_ON, int(run), int(epoch), int(node), int(shard)]:
                is_overtaken = self._is_overtaken((node, shard), run, epoch)
            case _:
                raise PayloadError("not a Pub/Sub message")
        hub, (kind, channel, text) = self._hub, message
        if is_overtaken or hub.backlog.is_full:
            self._publications.dropped_total += 1
            answer(0)
        elif hub.must_wait(kind, channel):
            hub.backlog.add(self._delivering(message, answer), len(channel) + len(text))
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
            self._counts.setdefault(peer, [Item.RECEIVERS]).extend((number, count))

    def _receive_counts(self, peer: Peer, numbers: list[object]) -> None:
        if len(numbers) % 2:
            raise PayloadError("receivers are pairs of a message and a count")
        pairs = iter(numbers)
        for number, count in zip(pairs, pairs, strict=True):
            if type(number) is not int or type(count) is not int or count < 0:
                raise PayloadError("receivers are numbers")
            self._publications.requests.answer(number, peer, count)

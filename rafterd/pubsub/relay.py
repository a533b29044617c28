"""Carries messages between guests, which have no links to each other.

A guest sends each message to the interested nodes itself, and also to one shard, its *relay*, which
passes it on to the other interested guests. If the relay fails, all unanswered messages go to
another. They are numbered, so guests drop what comes twice.

The relay only says which guests have not confirmed a message, and the publisher reports the gap. A
relay that thaws cannot know whether another has delivered its messages meanwhile.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from math import inf
from typing import Final, TypeAlias

import msgspec

from rafter_transport.payload import PayloadError
from rafterd.pubsub.gaps import ALL_GUESTS, Gaps
from rafterd.pubsub.interest import OthersInterest, Peer
from rafterd.pubsub.missed import Missed
from rafterd.pubsub.peers import INLET_WAIT_SECONDS, WAIT_SECONDS, Item, Peers
from rafterd.pubsub.publications import ITEM_BYTES, PENDING_BYTES_MAX, Message, Publications
from rafterd.rpc import Answers, RpcTracker, TickTimers

REPLY_SECONDS: Final = 3 * WAIT_SECONDS
"""How long PUBLISH waits for any relay. The message is still sent afterwards."""
RECHECK_SECONDS: Final = 0.25

GuestLink: TypeAlias = tuple[int, int]
"""A guest, and the `Peers.link_number` that the relay has for it."""


def guest_links(value: list[object]) -> list[GuestLink]:
    """Check a field of an item. Raises PayloadError."""
    try:
        return msgspec.convert(value, list[tuple[int, int]]) if value else []
    except msgspec.ValidationError as error:
        raise PayloadError(f"invalid links of guests: {error}") from error


@dataclass(slots=True)
class _Unanswered:
    message: Message
    then: Callable[[int], None] | None
    seconds: float

    @property
    def size_bytes(self) -> int:
        return ITEM_BYTES + len(self.message[1]) + len(self.message[2])


class RelayedMessages:
    """The messages that a guest publishes. Runs on its event loop."""

    def __init__(
        self, peers: Peers, gaps: Gaps, publications: Publications, now_seconds: Callable[[], float]
    ) -> None:
        self._peers = peers
        self._gaps = gaps
        self._publications = publications
        self._now_seconds = now_seconds
        self._timers = TickTimers(now_seconds)
        self.relay: Peer | None = None
        self._up_seconds: dict[Peer, float] = {}
        self._failed_seconds: dict[int, float] = {}  # by node
        self._progress_seconds = 0.0
        self._unanswered: dict[int, _Unanswered] = {}  # by number, in order
        self._size_bytes = 0
        self._unsent: deque[int] = deque()
        # What the relay has sent to slow guests. It is lost if the relay or such a link fails.
        self._late: defaultdict[GuestLink, Missed] = defaultdict(Missed)
        self._rechecked: dict[GuestLink, Missed] = {}
        self._recheck_number = 0
        self._recheck_at_seconds = 0.0
        self._missed: defaultdict[int, Missed] = defaultdict(Missed)  # by guest; not yet reported

    def send(self, message: Message, then: Callable[[int], None] | None) -> None:
        """Send a message. `then` takes the number of receivers at other guests, in a later turn."""
        number, now_seconds = self._publications.requests.next_number(), self._now_seconds()
        if not self._unanswered:
            self._progress_seconds = now_seconds
        is_full = self._size_bytes > PENDING_BYTES_MAX
        self._unanswered[number] = each = _Unanswered(message, then, now_seconds)
        self._size_bytes += each.size_bytes
        if is_full:
            self._drop(number)
            return
        self._timers.call_later(REPLY_SECONDS, self._stop_waiting, number)
        self._unsent.append(number)
        self._post()

    def passed(
        self, peer: Peer, number: int, count: int, late: list[GuestLink], lost: list[GuestLink]
    ) -> None:
        """Handle a PASSED."""
        if peer != self.relay:
            return
        self._progress_seconds = self._now_seconds()
        if number == self._recheck_number:
            rechecked, self._rechecked = self._rechecked, {}
            for link in rechecked.keys() & late:
                self._late[link].merge(rechecked[link])
            for link in rechecked.keys() & lost:
                self._missed[link[0]].merge(rechecked[link])
        elif (each := self._unanswered.pop(number, None)) is not None:
            self._size_bytes -= each.size_bytes
            for link in late:
                self._late[link].add(each.message[1], each.seconds)
            for guest, _ in lost:
                self._missed[guest].add(each.message[1], each.seconds)
            if each.then is not None:
                each.then(count)

    def link_changed(self, peer: Peer, is_up: bool) -> None:
        """Follow `Peers.link_changed`."""
        if is_up:
            self._up_seconds[peer] = self._now_seconds()
        else:
            self._up_seconds.pop(peer, None)
        if self.relay is None or self.relay == peer:
            self._choose()
        elif not self._is_in_use() and not self._is_settled(self.relay):
            self.relay = min(self._up_seconds, key=self._rank)  # spreads guests as they start

    def tick(self) -> None:
        """Replace a silent relay, ask about slow guests, and report gaps."""
        self._timers.tick()
        relay, now_seconds = self.relay, self._now_seconds()
        if relay is None:
            return
        is_awaited = self._is_in_use() or not self._peers.responsive([relay])
        is_overdue = now_seconds >= self._progress_seconds + WAIT_SECONDS
        if is_awaited and is_overdue and len(self._up_seconds) > 1:
            self._choose()
        elif self._late and not self._rechecked and now_seconds >= self._recheck_at_seconds:
            self._recheck_at_seconds = now_seconds + RECHECK_SECONDS
            self._recheck_number = self._publications.requests.next_number()
            if self._peers.post(relay, [Item.RECHECK, self._recheck_number, [*self._late]]):
                self._rechecked, self._late = self._late, defaultdict(Missed)
        self._post()
        while self._missed:
            guest, missed = self._missed.popitem()
            self._gaps.report((guest, 0), missed)

    def _is_in_use(self) -> bool:
        return bool(self._unanswered or self._late or self._rechecked)

    def _is_settled(self, peer: Peer) -> bool:
        """Return whether the other guests have had time to connect to a shard."""
        return self._now_seconds() >= self._up_seconds[peer] + WAIT_SECONDS

    def _rank(self, peer: Peer) -> tuple[bool, float, int]:
        is_fit = self._is_settled(peer) and bool(self._peers.responsive([peer]))
        return not is_fit, self._failed_seconds.get(peer[0], -inf), hash((self._peers.place, peer))

    def _choose(self) -> None:
        """Take another relay, and send it all unanswered messages."""
        before, self._progress_seconds = self.relay, self._now_seconds()
        if before is not None:
            self._failed_seconds[before[0]] = self._progress_seconds
        for unconfirmed in (self._late, self._rechecked):
            while unconfirmed:
                (guest, _), missed = unconfirmed.popitem()
                self._missed[guest].merge(missed)
        others = [peer for peer in self._up_seconds if peer != before]
        self.relay = min(others, key=self._rank) if others else None
        self._unsent = deque(self._unanswered)
        self._post()

    def _post(self) -> None:
        relay, unsent = self.relay, self._unsent
        while unsent and relay is not None:
            number = unsent[0]
            if (each := self._unanswered.get(number)) is not None:
                item = [Item.RELAY, number, *each.message, self._publications.run]
                if not self._peers.post(relay, item):
                    if self._peers.pending_bytes(relay):
                        return
                    self._drop(number)  # no frame can hold it
            unsent.popleft()

    def _drop(self, number: int) -> None:
        each = self._unanswered.pop(number)
        self._size_bytes -= each.size_bytes
        self._publications.dropped_total += 1
        self._missed[ALL_GUESTS].add(each.message[1], each.seconds)
        if each.then is not None:
            self._timers.call_later(0.0, each.then, 0)

    def _stop_waiting(self, number: int) -> None:
        each = self._unanswered.get(number)
        if each is not None and (then := each.then) is not None:
            each.then = None
            then(0)


@dataclass(slots=True)
class _Passing:
    """A request of a guest, and the links on which it was passed on or `lost`."""

    publisher: Peer
    number: int
    sent: list[GuestLink] = field(default_factory=list)
    lost: list[GuestLink] = field(default_factory=list)


class Relay:
    """The relay in a shard of a node. The limits of the publishers bound its requests."""

    def __init__(
        self,
        peers: Peers,
        others: OthersInterest,
        publications: Publications,
        now_seconds: Callable[[], float],
    ) -> None:
        self._peers = peers
        self._others = others
        self._publications = publications
        self.timers = TickTimers(now_seconds)
        self.requests = RpcTracker(self._finish, INLET_WAIT_SECONDS, self.timers.call_later)
        self.requests.on_timeout = peers.timed_out

    def pass_on(self, publisher: Peer, its_number: int, message: Message, run: int) -> None:
        """Handle a RELAY."""
        peers, passing = self._peers, _Passing(publisher, its_number)
        number = self._publications.requests.next_number()
        item = [Item.RELAYED, number, *message, publisher[0], run, its_number]
        for peer in self._others.listeners(message[0], message[1]):
            if peer[0] in peers.guests and peer != publisher:
                is_sent = peer in peers.connected and peers.post(peer, item)
                (passing.sent if is_sent else passing.lost).append(self._link_of(peer[0]))
                self._publications.dropped_total += not is_sent and peer in peers.connected
        self._begin(number, passing)

    def recheck(self, publisher: Peer, its_number: int, links: list[GuestLink]) -> None:
        """Handle a RECHECK."""
        passing, number = _Passing(publisher, its_number), self._publications.requests.next_number()
        for link in links:
            if self._is_up(link):
                self._peers.post((link[0], 0), [Item.FENCE, number, 0])
            (passing.sent if self._is_up(link) else passing.lost).append(link)
        self._begin(number, passing)

    def _link_of(self, guest: int) -> GuestLink:
        return guest, self._peers.link_number((guest, 0))

    def _is_up(self, link: GuestLink) -> bool:
        return (link[0], 0) in self._peers.connected and link == self._link_of(link[0])

    def _begin(self, number: int, passing: _Passing) -> None:
        awaited = self._peers.responsive([(guest, 0) for guest, _ in passing.sent])
        self.requests.begin(number, awaited, passing)

    def _finish(self, passing: _Passing, counts: Answers) -> None:
        late: list[GuestLink] = []
        for link in passing.sent:
            if (link[0], 0) not in counts:
                (late if self._is_up(link) else passing.lost).append(link)
        item = [Item.PASSED, passing.number, sum(counts.values()), late, passing.lost]
        self._peers.post(passing.publisher, item)

"""Announces this shard's subscriptions to the others, and confirms them to clients.

A subscription is confirmed once all reachable shards know of it, so it gets every message that is
published afterwards. Usually they know already, because announcements name hash slots and not
channels. The subscriptions of one loop iteration share an announcement.
"""

from __future__ import annotations

from collections.abc import Callable

from rafter_core.sessions.completion import deliver
from rafter_kv.results import Result
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING, Replies
from rafterd.pubsub.interest import OwnInterest, Peer
from rafterd.pubsub.peers import WAIT_SECONDS, Item, Peers


class _Announcement:
    """The confirmations that wait for it, and the shards that have not heard it yet."""

    def __init__(self) -> None:
        self.version = 0
        self.deadline_seconds = 0.0
        self.unheard: set[Peer] = set()
        self.slots: list[Replies] = []
        self.positions: list[int] = []
        self.replies: list[Result] = []

    def confirm(self) -> None:
        deliver(self.slots, self.positions, self.replies)


class Announcements:
    """Runs on the event loop of its shard."""

    def __init__(
        self,
        interest: OwnInterest,
        peers: Peers,
        call_soon: Callable[[Callable[[], None]], object],
        now_seconds: Callable[[], float],
    ) -> None:
        self._interest = interest
        self._peers = peers
        self._call_soon = call_soon
        self._now_seconds = now_seconds
        self._version = 0
        self._next: _Announcement | None = None  # leaves at the end of this turn of the loop
        self._open: list[_Announcement] = []
        self._told: set[Peer] = set()  # were sent everything since their link came up
        self._silent: set[Peer] = set()  # missed an announcement's deadline; not awaited
        self._unacknowledged: dict[Peer, int] = {}  # acknowledgements to retry

    def confirm(self, reply: Result, slot: Replies, position: int) -> Result:
        """Return the reply if all subscriptions are acknowledged, otherwise PENDING."""
        if self._next is None and self._interest.has_news:
            self._next = _Announcement()
            self._call_soon(self._announce)
        announcement = self._next or (self._open[-1] if self._open else None)
        if announcement is None:
            return reply
        announcement.slots.append(slot)
        announcement.positions.append(position)
        announcement.replies.append(reply)
        return PENDING

    def link_changed(self, peer: Peer, is_up: bool) -> None:
        """Tell a shard everything when its link comes up; do not wait for it without a link."""
        self._told.discard(peer)
        self._silent.discard(peer)
        if is_up:
            self._tell(peer)
            self._acknowledge_again(peer)
        else:
            self._unacknowledged.pop(peer, None)
            self._heard_by(peer, self._version)

    def heard(self, peer: Peer, version: int) -> None:
        """Handle a shard's acknowledgement."""
        self._silent.discard(peer)
        self._heard_by(peer, version)

    def acknowledge(self, peer: Peer, version: int) -> None:
        """Acknowledge a shard's subscriptions as soon as its link is up."""
        if not self._peers.post(peer, [Item.HEARD, version]):
            self._unacknowledged[peer] = version

    def withdraw_idle(self) -> None:
        """Withdraw the slots that have had no subscribers for a while. Call it once a second."""
        idle = self._interest.take_idle()
        if idle:
            self._version += 1
            for peer in [*self._told]:
                if not self._peers.post(peer, [Item.INTEREST, self._version, 0, [], idle]):
                    self._told.discard(peer)

    def tick(self) -> None:
        """Resend refused items, and stop waiting for unresponsive shards."""
        for peer in [*self._unacknowledged]:
            self._acknowledge_again(peer)
        if len(self._told) < len(self._peers.connected):
            for peer in [*self._peers.connected]:
                if peer not in self._told:
                    self._tell(peer)
        now_seconds = self._now_seconds()
        while self._open and self._open[0].deadline_seconds <= now_seconds:
            announcement = self._open.pop(0)
            self._silent |= announcement.unheard
            announcement.confirm()

    def _announce(self) -> None:
        announcement, self._next = self._next, None
        assert announcement is not None, "it was made when this was called for"
        news = self._interest.take_news()
        self._version += 1
        announcement.version = self._version
        announcement.deadline_seconds = self._now_seconds() + WAIT_SECONDS
        for peer in self._peers.reachable():
            if peer not in self._told:
                self._tell(peer)
            elif not self._peers.post(peer, [Item.INTEREST, self._version, 0, news, []]):
                self._told.discard(peer)
            if peer not in self._silent:
                announcement.unheard.add(peer)
        if announcement.unheard:
            self._open.append(announcement)
        else:
            announcement.confirm()

    def _tell(self, peer: Peer) -> None:
        """Send a shard the full state. Without a link, this dials and `link_changed` retries."""
        if self._peers.post(
            peer, [Item.INTEREST, self._version, 1, self._interest.announced(), []]
        ):
            self._told.add(peer)

    def _acknowledge_again(self, peer: Peer) -> None:
        version = self._unacknowledged.get(peer)
        if version is not None and self._peers.post(peer, [Item.HEARD, version]):
            del self._unacknowledged[peer]

    def _heard_by(self, peer: Peer, version: int) -> None:
        for announcement in self._open:
            if announcement.version <= version:
                announcement.unheard.discard(peer)
        finished = [announcement for announcement in self._open if not announcement.unheard]
        if finished:
            self._open = [announcement for announcement in self._open if announcement.unheard]
            for announcement in finished:
                announcement.confirm()

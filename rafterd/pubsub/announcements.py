"""Announces this shard's subscriptions to the others, and confirms them to clients.

A subscription is confirmed once all reachable shards know of it, so it gets every message that is
published afterwards. Usually they know already, because announcements name hash slots and not
channels. The subscriptions of one loop iteration share an announcement.

A shard tells the other shards of its node. Each of them, as an inlet, tells its partners on other
nodes if the slot is new to the node, and acknowledges once they have. The shards of a node without
inlets are told directly.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

from rafter_core.sessions.completion import deliver
from rafter_kv.results import Result
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING, Replies
from rafterd.pubsub.interest import NodeInterest, OthersInterest, OwnInterest, Peer
from rafterd.pubsub.peers import INLET_WAIT_SECONDS, WAIT_SECONDS, Item, Peers


class Announcements:
    """Sends and receives announcements. Runs on the event loop of its shard."""

    def __init__(
        self,
        own: OwnInterest,
        others: OthersInterest,
        peers: Peers,
        call_soon: Callable[[Callable[[], None]], object],
        now_seconds: Callable[[], float],
    ) -> None:
        self._others = others
        self._peers = peers
        self._now_seconds = now_seconds
        self._own = own
        self._node = NodeInterest(lambda at: own.holds(at) or others.has_slot(peers.place[0], at))
        self._direct = _Audience(
            own,
            lambda peer: not peers.is_remote(peer),
            WAIT_SECONDS,
            peers,
            call_soon,
            now_seconds,
        )
        self._partners = _Audience(
            self._node, peers.is_partner_of, INLET_WAIT_SECONDS, peers, call_soon, now_seconds
        )
        self._unacknowledged: dict[Peer, int] = {}  # acknowledgements to retry
        self._links: dict[Peer, object] = {}  # identifies the present link to each sister
        self._probes: dict[Peer, None] = {}
        self._first_probe_seconds: float | None = None

    def add(self, kind: int, name: bytes) -> None:
        """Count a name that has its first subscriber."""
        self._node.change([self._own.add(kind, name)], ())

    def remove(self, kind: int, name: bytes) -> None:
        """Forget a name that has lost its last subscriber; its slot is withdrawn later."""
        self._own.remove(kind, name)

    def confirm(self, reply: Result, slot: Replies, position: int) -> Result:
        """Return the reply if all subscriptions are acknowledged, otherwise PENDING."""
        awaited: int
        added_total = self._own.added_total

        def heard() -> None:
            nonlocal awaited
            awaited -= 1
            if not awaited:
                self._own.confirm(added_total, self._now_seconds())
                deliver((slot,), (position,), (reply,))

        awaited = self._direct.wait(heard) + self._partners.wait(heard)
        if awaited:
            return PENDING
        self._own.confirm(added_total, self._now_seconds())
        return reply

    def receive(
        self, peer: Peer, version: int, added: list[int], removed: list[int], *, is_whole: bool
    ) -> None:
        """Handle another shard's announcement."""
        before = self._others.slots_of(peer) if is_whole else removed
        self._others.change(peer, added, removed, is_whole=is_whole)
        if peer[0] != self._peers.place[0]:
            self._acknowledge(peer, version)
            return
        link = self._links.setdefault(peer, object())

        def heard() -> None:
            if self._links.get(peer) is link:  # a restarted shard counts its versions anew
                self._acknowledge(peer, version)

        self._node.change(added, before or ())
        self._partners.withdraw_idle()
        if not self._partners.wait(heard):
            heard()

    def heard(self, peer: Peer, version: int) -> None:
        """Handle a shard's acknowledgement."""
        (self._partners if self._peers.is_remote(peer) else self._direct).heard(peer, version)

    def probed(self, peer: Peer) -> None:
        """Answer READY once this shard, and a partner that asks, knows the node's subscriptions."""
        if self._knows_node() and self._partners.has_told(peer):
            self._probes.pop(peer, None)
            if self._peers.post(peer, [Item.READY]):
                return
        self._probes[peer] = None

    def link_changed(self, peer: Peer, is_up: bool) -> None:
        """Tell a shard everything when its link comes up; do not wait for it without a link."""
        if not is_up:
            for known in (self._unacknowledged, self._links, self._probes):
                known.pop(peer, None)
        self._direct.link_changed(peer, is_up)
        self._partners.link_changed(peer, is_up)
        if peer in self._unacknowledged:
            self._acknowledge(peer, self._unacknowledged[peer])
        if peer in self._probes:
            self.probed(peer)

    def tick(self) -> None:
        """Resend refused items, and stop waiting for unresponsive shards."""
        for peer, version in [*self._unacknowledged.items()]:
            self._acknowledge(peer, version)
        self._direct.tick()
        self._partners.tick()
        for peer in [each for each in self._probes if each in self._peers.connected]:
            self.probed(peer)

    def withdraw_idle(self) -> None:
        """Withdraw the slots that have had no subscribers for a while. Call it once a second."""
        self._node.change((), self._direct.withdraw_idle())
        self._partners.withdraw_idle()

    def _acknowledge(self, peer: Peer, version: int) -> None:
        if self._peers.post(peer, [Item.HEARD, version]):
            self._unacknowledged.pop(peer, None)
        else:
            self._unacknowledged[peer] = version

    def _knows_node(self) -> bool:
        """Return whether all other shards of the node have announced, or have had time to."""
        if self._first_probe_seconds is None:
            self._first_probe_seconds = self._now_seconds()
        node, own = self._peers.place
        return self._now_seconds() >= self._first_probe_seconds + WAIT_SECONDS or all(
            shard == own or self._others.slots_of((node, shard)) is not None
            for shard in range(self._peers.shard_count(node))
        )


@dataclass(slots=True)
class _Announcement:
    """What waits for it, and the shards that have not heard it yet."""

    version: int = 0
    deadline_seconds: float = 0.0
    unheard: set[Peer] = field(default_factory=set)
    waiting: list[Callable[[], None]] = field(default_factory=list)

    def confirm(self) -> None:
        for then in self.waiting:
            then()


@dataclass(eq=False, repr=False)
class _Audience:
    """Keeps the shards that it `includes` informed of one set of slots."""

    interest: OwnInterest | NodeInterest
    includes: Callable[[Peer], bool]
    wait_seconds: float
    peers: Peers
    call_soon: Callable[[Callable[[], None]], object]
    now_seconds: Callable[[], float]

    def __post_init__(self) -> None:
        self._version = 0
        self._next: _Announcement | None = None  # leaves at the end of this turn of the loop
        self._open: list[_Announcement] = []
        self._members: list[Peer] | None = None  # cached until a link changes
        self._told: set[Peer] = set()  # were sent everything since their link came up
        self._refused: set[Peer] = set()  # are connected, but have to be told again
        self._silent: set[Peer] = set()  # missed an announcement's deadline; not awaited

    def wait(self, then: Callable[[], None]) -> bool:
        """Return False if all know the present slots. Otherwise call `then` once they do."""
        if self._next is None and self.interest.has_news:
            self._next = _Announcement()
            self.call_soon(self._announce)
        announcement = self._next or (self._open[-1] if self._open else None)
        if announcement is not None:
            announcement.waiting.append(then)
        return announcement is not None

    def has_told(self, peer: Peer) -> bool:
        """Return whether all that a shard should know is on its way. If not, try to send it."""
        if not self.includes(peer):
            return True
        if peer not in self._told:
            self._tell(peer)
        return peer in self._told and self._next is None

    def link_changed(self, peer: Peer, is_up: bool) -> None:
        self._members = None
        for known in (self._told, self._refused, self._silent):
            known.discard(peer)
        if is_up and self.includes(peer):
            self._tell(peer)
        else:
            self.heard(peer, self._version)

    def heard(self, peer: Peer, version: int) -> None:
        self._silent.discard(peer)
        for announcement in self._open:
            if announcement.version <= version:
                announcement.unheard.discard(peer)
        finished = [announcement for announcement in self._open if not announcement.unheard]
        if finished:
            self._open = [announcement for announcement in self._open if announcement.unheard]
            for announcement in finished:
                announcement.confirm()

    def withdraw_idle(self) -> list[int]:
        idle = self.interest.take_idle()
        if idle:
            self._version += 1
            for peer in [*self._told]:
                self._post(peer, 0, [], idle)
        return idle

    def tick(self) -> None:
        for peer in [*self._refused]:
            self._tell(peer)
        while self._open and self._open[0].deadline_seconds <= self.now_seconds():
            announcement = self._open.pop(0)
            self._silent |= announcement.unheard
            announcement.confirm()

    def _announce(self) -> None:
        announcement, self._next = self._next, None
        assert announcement is not None, "it was made when this was called for"
        news = self.interest.take_news()
        self._version += 1
        announcement.version = self._version
        announcement.deadline_seconds = self.now_seconds() + self.wait_seconds
        if self._members is None:
            self._members = [*filter(self.includes, self.peers.reachable())]
        for peer in self._members:
            if peer in self._told:
                self._post(peer, 0, news, [])
            else:
                self._tell(peer)
            if peer not in self._silent:
                announcement.unheard.add(peer)
        if announcement.unheard:
            self._open.append(announcement)
        else:
            announcement.confirm()

    def _tell(self, peer: Peer) -> None:
        """Send a shard the full state. Without a link, this dials and `link_changed` retries."""
        self._post(peer, 1, self.interest.announced(), [])

    def _post(self, peer: Peer, is_whole: int, added: list[int], removed: list[int]) -> None:
        if self.peers.post(peer, [Item.INTEREST, self._version, is_whole, added, removed]):
            self._told.add(peer)
            self._refused.discard(peer)
        else:
            self._told.discard(peer)
            if peer in self.peers.connected:
                self._refused.add(peer)

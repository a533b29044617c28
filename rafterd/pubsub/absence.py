"""What a shard of a node knows of the guests that have no link to it.

No node can dial a guest, or tell whether it has died. So a shard keeps the subscriptions of an
absent guest, and records what it misses, only for `KEPT_SECONDS` after its last sign. A guest that
lives gives such signs through other shards. For one that it does not know, the shard has only the
time of the last message of each slot: see `OthersInterest.skipped`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from math import inf
from typing import Final

from rafterd.pubsub.gaps import Gaps
from rafterd.pubsub.interest import OthersInterest, Peer
from rafterd.pubsub.missed import Missed
from rafterd.pubsub.peers import WAIT_SECONDS, Item, Peers

KEPT_SECONDS: Final = 5.0


class AbsentGuests:
    """Runs on the event loop of its shard."""

    def __init__(
        self, peers: Peers, others: OthersInterest, gaps: Gaps, now_seconds: Callable[[], float]
    ) -> None:
        self._peers = peers
        self._others = others
        self._gaps = gaps
        self._now_seconds = now_seconds
        self.seen_seconds: dict[Peer, float] = {}
        """By absent guest: the time of its last sign."""
        self._missed: defaultdict[Peer, Missed] = defaultdict(Missed)
        self._expected: set[Peer] = set()
        self._awaited_until_seconds = inf

    def link_changed(self, peer: Peer, is_up: bool) -> None:
        """Follow `Inlets.link_changed`. Precedes the announcement to that shard."""
        guests = self._peers.guests
        if is_up and self._awaited_until_seconds == inf:
            self._awaited_until_seconds = self._now_seconds() + WAIT_SECONDS
        if peer[0] not in guests:
            subscribed = [node for node, _ in self._others.subscribed() if node in guests]
            if is_up and subscribed:
                self._peers.post(peer, [Item.GUESTS, subscribed])
        elif is_up:
            self.seen_seconds.pop(peer, None)
            self.flush()
        else:
            self.seen(peer)

    def seen(self, peer: Peer) -> None:
        """Record a sign of a guest that has no link."""
        self._peers.guests.add(peer[0])
        self.seen_seconds[peer] = self._now_seconds()

    def skip(self, listeners: Iterable[Peer], channel: bytes) -> None:
        """Record a message for the absent guests among its listeners."""
        for peer in self.seen_seconds.keys() & listeners:
            self._missed[peer].add(channel, self._now_seconds())

    def flush(self) -> None:
        """Report what was skipped."""
        while self._missed:
            self._gaps.report(*self._missed.popitem())

    def take_gone(self) -> list[Peer]:
        """Return the guests to forget."""
        oldest_seconds = self._now_seconds() - KEPT_SECONDS
        gone = [peer for peer, seconds in self.seen_seconds.items() if seconds < oldest_seconds]
        for peer in gone:
            del self.seen_seconds[peer]
        return gone

    def expect(self, guests: list[int]) -> None:
        """Handle a GUESTS."""
        if self._now_seconds() < self._awaited_until_seconds:
            self._expected.update((guest, 0) for guest in guests)

    def are_awaited(self) -> bool:
        """Return whether subscribed guests may be about to connect to a shard that has started."""
        if self._now_seconds() >= self._awaited_until_seconds:
            return False
        peers = self._peers
        nodes = {node for node, _ in peers.connected if node != peers.place[0]}
        awaited = [*self._expected, *map(peers.partner, nodes)]
        return any(self._others.slots_of(peer) is None for peer in awaited)

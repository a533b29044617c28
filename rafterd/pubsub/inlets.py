"""Chooses the inlet of each other node: the shard that spreads this shard's messages there.

Normally it is this shard's partner, which announces the subscriptions of its whole node. While the
partner is unreachable, another shard of that node stands in, and gets all messages.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from rafterd.pubsub.interest import Peer
from rafterd.pubsub.peers import Item, Peers


class Inlets:
    """`on_change(node, before)` reports a new choice, with the former inlet if there was one."""

    def __init__(self, peers: Peers, on_change: Callable[[int, Peer | None], None]) -> None:
        self._peers = peers
        self._on_change = on_change
        self._ready: dict[int, set[int]] = {}  # by node: the shards that have answered a probe
        self._probed: dict[Peer, None] = {}
        self._stand_ins: dict[int, Peer] = {}
        self.by_node: dict[int, Peer | None] = {}
        """For the nodes that have inlets: the present one, or None if none is reachable."""

    def select(self, interested: Collection[Peer]) -> list[Peer]:
        """Return the connected shards to send to, given those that have announced interest."""
        found = []
        for each in interested:  # a comprehension would cost a call for each message
            if each in self._peers.connected and self.by_node.get(each[0], each) == each:
                found.append(each)  # noqa: PERF401
        if self._stand_ins:
            return [*dict.fromkeys([*found, *self._stand_ins.values()])]
        return found

    def has_stand_in(self, node: int) -> bool:
        """Return whether a node gets all messages, whatever it has announced."""
        return node in self._stand_ins

    def link_changed(self, peer: Peer) -> None:
        """Follow `Peers.link_changed`."""
        node, peers = peer[0], self._peers
        self._probed.pop(peer, None)
        if not peers.is_remote(peer):
            return
        self._ready.setdefault(node, set()).discard(peer[1])
        if peer in peers.connected:
            self._probed[peer] = None
            peers.post(peer, [Item.PROBE])
            # All shards have a link to shard 0. Its partners need another one for a stand-in.
            if peer == peers.partner(node) == (node, 0) and peers.shard_count(node) > 1:
                peers.post((node, 1), [Item.PROBE])
        self._choose(node)

    def forget(self, guest: int) -> None:
        """Forget a guest that has gone."""
        self._ready.pop(guest, None)
        self.by_node.pop(guest, None)

    def ready(self, peer: Peer) -> None:
        """Handle the answer to a probe."""
        if peer in self._probed and peer[0] in self._ready:
            del self._probed[peer]
            self._ready[peer[0]].add(peer[1])
            self._choose(peer[0])

    def housekeep(self) -> None:
        """Repeat the unanswered probes. Call it once a second."""
        for peer in [*self._probed]:
            self._peers.post(peer, [Item.PROBE])

    def _choose(self, node: int) -> None:
        ready, partner = self._ready[node], self._peers.partner(node)
        before, stand_in = self.by_node.get(node), self._stand_ins.pop(node, None)
        chosen = partner if partner in self._peers.connected else None
        if ready and partner[1] not in ready:
            chosen = stand_in if stand_in and stand_in[1] in ready else (node, min(ready))
            self._stand_ins[node] = chosen
        self.by_node[node] = chosen
        if chosen != before:
            self._on_change(node, before)

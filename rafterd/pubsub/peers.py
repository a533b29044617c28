"""The other shards of the cluster as the exchange of messages sees them."""

from __future__ import annotations

from collections.abc import Callable
from enum import IntEnum
from typing import Final

from rafter_transport.exchanger import Exchanger
from rafter_transport.payload import Channel
from rafterd.multiraft.engine.raft_sender import ShardCounts
from rafterd.multiraft.placement import shard_of_group
from rafterd.pubsub.interest import Peer

MESSAGES_VERSION: Final = 5
"""The first peer protocol version with the MESSAGES channel."""

WAIT_SECONDS: Final = 1.0
"""How long a command waits for the answers of other shards."""


class Item(IntEnum):
    """The first element of each item, and what follows it."""

    INTEREST = 1
    """version, is_whole, slots added, slots removed"""
    HEARD = 2
    """version: the interest of this version, and all before, is known"""
    MESSAGE = 3
    """number or UNCOUNTED, kind, channel, message"""
    RECEIVERS = 4
    """number, count, number, count, …: how many connections got each message"""
    QUERY = 5
    """number, kind, pattern or names: see `rafterd.pubsub.surveys`"""
    ANSWER = 6
    """number, is_last, names or counts"""
    FORGET = 7
    """changed keys or None for all, writer: see `rafterd.pubsub.caches`"""
    RENEW = 8
    """group, epoch of the slot table, time in ms"""
    RENEWED = 9
    """group, token, the time of the RENEW"""


UNCOUNTED: Final = 0
"""The number for messages that need no receiver count."""


class Peers:
    """The shards that understand messages. `schedule` asks for a round, which flushes the links."""

    def __init__(
        self, node: int, links: Exchanger, counts: ShardCounts, schedule: Callable[[], None]
    ) -> None:
        self._node = node
        self._links = links
        self._counts = counts
        self._schedule = schedule
        self.connected: dict[Peer, None] = {}
        """The shards that items can be posted to."""

    def link_changed(self, peer: Peer, is_up: bool) -> bool:
        """Record a link change; return whether the peer supports Pub/Sub."""
        node = peer[0]
        if is_up and (node == self._node or self._links.version_of(node) >= MESSAGES_VERSION):
            self.connected[peer] = None
            return True
        self.connected.pop(peer, None)
        return False

    def reachable(self) -> list[Peer]:
        """Return the connected shards, and the other shards of their nodes."""
        peers = dict(self.connected)
        for node in {node for node, _ in self.connected if node != self._node}:
            peers.update(
                ((node, shard), None) for shard in range(self._counts.shard_count(node) or 0)
            )
        return [*peers]

    def owner_of(self, group: int, node: int) -> Peer | None:
        """Return the shard that owns a group on a node; None if the node is not known."""
        count = self._counts.shard_count(node) if node else None
        return (node, shard_of_group(group, count)) if count else None

    def post(self, peer: Peer, item: list[object]) -> bool:
        """Queue one item; False if it was refused. A post to a shard without a link dials it."""
        if not self._links.post(*peer, Channel.MESSAGES, item):
            return False
        self._schedule()
        return True

    def pending_bytes(self, peer: Peer) -> int:
        """Return the bytes that wait for a shard."""
        return self._links.pending_bytes(*peer)

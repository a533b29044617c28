"""Tells the clients with caches on this node which keys have changed.

Each shard tells of the entries that its replicas apply, whether they lead or not. So a client hears
of a change as soon as its own node knows it, and no other node has to be waited for. Reads are
linearizable: what a client has read is never older than what its node had applied before, and the
changes after that are still to come.

Where a change may have been missed, all caches are emptied: when a shard of the node ends, when its
link is full, when a snapshot takes the place of entries, and when a group has no leader, since then
this node may be cut off. While a replica here is out of service they are emptied every second.
"""

from __future__ import annotations

from typing import Final

from rafter_kv.front_end.tracked_keys import TrackedKeys
from rafter_kv.machine.key_watch import CacheOwners
from rafterd.library.counters import Counter, GroupCounter, GroupState
from rafterd.library.shared import SharedState
from rafterd.pubsub.interest import Peer
from rafterd.pubsub.peers import Item, Peers

KEYS_PER_ITEM_MAX: Final = 1024


class NodeCaches(CacheOwners):
    """The caches of one node, as one of its shards knows them. Runs on that shard's event loop."""

    __slots__ = (
        "_installed",
        "_missed",
        "_node",
        "_peers",
        "_shard",
        "_shared",
        "_tracked_keys",
    )

    def __init__(
        self, node: int, shard: int, shared: SharedState, peers: Peers, tracked_keys: TrackedKeys
    ) -> None:
        self._node = node
        self._shard = shard
        self._shared = shared
        self._peers = peers
        self._tracked_keys = tracked_keys
        self._missed: set[Peer] = set()  # shards that have to be told to forget all
        self._installed = 0

    def are_there(self) -> bool:
        """Tell whether there are any. A shard counts its clients before their first read."""
        return self._shared.total(Counter.TRACKING_CLIENTS) > 0

    def forget(self, keys: list[bytes] | None) -> None:
        """Have them forget keys that have changed; None stands for all keys."""
        for shard in range(self._shared.shards):
            if not self._shared.get(shard, Counter.TRACKING_CLIENTS):
                continue
            if shard == self._shard:
                self.told(keys)
            else:
                self._tell((self._node, shard), keys)

    def told(self, keys: list[bytes] | None) -> None:
        """Have the clients of this shard forget keys, or all of them."""
        if keys is None:
            self._tracked_keys.flushed()
        else:
            self._tracked_keys.changed(keys)

    def link_lost(self, peer: Peer) -> None:
        """Forget all if a shard of this node is gone: it may have had changes to tell."""
        self._missed.discard(peer)
        if peer[0] == self._node:
            self.told(None)

    def tick(self) -> None:
        """Repeat what links refused, and notice snapshots that were installed here."""
        for peer in [*self._missed]:
            self._missed.discard(peer)
            self._tell(peer, None)
        installed = self._shared.get(self._shard, Counter.SNAPSHOTS_INSTALLED_TOTAL)
        if installed != self._installed:
            self._installed = installed
            self.forget(None)

    def housekeep(self) -> None:
        """Forget all again and again while a group is not served here. Once a second.

        It may be damaged, or have moved away since a client began to track keys.
        """
        states = self._shared.of_groups(GroupCounter.STATE)
        if GroupState.DAMAGED in states or GroupState.ABSENT in states[1:]:
            self.told(None)

    def _tell(self, peer: Peer, keys: list[bytes] | None) -> None:
        if peer in self._missed:
            return
        pages: list[list[bytes] | None] = [None]
        if keys is not None:
            size = KEYS_PER_ITEM_MAX
            pages = [keys[first : first + size] for first in range(0, len(keys), size)]
        for page in pages:
            if not self._peers.post(peer, [Item.FORGET, page]):
                self._missed.add(peer)
                return

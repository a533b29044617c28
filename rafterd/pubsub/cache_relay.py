"""Subscribes to the changes of groups for a whole node, and passes them to the shards that care.

The relay of a group is the shard that owns it on the node, with or without a replica. It is the
middle of the three stages that `rafterd.pubsub.caches` describes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from itertools import count
from typing import Final

from rafter_kv.slot_table import SlotTable
from rafterd.multiraft.shared import SharedState
from rafterd.pubsub.interest import Peer
from rafterd.pubsub.peers import Item, Peers
from rafterd.pubsub.summaries import Summaries

RENEWAL_SECONDS: Final = 0.25
IDLE_SECONDS: Final = 5.0
"""A subscription ends this long after its last renewal."""


@dataclass(slots=True)
class Subscription:
    """No change is lost between two confirmations with the same peer and token."""

    peer: Peer
    token: int
    renewed_seconds: float

    def continues(self, before: Subscription | None) -> bool:
        """Return whether all changes since an earlier confirmation have arrived."""
        return before is not None and (before.peer, before.token) == (self.peer, self.token)


@dataclass(eq=False, repr=False, kw_only=True)
class CacheRelay:
    """Runs on the event loop of its shard. `send` also takes items for that shard itself."""

    shared: SharedState
    peers: Peers
    summaries: Summaries
    send: Callable[[Peer, list[object]], bool]
    table: Callable[[], SlotTable]
    now_seconds: Callable[[], float]

    def __post_init__(self) -> None:
        self._followers: dict[int, Subscription] = {}  # by shard
        self._wanted_seconds: dict[int, float] = {}  # by group: when it was last asked for
        self._sources: dict[int, Subscription] = {}  # by group
        self._tokens = count(1)
        self._renew_at_seconds = 0.0

    def sources(self) -> Mapping[int, Subscription]:
        """Return the last confirmation of each group's leader."""
        return self._sources

    def follow(self, peer: Peer, groups: list[int]) -> None:
        """Begin or extend the subscription of a shard of this node."""
        now_seconds, known = self.now_seconds(), self.table().groups
        follower = self._followers.get(peer[1])
        if follower is None:
            follower = self._followers[peer[1]] = Subscription(peer, next(self._tokens), 0)
            for group in [*self._sources]:
                self._confirm(follower, group)
        follower.renewed_seconds = now_seconds
        for group in groups:
            is_new = group not in self._wanted_seconds
            if group in known:
                self._wanted_seconds[group] = now_seconds
                if is_new:
                    self._renew(group)

    def changed(self, keys: list[bytes] | None, writer: bytes = b"", mark: bytes = b"") -> None:
        """Pass changed keys on to the shards that may track them. None stands for all keys."""
        followers, own = self._followers, self.peers.place[1]
        shares = dict.fromkeys(followers if keys is None else followers.keys() & {own}, keys)
        if keys and len(followers) > len(shares):
            shares.update(self.summaries.tracked(followers.keys() - {own}, keys))
        for shard, share in shares.items():
            follower = followers.get(shard)
            item: list[object] = [Item.CHANGED, share, writer, mark]
            if follower is not None and not self.send(follower.peer, item):
                follower.token = next(self._tokens)

    def renewed(self, group: int, source: Subscription) -> None:
        """Pass a leader's confirmation on."""
        if group not in self._wanted_seconds:
            return
        if not source.continues(self._sources.pop(group, None)):
            self.changed(None)
        self._sources[group] = source
        for follower in [*self._followers.values()]:
            self._confirm(follower, group)

    def link_lost(self, peer: Peer) -> None:
        """End the subscriptions with a shard, in both directions."""
        if peer[0] == self.peers.place[0]:
            self._followers.pop(peer[1], None)
        kept = {group: each for group, each in self._sources.items() if each.peer != peer}
        if len(kept) < len(self._sources):
            self._sources = kept
            self.changed(None)

    def tick(self) -> None:
        """Renew the subscriptions at the leaders when that is due."""
        if self._wanted_seconds and self.now_seconds() >= self._renew_at_seconds:
            self._renew_at_seconds = self.now_seconds() + RENEWAL_SECONDS
            self._expire(self.now_seconds() - IDLE_SECONDS)
            for group in [*self._wanted_seconds]:
                self._renew(group)

    def _expire(self, oldest_seconds: float) -> None:
        """Forget the shards and groups that have not been renewed since a time."""
        for shard, follower in [*self._followers.items()]:
            if follower.renewed_seconds < oldest_seconds:
                del self._followers[shard]
        for group, wanted_seconds in [*self._wanted_seconds.items()]:
            if wanted_seconds < oldest_seconds:
                del self._wanted_seconds[group]
                self._sources.pop(group, None)

    def _renew(self, group: int) -> None:
        peer = self.peers.owner_of(group, self.shared.newest_route(group)[0])
        if peer is not None:
            self.send(peer, [Item.RENEW, group, self.table().epoch, int(1000 * self.now_seconds())])

    def _confirm(self, follower: Subscription, group: int) -> None:
        sent_ms = int(1000 * self._sources[group].renewed_seconds)
        self.send(follower.peer, [Item.LEASE, group, follower.token, self.table().epoch, sent_ms])

"""Carries invalidations from the groups to the shards whose clients have caches.

Such a shard subscribes at the leader of each group, and renews that four times a second. The leader
sends the changed keys of each entry, and answers a renewal with the token of the subscription. It
drops a subscription for which a change may be lost. Links keep their order, so an unchanged token
proves that all changes up to the renewal have arrived. A new token, or none for `LEASE_SECONDS`,
invalidates all keys.

Below `TRACKING_LEVEL`, the node's own replicas take the place of the leaders.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from rafter_core.features import TRACKING_LEVEL
from rafter_kv.data.machine.key_watch import CacheOwners
from rafter_kv.server.front_end.caching.tracked_keys import TrackedKeys
from rafter_kv.slot_table import SlotTable
from rafter_transport.payload import PayloadError
from rafterd.counters import Counter
from rafterd.multiraft.condition import condition_of
from rafterd.multiraft.counters import Condition, GroupCounter, GroupState
from rafterd.multiraft.shared import SharedState
from rafterd.pubsub.interest import Peer
from rafterd.pubsub.peers import WAIT_SECONDS, Item, Peers

RENEWAL_SECONDS: Final = 0.25
LEASE_SECONDS: Final = 2.0
IDLE_SECONDS: Final = 5.0
"""A subscription ends this long after its last renewal, and renewals after the last client."""
_KEYS_PER_ITEM_MAX: Final = 1024
_BYTES_PER_ITEM_MAX: Final = 1 << 20


@dataclass(slots=True)
class _Subscription:
    peer: Peer
    token: int
    renewed_seconds: float


class _Subscribers(CacheOwners):
    """The shards that have subscribed at one replica."""

    __slots__ = ("_send", "by_peer")

    def __init__(self, send: Callable[[Peer, list[object]], bool]) -> None:
        self._send = send
        self.by_peer: dict[Peer, _Subscription] = {}
        super().__init__(self.by_peer)

    def forget(self, keys: list[bytes] | None, writer: bytes = b"") -> None:
        for first in range(0, 1 if keys is None else len(keys), _KEYS_PER_ITEM_MAX):
            page = keys and keys[first : first + _KEYS_PER_ITEM_MAX]
            if page and sum(map(len, page)) > _BYTES_PER_ITEM_MAX:
                page = None
            for peer in [*self.by_peer]:
                if not self._send(peer, [Item.FORGET, page, writer]):
                    self.by_peer.pop(peer, None)


class Invalidations:
    """Both ends of the subscriptions of one shard. Runs on its event loop."""

    def __init__(
        self,
        place: Peer,
        shared: SharedState,
        peers: Peers,
        table: Callable[[], SlotTable],
        now_seconds: Callable[[], float],
    ) -> None:
        self._place = place
        self._shared = shared
        self._peers = peers
        self._table = table
        self._now_seconds = now_seconds
        self.tracked_keys = TrackedKeys(
            lambda count: shared.set_counter(place[1], Counter.TRACKING_CLIENTS, count)
        )
        self.tracked_keys.subscribe = self._subscribe
        self._subscribers: dict[int, _Subscribers] = {}
        self._last_token = 0
        self._installed = 0
        self._sources: dict[int, _Subscription] = {}  # by group
        self._waiting: deque[tuple[float, Callable[[], None]]] = deque()
        self._needed_until_seconds = self._renew_at_seconds = self._flush_at_seconds = 0.0

    def owners_of(self, group: int) -> CacheOwners:
        """Return what receives the changes of a replica that is being opened."""
        subscribers = self._subscribers[group] = _Subscribers(self._send)
        return subscribers

    def receive(self, peer: Peer, item: object) -> None:
        """Handle an item of another shard, or of this one. Raises PayloadError."""
        match item:
            case [Item.FORGET, None, bytes()]:
                self.tracked_keys.flushed()
            case [Item.FORGET, list(keys), bytes(writer)] if {*map(type, keys)} <= {bytes}:
                self.tracked_keys.changed(keys, writer)
            case [Item.RENEW, int(group), int(epoch), int(sent_ms)]:
                self._answer(peer, group, epoch, sent_ms)
            case [Item.RENEWED, int(group), int(token), int(sent_ms)]:
                self._renewed(group, _Subscription(peer, token, sent_ms / 1000))
            case _:
                raise PayloadError("not a Pub/Sub message")

    def link_lost(self, peer: Peer) -> None:
        """End the subscriptions with a shard, in both directions."""
        for subscribers in self._subscribers.values():
            subscribers.by_peer.pop(peer, None)
        self._drop_sources([group for group, each in self._sources.items() if each.peer == peer])

    def tick(self) -> None:
        """Renew the subscriptions, and invalidate all keys once a second while one is overdue."""
        now_seconds = self._now_seconds()
        self.tracked_keys.sweep()
        if self.tracked_keys.has_clients:
            self._needed_until_seconds = now_seconds + IDLE_SECONDS
        elif now_seconds >= self._needed_until_seconds and not self._waiting:
            self._sources.clear()
            return
        self._renew()
        if now_seconds >= self._flush_at_seconds and not self._is_current():
            self._flush()
        while self._waiting and self._waiting[0][0] <= now_seconds:
            self._waiting.popleft()[1]()

    def housekeep(self) -> None:
        """Drop the subscriptions that are no longer renewed. Call it once a second."""
        oldest_seconds = self._now_seconds() - IDLE_SECONDS
        for subscribers in self._subscribers.values():
            for each in [*subscribers.by_peer.values()]:
                if each.renewed_seconds < oldest_seconds:
                    del subscribers.by_peer[each.peer]

    def _send(self, peer: Peer, item: list[object]) -> bool:
        if peer != self._place:
            return self._peers.post(peer, item)
        self.receive(peer, item)
        return True

    # At the replica ---------------------------------------------------------------------------

    def _answer(self, peer: Peer, group: int, epoch: int, sent_ms: int) -> None:
        installed = self._shared.get(self._place[1], Counter.SNAPSHOTS_INSTALLED_TOTAL)
        if installed != self._installed:  # a snapshot does not say which keys have changed
            self._installed = installed
            for each in self._subscribers.values():
                each.by_peer.clear()
        subscribers = self._subscribers.get(group)
        # A shard with an older slot table may not know all groups.
        if subscribers is None or not self._is_source(group) or epoch < self._table().epoch:
            return
        subscription = subscribers.by_peer.get(peer)
        if subscription is None:
            self._last_token += 1
            subscription = subscribers.by_peer[peer] = _Subscription(peer, self._last_token, 0)
        subscription.renewed_seconds = self._now_seconds()
        self._send(peer, [Item.RENEWED, group, subscription.token, sent_ms])

    def _is_source(self, group: int) -> bool:
        shared = self._shared
        leader = shared.route(group)[0]
        return (
            (leader == self._place[0] if shared.feature_level >= TRACKING_LEVEL else leader != 0)
            and shared.get_group(group, GroupCounter.STATE) == GroupState.SERVING
            and condition_of(shared) is not Condition.STALLED
        )

    # At the shard of the clients --------------------------------------------------------------

    def _subscribe(self, then: Callable[[], None] | None) -> bool:
        self._needed_until_seconds = self._now_seconds() + IDLE_SECONDS
        self._renew()
        if self._is_current():
            return True
        if then is not None:
            self._waiting.append((self._now_seconds() + WAIT_SECONDS, then))
        return False

    def _renew(self) -> None:
        now_seconds, table, shared = self._now_seconds(), self._table(), self._shared
        if now_seconds < self._renew_at_seconds:
            return
        self._renew_at_seconds = now_seconds + RENEWAL_SECONDS
        self._drop_sources([*self._sources.keys() - table.groups])
        for group in table.groups:
            has_level = shared.feature_level >= TRACKING_LEVEL
            node = shared.newest_route(group)[0] if has_level else self._place[0]
            peer = self._peers.owner_of(group, node)
            if peer is not None:
                self._send(peer, [Item.RENEW, group, table.epoch, int(1000 * now_seconds)])

    def _renewed(self, group: int, source: _Subscription) -> None:
        before, self._sources[group] = self._sources.get(group), source
        if before is None or (before.peer, before.token) != (source.peer, source.token):
            self._flush()
        if self._waiting and self._is_current():
            while self._waiting:
                self._waiting.popleft()[1]()

    def _is_current(self) -> bool:
        sources, oldest_seconds = self._sources, self._now_seconds() - LEASE_SECONDS
        return all(
            group in sources and sources[group].renewed_seconds > oldest_seconds
            for group in self._table().groups
        )

    def _drop_sources(self, groups: list[int]) -> None:
        for group in groups:
            del self._sources[group]
        if groups:
            self._flush()

    def _flush(self) -> None:
        self._flush_at_seconds = self._now_seconds() + 1.0
        self.tracked_keys.flushed()

"""Carries invalidations from the groups to the shards whose clients have caches.

Changes go from a group's leader to one `CacheRelay` on each node, and from there to the shards that
track the keys. The relay renews its subscription four times a second. The leader answers with the
token of the subscription, and drops a subscription for which a change may be lost. Links keep their
order, so an unchanged token proves that all changes up to the renewal have arrived.

The relay passes each answer on with a token of its own, which follows the same rule. A new token,
or no renewal for `LEASE_SECONDS`, invalidates all keys.

The shard that sent a write also gets a copy of its changes with the reply, so that a client does
not read its own old value from its cache. Both copies have one mark, and only the first counts.

A guest is its own relay, and gets only the keys that it tracks: see `rafterd.pubsub.guest_keys`.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Iterable
from itertools import count
from math import inf
from typing import Final, TypeGuard

from rafter_kv.data.machine.key_watch import CacheOwners
from rafter_kv.server.front_end.caching.tracked_keys import TrackedKeys
from rafter_kv.slot_table import SlotTable
from rafter_transport.payload import PayloadError
from rafterd.counters import Counter
from rafterd.multiraft.condition import condition_of
from rafterd.multiraft.counters import Condition, GroupCounter, GroupState
from rafterd.multiraft.shared import SharedState
from rafterd.pubsub.cache_relay import IDLE_SECONDS, RENEWAL_SECONDS, CacheRelay, Subscription
from rafterd.pubsub.guest_keys import KeyFilter, WantedKeys
from rafterd.pubsub.interest import Peer
from rafterd.pubsub.peers import WAIT_SECONDS, Item, Peers
from rafterd.pubsub.summaries import Summaries

FOLLOW_SECONDS: Final = 1.0
"""How often a shard renews its subscriptions at the relays, while all are confirmed."""
LEASE_SECONDS: Final = 2.0
_MARKS_MAX: Final = 4096
_KEYS_PER_ITEM_MAX: Final = 1024
_BYTES_PER_ITEM_MAX: Final = 1 << 20


class _Subscribers(CacheOwners):
    """The shards that have subscribed at one replica."""

    __slots__ = ("_filter", "_origins", "_send", "by_peer", "nodes")

    def __init__(
        self,
        send: Callable[[Peer, Iterable[Peer], list[bytes] | None, bytes], bool],
        origins: Callable[[], Iterable[Peer]],
        key_filter: KeyFilter,
    ) -> None:
        self._filter = key_filter
        self.nodes: dict[Peer, None] = {}
        """Includes all subscribers but guests."""
        self._origins = origins
        self._send = send
        self.by_peer: dict[Peer, Subscription] = {}
        super().__init__(self.by_peer)

    def forget(self, keys: list[bytes] | None, writer: bytes = b"") -> None:
        origins = self._origins()
        for first in range(0, 1 if keys is None else len(keys), _KEYS_PER_ITEM_MAX):
            page = keys and keys[first : first + _KEYS_PER_ITEM_MAX]
            if page and sum(map(len, page)) > _BYTES_PER_ITEM_MAX:
                page = None
            for peer in [*(self.by_peer if page is None else self.nodes)]:
                if peer in self.by_peer and not self._send(peer, origins, page, writer):
                    self.by_peer.pop(peer, None)
            if page and self._filter.guests:
                for peer, share in self._filter.shares(page).items():
                    if peer in self.by_peer and not self._send(peer, origins, share, writer):
                        del self.by_peer[peer]


def _are_keys(keys: object) -> TypeGuard[list[bytes] | None]:
    return keys is None or (isinstance(keys, list) and {*map(type, keys)} <= {bytes})


class Invalidations:
    """All three stages of the subscriptions of one shard. Runs on its event loop."""

    def __init__(
        self,
        shared: SharedState,
        peers: Peers,
        summaries: Summaries,
        table: Callable[[], SlotTable],
        now_seconds: Callable[[], float],
    ) -> None:
        self._place = place = peers.place
        self._shared = shared
        self._peers = peers
        self._table = table
        self._now_seconds = now_seconds
        self.tracked_keys = TrackedKeys(
            lambda count: shared.set_counter(place[1], Counter.TRACKING_CLIENTS, count)
        )
        self.tracked_keys.subscribe = self._subscribe
        if shared.shards > 1:
            self.tracked_keys.count_key = summaries.count_key
            self.tracked_keys.want_all_keys = summaries.want_all_keys
        self._relay = CacheRelay(
            shared=shared,
            peers=peers,
            summaries=summaries,
            send=self._send,
            table=table,
            now_seconds=now_seconds,
        )
        self._filter = KeyFilter()
        self._wanted: WantedKeys | None = None
        if peers.is_guest:
            self._wanted = WantedKeys(
                tracked_keys=self.tracked_keys,
                peers=peers,
                sources=self._relay.sources,
                table=table,
            )
        self._subscribers: dict[int, _Subscribers] = {}
        self._last_token = 0
        self._installed = 0
        self._mark_prefix = b"%x.%x.%x." % (*place, int(1e6 * now_seconds()))
        self._mark_numbers = count()
        self._marks: OrderedDict[bytes, None] = OrderedDict()
        self._sources: dict[int, Subscription] = {}  # by group
        self._waiting: deque[tuple[float, Callable[[], None]]] = deque()
        self._followed_seconds = -inf
        self._flush_at_seconds = 0.0

    def owners_of(self, group: int, origins: Callable[[], Iterable[Peer]] = tuple) -> CacheOwners:
        """Return what receives the changes of a replica that is being opened.

        `origins` returns the shards that wait for replies from the entry that is being applied.
        """
        self._subscribers[group] = _Subscribers(self._send_changes, origins, self._filter)
        return self._subscribers[group]

    def receive(self, peer: Peer, item: object) -> None:
        """Handle an item of another shard, or of this one. Raises PayloadError."""
        match item:
            case [Item.FORGET, keys, bytes(writer)] if _are_keys(keys):
                if self._wanted is not None and keys:
                    self._wanted.arrived(peer, keys)
                self._relay.changed(keys, writer)
            case [Item.FORGET, keys, bytes(writer), bytes(mark)] if _are_keys(keys):
                self._relay.changed(keys, writer, mark)
            case [Item.CHANGED, keys, bytes(writer), bytes(mark)] if _are_keys(keys):
                self._changed(keys, writer, mark)
            case [Item.RENEW, int(group), int(epoch), int(sent_ms)]:
                self._answer(peer, group, epoch, sent_ms)
            case [Item.RENEWED, int(group), int(token), int(sent_ms)]:
                self._relay.renewed(group, Subscription(peer, token, sent_ms / 1000))
                if self._wanted is not None:
                    self._wanted.tell_prefixes()
            case [Item.FOLLOW, list(groups)] if peer[0] == self._place[0] and all(
                type(group) is int for group in groups
            ):
                self._relay.follow(peer, groups)
            case [Item.LEASE, int(group), int(token), int(epoch), int(sent_ms)]:
                self._renewed(group, epoch, Subscription(peer, token, sent_ms / 1000))
            case _:
                self._receive_wishes(peer, item)

    def _receive_wishes(self, peer: Peer, item: object) -> None:
        match item:
            case [Item.BUCKETS, int(is_wanted), list(buckets)]:
                self._filter.change_buckets(peer, buckets, is_wanted=bool(is_wanted))
            case [Item.PREFIXES, list(prefixes)] if all(type(each) is bytes for each in prefixes):
                self._filter.set_prefixes(peer, prefixes)
            case _:
                raise PayloadError("not a Pub/Sub message")

    def link_lost(self, peer: Peer) -> None:
        """End the subscriptions with a shard, in both directions."""
        for subscribers in self._subscribers.values():
            subscribers.by_peer.pop(peer, None)
            subscribers.nodes.pop(peer, None)
        self._filter.link_lost(peer)
        if self._wanted is not None:
            self._wanted.link_lost(peer)
        self._relay.link_lost(peer)
        self._drop_sources([group for group, each in self._sources.items() if each.peer == peer])

    def tick(self) -> None:
        """Renew the subscriptions, and invalidate all keys once a second while one is overdue."""
        now_seconds = self._now_seconds()
        self.tracked_keys.sweep()
        self._relay.tick()
        if not self.tracked_keys.has_clients and not self._waiting:
            return
        if self._wanted is not None:
            self._wanted.tick()
        self._renew()
        if now_seconds >= self._flush_at_seconds and not self._is_current():
            self._flush()
        while self._waiting and self._waiting[0][0] <= now_seconds:
            self._waiting.popleft()[1]()

    def housekeep(self) -> None:
        """Drop the subscriptions that are no longer renewed. Call it once a second."""
        if self._wanted is not None:
            self._wanted.housekeep()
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

    def _send_changes(
        self, peer: Peer, origins: Iterable[Peer], keys: list[bytes] | None, writer: bytes
    ) -> bool:
        others = [each for each in origins if each[0] == peer[0] and each != peer]
        if not others or not self._peers.is_remote(peer):
            return self._send(peer, [Item.FORGET, keys, writer])
        mark = b"%b%x" % (self._mark_prefix, next(self._mark_numbers))
        for origin in others:
            self._send(origin, [Item.CHANGED, keys, writer, mark])
        return self._send(peer, [Item.FORGET, keys, writer, mark])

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
            subscription = subscribers.by_peer[peer] = Subscription(peer, self._last_token, 0)
            if peer[0] not in self._peers.guests:
                subscribers.nodes[peer] = None
        subscription.renewed_seconds = self._now_seconds()
        self._send(peer, [Item.RENEWED, group, subscription.token, sent_ms])

    def _is_source(self, group: int) -> bool:
        shared = self._shared
        return (
            shared.route(group)[0] == self._place[0]
            and shared.get_group(group, GroupCounter.STATE) == GroupState.SERVING
            and condition_of(shared) is not Condition.STALLED
        )

    # At the shard of the clients --------------------------------------------------------------

    def _changed(self, keys: list[bytes] | None, writer: bytes, mark: bytes) -> None:
        if mark in self._marks or not self.tracked_keys.has_clients:
            return
        if mark:
            self._marks[mark] = None
            if len(self._marks) > _MARKS_MAX:
                self._marks.popitem(last=False)
        if keys is None:
            self.tracked_keys.flushed()
        else:
            self.tracked_keys.changed(keys, writer)

    def _subscribe(self, then: Callable[[], None] | None) -> bool:
        self._renew()
        if self._is_current():
            return True
        if then is not None:
            self._waiting.append((self._now_seconds() + WAIT_SECONDS, then))
        return False

    def _renew(self) -> None:
        passed_seconds = self._now_seconds() - self._followed_seconds
        if passed_seconds < RENEWAL_SECONDS:
            return
        groups = self._table().groups
        self._drop_sources([*self._sources.keys() - groups])
        if passed_seconds < FOLLOW_SECONDS and self._is_current():
            return
        if passed_seconds >= IDLE_SECONDS:  # the relays may have ended the subscriptions
            self._drop_sources([*self._sources])
        self._followed_seconds = self._now_seconds()
        by_relay: dict[Peer, list[int]] = {}
        for group in groups:
            relay = self._peers.owner_of(group, self._place[0])
            if relay is not None:
                by_relay.setdefault(relay, []).append(group)
        for relay, followed in by_relay.items():
            self._send(relay, [Item.FOLLOW, followed])

    def _renewed(self, group: int, epoch: int, source: Subscription) -> None:
        table = self._table()
        if table.epoch < epoch or group not in table.groups:  # as in `_answer`
            return
        if source.peer != self._peers.owner_of(group, self._place[0]):
            return
        before, self._sources[group] = self._sources.get(group), source
        if not source.continues(before):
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

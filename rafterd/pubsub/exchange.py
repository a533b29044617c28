"""Publish and subscribe over all shards of all nodes.

A message goes from the shard where it is published straight to each shard that has announced
interest in its hash slot, and is delivered there. It does not pass through raft or a log: each
connection gets it at most once, and messages of one connection to one channel keep their order.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from typing import Any, Final

from rafter_core.log_event import LogEvent
from rafter_core.sessions.completion import deliver
from rafter_core.slices import Slices, Work
from rafter_kv.results import Result
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING, Replies
from rafter_kv.server.front_end.message_hub import KINDS, MessageHub, counted_names
from rafter_kv.slot_table import SlotTable
from rafter_transport.exchanger import Exchanger
from rafter_transport.payload import PayloadError
from rafter_transport.peer_log import PeerLog
from rafterd.multiraft.engine.raft_sender import ShardCounts
from rafterd.multiraft.shared import SharedState
from rafterd.pubsub.announcements import Announcements
from rafterd.pubsub.caches import Invalidations
from rafterd.pubsub.interest import ALL_CHANNELS, OthersInterest, OwnInterest, Peer
from rafterd.pubsub.peers import UNCOUNTED, WAIT_SECONDS, Item, Peers
from rafterd.pubsub.surveys import Surveys
from rafterd.rpc import Answers, RpcTracker, TickTimers

logger: Final = logging.getLogger(f"rafter.{__name__}")

PENDING_BYTES_MAX: Final = 32 << 20
"""Bytes that may wait for a shard when a message is sent there. Raft uses the same link, and its
heartbeats must not come late."""
LATE_SECONDS: Final = 60.0
"""How long a message that was not confirmed in time counts as in flight."""


class MessageExchange(MessageHub):
    """The `MessageHub` of one shard of a server. Runs on that shard's event loop."""

    def __init__(
        self,
        *,
        node: int,
        shard: int,
        shared: SharedState,
        links: Exchanger,
        shard_counts: ShardCounts,
        table: Callable[[], SlotTable],
        slices: Slices,
        schedule: Callable[[], None],
        call_soon: Callable[[Callable[[], None]], object],
        now_seconds: Callable[[], float],
    ) -> None:
        """`schedule` asks for a round of the engine, which flushes the links."""
        super().__init__(slices)
        self._peers = Peers(node, links, shard_counts, schedule)
        self._interest = OwnInterest()
        self._others = OthersInterest()
        self._announcements = Announcements(self._interest, self._peers, call_soon, now_seconds)
        self._timers = TickTimers(now_seconds)
        self._publications = Publications(self._peers, self._timers, now_seconds)
        self.caches = Invalidations((node, shard), shared, self._peers, table, now_seconds)
        self.tracked_keys = self.caches.tracked_keys
        self._surveys = Surveys(self, self._peers, slices, self._timers)

    @property
    def dropped_total(self) -> int:
        """The number of messages dropped because a link or the backlog was full."""
        return self._publications.dropped_total

    def is_delivering(self) -> bool:
        """Return whether a message may still be in flight after its PUBLISH was answered."""
        return self._publications.has_late_messages()

    # Of this shard's connections --------------------------------------------------------------

    def name_added(self, kind: int, name: bytes) -> None:
        """Count a subscribed name. Its slot is announced if it is new."""
        self._interest.add(kind, name)

    def name_removed(self, kind: int, name: bytes) -> None:
        """Forget a name; its slot is withdrawn later."""
        self._interest.remove(kind, name)

    def confirm(self, reply: Result, slot: Replies, position: int) -> Result:
        return self._announcements.confirm(reply, slot, position)

    def forward(
        self, message: tuple[int, bytes, bytes], count: int, slot: Replies, position: int, /
    ) -> Result:
        peers = self._others.listeners(message[0], message[1])
        if not peers:
            return count
        return self._publications.publish(peers, message, count, slot, position)

    def forward_uncounted(self, kind: int, channel: bytes, message: bytes) -> None:
        for peer in self._others.listeners(kind, channel):
            self._publications.send(peer, [Item.MESSAGE, UNCOUNTED, kind, channel, message])

    def find_names(self, kind: int, pattern: bytes, slot: Replies, position: int) -> Result:
        return self._surveys.find_names(
            self._others.subscribed(),
            kind, pattern, lambda found: [*found], slot, position,
        )  # fmt: skip

    def count_names(self, kind: int, slot: Replies, position: int) -> Result:
        """Answer how many names of a kind have a subscriber, each counted once."""
        return self._surveys.find_names(self._others.subscribed(), kind, b"*", len, slot, position)

    def count_subscribers(
        self, kind: int, names: list[bytes], slot: Replies, position: int
    ) -> Result:
        if not names:
            return []
        return self._surveys.count_subscribers(
            self._others.subscribed(),
            kind,
            names,
            lambda found: counted_names(names, [found[name] for name in names]),
            slot,
            position,
        )

    # Of the other shards ----------------------------------------------------------------------

    def receive(self, node: int, shard: int, items: list[Any]) -> None:
        """Handle items of the channel MESSAGES. Raises PayloadError."""
        peer = node, shard
        receivers: list[object] = [Item.RECEIVERS]
        for item in items:
            match item:
                case [Item.MESSAGE, int(number), int(kind), bytes(channel), bytes(message)] if (
                    0 <= kind < KINDS
                ):
                    if self.must_wait(kind, channel):
                        self._defer(peer, number, kind, channel, message)
                        continue
                    count = self.subscriptions.deliver(kind, channel, message)
                    if number != UNCOUNTED:
                        receivers += (number, count)
                case [Item.RECEIVERS, *numbers]:
                    self._receive_counts(peer, numbers)
                case _:
                    self._receive_other(peer, item)
        if len(receivers) > 1:
            self._peers.post(peer, receivers)

    def _defer(self, peer: Peer, number: int, kind: int, channel: bytes, message: bytes) -> None:
        def work() -> Work:
            count = yield from self.subscriptions.delivering(kind, channel, message)
            if number != UNCOUNTED:
                self._peers.post(peer, [Item.RECEIVERS, number, count])

        if self.backlog.is_full:
            self._publications.dropped_total += 1
        else:
            self.backlog.add(work(), len(channel) + len(message))

    def link_changed(self, node: int, shard: int, is_up: bool) -> None:
        peer = node, shard
        is_connected = self._peers.link_changed(peer, is_up)
        self._announcements.link_changed(peer, is_connected)
        if is_up and not is_connected:
            self._others.forget(peer)  # an older version, which knows no messages
        if not is_up:
            self._publications.requests.link_lost(peer)
            self._surveys.requests.link_lost(peer)
            self.caches.link_lost(peer)

    def tick(self) -> None:
        """Time out the commands that wait for other shards. Call it several times a second."""
        self._announcements.tick()
        self._timers.tick()
        self.caches.tick()

    def housekeep(self) -> None:
        """Withdraw unused subscriptions. Called once a second."""
        self._announcements.withdraw_idle()
        self.caches.housekeep()

    def _receive_counts(self, peer: Peer, numbers: list[object]) -> None:
        if len(numbers) % 2:
            raise PayloadError("receivers are pairs of a message and a count")
        pairs = iter(numbers)
        for number, count in zip(pairs, pairs, strict=True):
            if type(number) is not int or type(count) is not int or count < 0:
                raise PayloadError("receivers are numbers")
            self._publications.requests.answer(number, peer, count)

    def _receive_other(self, peer: Peer, item: object) -> None:
        match item:
            case [Item.INTEREST, int(version), int(is_whole), list(added), list(removed)]:
                for slot in (*added, *removed):
                    if type(slot) is not int or not 0 <= slot <= ALL_CHANNELS:
                        raise PayloadError("interest is in hash slots")
                self._others.change(peer, added, removed, is_whole=bool(is_whole))
                self._announcements.acknowledge(peer, version)
            case [Item.HEARD, int(version)]:
                self._announcements.heard(peer, version)
            case [Item.QUERY, int(number), int(kind), about] if 0 <= kind < KINDS:
                self._surveys.query(peer, number, kind, about)
            case [Item.ANSWER, int(number), int(is_last), list(values)]:
                self._surveys.answer(peer, number, bool(is_last), values)
            case _:
                self.caches.receive(peer, item)


class Publications:
    """Sends messages, and counts their receivers. `dropped_total` are those that links refused."""

    def __init__(self, peers: Peers, timers: TickTimers, now_seconds: Callable[[], float]) -> None:
        self._peers = peers
        self._now_seconds = now_seconds
        # The flow control of connections bounds these.
        self.requests = RpcTracker(_reply, WAIT_SECONDS, timers.call_later)
        self.requests.on_timeout = self._note_late
        self._log = PeerLog(logger)
        self.dropped_total = 0
        self._late_until_seconds = 0.0

    def has_late_messages(self) -> bool:
        """Return whether a recent PUBLISH was answered without some shard's confirmation."""
        return self._now_seconds() < self._late_until_seconds

    def publish(
        self,
        peers: Iterable[Peer],
        message: tuple[int, bytes, bytes],
        count: int,
        slot: Replies,
        position: int,
    ) -> Result:
        """Send (kind, channel, message) to other shards; `count` connections have it already.

        Returns the number of all receivers, or PENDING until the others have answered.
        """
        number = self.requests.next_number()
        item: list[object] = [Item.MESSAGE, number, *message]
        waiting = {peer for peer in peers if self.send(peer, item)}
        if not waiting:
            return count
        self.requests.begin(number, waiting, (slot, position, count))
        return PENDING

    def send(self, peer: Peer, item: list[object]) -> bool:
        """Send an item to a shard. If its link is down or full, drop it and return False."""
        if peer not in self._peers.connected:
            return False
        if self._peers.pending_bytes(peer) <= PENDING_BYTES_MAX and self._peers.post(peer, item):
            return True
        self.dropped_total += 1
        node, shard = peer
        event = LogEvent("message dropped", peer=node, peer_shard=shard)
        self._log.report(f"node {node} shard {shard}", "full", event)
        return False

    def _note_late(self) -> None:
        self._late_until_seconds = self._now_seconds() + LATE_SECONDS


def _reply(publish: tuple[Replies, int, int], counts: Answers) -> None:
    slot, position, local_count = publish
    deliver((slot,), (position,), (local_count + sum(counts.values()),))

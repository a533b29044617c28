"""Sends published messages to the shards that want them, and counts who received them."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_core.sessions.completion import deliver
from rafter_kv.results import Result
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING, Replies
from rafter_transport.peer_log import PeerLog
from rafterd.pubsub.interest import Peer
from rafterd.pubsub.peers import WAIT_SECONDS, Item, Peers
from rafterd.rpc import Answers, RpcTracker, TickTimers

logger: Final = logging.getLogger(f"rafter.{__name__}")

PENDING_BYTES_MAX: Final = 32 << 20
"""Bytes that may wait for a shard when a message is sent there. Raft uses the same link, and its
heartbeats must not come late."""
LATE_SECONDS: Final = 60.0
"""How long a message that was not confirmed in time counts as in flight."""


class Publications:
    """Runs on the event loop of its shard. `dropped_total` counts messages that links refused."""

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

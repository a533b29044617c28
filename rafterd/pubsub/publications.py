"""Sends published messages to the shards that want them, and counts who received them."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_core.sessions.completion import deliver
from rafter_kv.front_end.reply_slot import PENDING, ReplySlot
from rafter_kv.results import Result
from rafter_transport.peer_log import PeerLog
from rafterd.pubsub.interest import Peer
from rafterd.pubsub.peers import WAIT_SECONDS, Item, Peers

logger: Final = logging.getLogger(f"rafter.{__name__}")

PENDING_BYTES_MAX: Final = 32 << 20
"""Bytes that may wait for a shard when a message is sent there. Raft uses the same link, and its
heartbeats must not come late."""
LATE_SECONDS: Final = 60.0
"""How long a message that was not confirmed in time counts as under way."""


class _Tally:
    """A PUBLISH that waits for the counts of other shards."""

    __slots__ = ("count", "deadline_seconds", "position", "slot", "waiting")

    def __init__(
        self, slot: ReplySlot, position: int, count: int, waiting: set[Peer], deadline: float
    ) -> None:
        self.slot = slot
        self.position = position
        self.count = count
        self.waiting = waiting
        self.deadline_seconds = deadline


class Publications:
    """Runs on the event loop of its shard. `dropped_total` counts messages that links refused."""

    def __init__(self, peers: Peers, now_seconds: Callable[[], float]) -> None:
        self._peers = peers
        self._now_seconds = now_seconds
        self._tallies: dict[int, _Tally] = {}
        self._number = 0
        self._log = PeerLog(logger)
        self.dropped_total = 0
        self._late_until_seconds = 0.0

    def has_late_messages(self) -> bool:
        """Tell whether a PUBLISH was answered lately without the confirmation of some shard."""
        return self._now_seconds() < self._late_until_seconds

    def publish(
        self,
        peers: Iterable[Peer],
        message: tuple[int, bytes, bytes],
        count: int,
        slot: ReplySlot,
        position: int,
    ) -> Result:
        """Send (kind, channel, message) to other shards; `count` connections have it already.

        Returns the number of all receivers, or PENDING until the others have answered.
        """
        self._number += 1
        item: list[object] = [Item.MESSAGE, self._number, *message]
        waiting = {peer for peer in peers if self.send(peer, item)}
        if not waiting:
            return count
        deadline_seconds = self._now_seconds() + WAIT_SECONDS
        self._tallies[self._number] = _Tally(slot, position, count, waiting, deadline_seconds)
        return PENDING

    def received(self, peer: Peer, number: int, count: int) -> None:
        """Take the number of connections that got a message from another shard."""
        tally = self._tallies.get(number)
        if tally is not None and peer in tally.waiting:
            tally.count += count
            self._discard(number, tally, peer)

    def link_lost(self, peer: Peer) -> None:
        """Do not wait for a shard whose link broke."""
        for number, tally in [*self._tallies.items()]:
            if peer in tally.waiting:
                self._discard(number, tally, peer)

    def tick(self) -> None:
        """Answer with what is known when the others take too long."""
        now_seconds = self._now_seconds()
        overdue = []
        for number, tally in self._tallies.items():
            if tally.deadline_seconds > now_seconds:
                break
            overdue.append(number)
        for number in overdue:
            self._late_until_seconds = now_seconds + LATE_SECONDS
            self._answer(self._tallies.pop(number))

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

    def _discard(self, number: int, tally: _Tally, peer: Peer) -> None:
        tally.waiting.discard(peer)
        if not tally.waiting:
            del self._tallies[number]
            self._answer(tally)

    def _answer(self, tally: _Tally) -> None:
        deliver((tally.slot,), (tally.position,), (tally.count,))

"""Counts the large replies that arrive at a router, and drops those that find no room.

Only the reply to a plain read is dropped. Its connection repeats the read, or passes on NO_ROOM.
"""

from collections.abc import Container
from typing import Any, Final

from rafter_core.sessions.batch import Batch
from rafter_kv.data.machine.plain_reads import is_plain
from rafter_kv.data.script_requests import DIRECT_REQUESTS
from rafter_kv.resp.reply_encoding import memory_bytes
from rafter_kv.results import PagedArray
from rafter_kv.server.front_end.client_memory import NO_ROOM, ClientMemory
from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource
from rafterd.multiraft.routing.outbound import OutboundBatch
from rafterd.multiraft.routing.requests import Reply

DROPPED_BYTES_MIN: Final = 16 << 10
"""Smaller replies always pass."""


def may_drop(batch: Batch, position: int) -> bool:
    """Return whether NO_ROOM may replace the reply to a command."""
    commands, writes = batch.commands, batch.write_positions
    if writes is None or position >= len(commands) or commands[0][0] in DIRECT_REQUESTS:
        return False
    return is_plain(commands[position]) and position not in writes


class ArrivingReplies:
    """The replies that a router collects until their batches are complete."""

    def __init__(self) -> None:
        self.memory = ClientMemory()
        self.sizes: dict[int, int] = {}
        """By ticket."""
        self._array_sizes: dict[int, int] = {}  # of the array that is arriving
        self._overdrawn = 0  # the ticket whose array may exceed the limit, or it would never pass

    def take_results(
        self, outbound: OutboundBatch, results: list[Any], start: int, is_local: bool
    ) -> None:
        """Count some whole results, and replace those without room."""
        if results and not start:
            self.release(outbound.ticket)
        for at, result in enumerate(results[: max(0, len(outbound.slots) - start)]):
            if result is None or isinstance(result, int):
                continue
            size_bytes = memory_bytes([result])
            is_large = size_bytes >= DROPPED_BYTES_MIN
            if is_large and not self.memory.has_room() and may_drop(outbound.batch, start + at):
                results[at] = NO_ROOM
            is_dropped = isinstance(results[at], str) and results[at] == NO_ROOM  # or by the leader
            if is_large or is_dropped:
                _tell_source(outbound, start + at)
            if is_dropped:
                self.memory.note_dropped_reply()
            elif not (is_local and isinstance(result, bytes)):  # the keyspace has the same object
                self._add(outbound.ticket, size_bytes)

    def take_page(self, outbound: OutboundBatch, reply: Reply) -> None:
        """Count a page that was added to the last result, or drop that array."""
        results, ticket, memory = outbound.results, outbound.ticket, self.memory
        is_added = reply.start == len(results) - 1 and isinstance(results[-1], PagedArray)
        if not is_added or reply.start >= len(outbound.slots):
            return
        _, _, position, values = reply.results[0]
        if not position:
            if not reply.start:
                self.release(ticket)
            self._array_sizes[ticket] = 0
            _tell_source(outbound, reply.start)
        if not memory.has_room() and may_drop(outbound.batch, reply.start):
            if not position or self._overdrawn not in (0, ticket):
                results[-1] = NO_ROOM
                self._add(ticket, -self._array_sizes.pop(ticket, 0))
                memory.note_dropped_reply()
                return
            self._overdrawn = ticket
        size_bytes = memory_bytes([values])
        self._array_sizes[ticket] = self._array_sizes.get(ticket, 0) + size_bytes
        self._add(ticket, size_bytes)

    def release(self, ticket: int) -> None:
        """Stop counting the replies of a batch."""
        self.memory.arriving_bytes -= self.sizes.pop(ticket, 0)
        self._array_sizes.pop(ticket, None)
        if self._overdrawn == ticket:
            self._overdrawn = 0

    def keep_only(self, tickets: Container[int]) -> None:
        """Release the batches that have ended without a delivery."""
        for ticket in [*self.sizes]:
            if ticket not in tickets:
                self.release(ticket)

    def _add(self, ticket: int, size_bytes: int) -> None:
        self.sizes[ticket] = self.sizes.get(ticket, 0) + size_bytes
        self.memory.arriving_bytes += size_bytes


def _tell_source(outbound: OutboundBatch, position: int) -> None:
    source = outbound.slots[position].source
    if isinstance(source, CommandSource):
        source.has_large_replies = True

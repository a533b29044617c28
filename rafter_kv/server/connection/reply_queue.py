"""The replies and pushes of one connection that are not sent yet, in their order."""

from __future__ import annotations

from collections import deque
from time import monotonic
from typing import Final

from rafter_core.slices import Slices
from rafter_kv.resp.reply_encoding import CHUNK_BYTES, ERRORS, encode_into, memory_bytes
from rafter_kv.results import LongResult
from rafter_kv.server.connection.shown_commands import show_commands
from rafter_kv.server.front_end.connection_state import Event
from rafter_kv.server.front_end.front_end import (
    SLOW_PART,
    SLOW_SECONDS_MAX,
    ClientConnection,
    FrontEnd,
    silent_slot,
)
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot

COMMAND_BYTES: Final = 256
"""The memory of a parsed command and its place in a slot, besides its bytes."""

_BYTES_PER_WRITE: Final = 1024 * 1024


class ReplyQueue:
    """The commands of one read share a slot. A slot leaves when it and all before are complete."""

    __slots__ = ("_push_bytes_max", "_statistics", "commands", "pushes", "request_bytes", "slots")

    def __init__(self, front_end: FrontEnd) -> None:
        self._statistics = front_end.clients.statistics
        self._push_bytes_max = front_end.limits.subscriber_bytes_max
        self.slots: deque[ReplySlot] = deque()
        self.pushes: PushQueue | None = None
        self.commands = 0
        """Those whose replies are not encoded yet."""
        self.request_bytes = 0
        """The size of the requests that are being executed."""

    def push_queue(self) -> PushQueue:
        """Return `pushes`, which is created when it is first needed."""
        pushes = self.pushes
        if pushes is None:
            pushes = self.pushes = PushQueue(self._push_bytes_max)
        return pushes

    def is_waiting(self, besides: ReplySlot | None = None) -> bool:
        """Tell whether a slot lacks replies."""
        return any(slot.waiting and slot is not besides for slot in self.slots)

    def memory_bytes(self, has_large_replies: bool) -> int:
        """Estimate the memory of the slots. Incomplete ones count only with large replies."""
        total = self.request_bytes + COMMAND_BYTES * self.commands
        for slot in self.slots:
            if slot.held_bytes < 0 and not slot.waiting:
                slot.held_bytes = _distinct_bytes(slot)
            if not slot.waiting:
                total += slot.held_bytes
            elif has_large_replies:
                total += _distinct_bytes(slot)
        return total

    def begin_slot(
        self, connection: ClientConnection, requests: list[list[bytes]], request_bytes: int
    ) -> ReplySlot:
        """Append a slot for some requests."""
        count = len(requests)
        if connection.silent_count:
            slot = silent_slot(connection, count, request_bytes)
        else:
            slot = ReplySlot(connection, count, request_bytes)
        slot.requests = requests
        slot.began_seconds = connection.last_seconds
        slot.database = connection.database
        self.slots.append(slot)
        self.commands += count
        self.request_bytes += request_bytes
        return slot

    def end_slot(self, slot: ReplySlot, count: int, answered: int) -> None:
        """Shorten the slot to `count` commands, of which `answered` have their replies."""
        surplus = len(slot.replies) - count
        if surplus:
            del slot.replies[count:]
            self.commands -= surplus
        slot.waiting -= surplus + answered
        if not slot.waiting and answered + surplus:
            slot.complete()

    def encode(self, connection: ClientConnection) -> bytes:
        """Remove and return what can be sent now, up to about CHUNK_BYTES."""
        slots, pushes, statistics = self.slots, self.pushes, self._statistics
        parts: list[bytes] = []
        if pushes is not None and not (slots and slots[0].is_half_sent()):
            pushes.take(parts)
        now_seconds = monotonic()
        budget_bytes = CHUNK_BYTES
        while slots and budget_bytes > 0:
            slot = slots[0]
            if slot.waiting:
                break
            replies = slot.replies
            errors_before = ERRORS.total
            done, budget_bytes = encode_into(
                parts, replies, slot.replies_sent, slot.protocol, budget_bytes
            )
            if ERRORS.total != errors_before:
                slot.has_errors = True
            if done < len(replies):
                slot.sent_up_to(done)
                if slot.held_bytes > 0:
                    slot.held_bytes = max(0, slot.held_bytes - sum(map(len, parts)))
                break
            slots.popleft()
            if pushes is not None:
                pushes.slot_sent(slot, parts)
            connection.last_seconds = now_seconds  # waiting for a reply is not idle time
            if statistics.count(slot, now_seconds):
                show_commands(connection, slot, now_seconds)
            self.commands -= len(replies)
            if slot.is_last:
                connection.state.process(Event.DRAIN)
                slots.clear()
        data = b"".join(parts)
        if data:
            statistics.writes += 1
            statistics.reply_bytes += len(data)
        return data

    def drop(self, slices: Slices) -> None:
        """Forget all replies."""
        while self.slots:
            free_replies(self.slots.pop(), slices)


def _distinct_bytes(slot: ReplySlot) -> int:
    """Measure the replies of a slot. Reads of a local key all return the same object."""
    return memory_bytes([*{id(reply): reply for reply in slot.replies}.values()])


def free_replies(slot: ReplySlot, slices: Slices) -> None:
    """Free the long replies of a slot incrementally: no client reads them."""
    long = [reply for reply in slot.replies if isinstance(reply, LongResult)]
    if long:
        slot.replies[:] = [None if isinstance(each, LongResult) else each for each in slot.replies]
        slices.lazy_free(long)


class PushQueue:
    """Encoded pushes of a connection that has subscribed, and the slots that they must not pass.

    The confirmation of a subscription is a reply, and waits for the replies before it. So a push
    that comes after such a command waits until the slot of the command has been sent.
    """

    __slots__ = (
        "_barriers",
        "_bytes_max",
        "_items",
        "_slow_seconds",
        "is_watched",
        "waiting_bytes",
    )

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._items: deque[bytes | ReplySlot] = deque()
        self._barriers: deque[ReplySlot] = deque()  # the slots among the items
        self._slow_seconds = 0.0  # when the backlog exceeded the soft limit, or 0
        self.waiting_bytes = 0
        self.is_watched = False
        """Whether `is_too_slow` will be asked when `SLOW_SECONDS_MAX` have passed."""

    @property
    def is_ready(self) -> bool:
        """Whether a push can be sent."""
        return bool(self._items) and isinstance(self._items[0], bytes)

    def add(self, push: bytes) -> None:
        self._items.append(push)
        self.waiting_bytes += len(push)

    def wait_for(self, slot: ReplySlot) -> None:
        """Hold later pushes until `slot_sent(slot)`."""
        if not (self._barriers and self._barriers[-1] is slot):
            self._items.append(slot)
            self._barriers.append(slot)

    def slot_sent(self, slot: ReplySlot, parts: list[bytes]) -> None:
        barriers = self._barriers
        while barriers and barriers[0] is slot:
            barriers.popleft()
            # Pushes before it may be left, if they were too many for one write.
            while not self._take_next(parts):
                """Continue up to the slot."""
            self.take(parts)

    def take(self, parts: list[bytes]) -> None:
        """Append the pushes that can be sent, up to about a megabyte."""
        left_bytes = self.waiting_bytes - _BYTES_PER_WRITE
        while self.is_ready and self.waiting_bytes > left_bytes:
            self._take_next(parts)

    def _take_next(self, parts: list[bytes]) -> bool:
        """Append the next push; return True if it is a slot instead, which is dropped."""
        item = self._items.popleft()
        if not isinstance(item, bytes):
            return True
        parts.append(item)
        self.waiting_bytes -= len(item)
        return False

    def is_much(self, unsent_bytes: int) -> bool:
        """Return whether the unsent bytes exceed a quarter of the limit."""
        if unsent_bytes > self._bytes_max // SLOW_PART:
            return True
        self._slow_seconds = 0.0
        return False

    def is_too_slow(self, unsent_bytes: int) -> bool:
        """Return whether to disconnect a client for which `is_much` is true.

        That happens above the limit, or after `SLOW_SECONDS_MAX` in that state.
        """
        now_seconds = monotonic()
        if not self._slow_seconds:
            self._slow_seconds = now_seconds
        is_slow = now_seconds - self._slow_seconds >= SLOW_SECONDS_MAX
        return is_slow or unsent_bytes > self._bytes_max

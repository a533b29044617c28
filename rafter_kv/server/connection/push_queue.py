"""The messages and invalidations that wait to be sent to one connection."""

from __future__ import annotations

from collections import deque
from itertools import islice
from time import monotonic
from typing import Final

from rafter_core.slices import STEPS_PER_SLICE, Work
from rafter_kv.resp.reply_encoding import CHUNK_BYTES
from rafter_kv.server.front_end.client_memory import ClientMemory
from rafter_kv.server.front_end.front_end import SLOW_PART, SLOW_SECONDS_MAX
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot

_BYTES_PER_WRITE: Final = 1024 * 1024


class PushQueue:
    """Encoded pushes of a connection that has subscribed, and the slots that they must not pass.

    The confirmation of a subscription is a reply, and waits for the replies before it. So a push
    that comes after such a command waits until the slot of the command has been sent.
    """

    __slots__ = (
        "_barriers",
        "_bytes_max",
        "_counted",
        "_items",
        "_memory",
        "_offset",
        "_slow_seconds",
        "added_bytes",
        "is_watched",
        "waiting_bytes",
    )

    def __init__(self, bytes_max: int, memory: ClientMemory) -> None:
        self._bytes_max = bytes_max
        self._memory = memory
        self._counted = 0  # the first items, which `memory` knows
        self._items: deque[bytes | ReplySlot] = deque()
        self._barriers: deque[ReplySlot] = deque()  # the slots among the items
        self._slow_seconds = 0.0  # when the queue exceeded the soft limit, or 0
        self._offset = 0  # how much of the first push is sent
        self.added_bytes = self.waiting_bytes = 0
        self.is_watched = False
        """Whether `is_too_slow` will be asked when `SLOW_SECONDS_MAX` have passed."""

    @property
    def is_ready(self) -> bool:
        """Whether a push can be sent."""
        return bool(self._items) and isinstance(self._items[0], bytes)

    def add(self, push: bytes) -> None:
        self._items.append(push)
        self.added_bytes += len(push)
        self.waiting_bytes += len(push)

    def precede(self, slot: ReplySlot) -> bool:
        """Return whether a push is half sent, or is ready and came before a slot's replies."""
        is_older = self.added_bytes - self.waiting_bytes < slot.pushed_bytes
        return self._offset > 0 or (is_older and self.is_ready)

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
            item, offset = self._items[0], self._offset
            if isinstance(item, bytes) and len(item) - offset > CHUNK_BYTES:
                parts.append(item[offset : offset + CHUNK_BYTES])  # the rest stays shared
                self._offset += CHUNK_BYTES
                self.waiting_bytes -= CHUNK_BYTES
                return
            self._take_next(parts)

    def _take_next(self, parts: list[bytes]) -> bool:
        """Append the next push; return True if it is a slot instead, which is dropped."""
        item = self._items.popleft()
        if self._counted:
            self._counted -= 1
            if isinstance(item, bytes):
                self._memory.count_message(item, -1)
        if not isinstance(item, bytes):
            return True
        parts.append(item[self._offset :] if self._offset else item)
        self.waiting_bytes -= len(item) - self._offset
        self._offset = 0
        return False

    def count(self) -> int:
        """Have the waiting pushes counted, once for all who share them; return their size."""
        for item in islice(reversed(self._items), len(self._items) - self._counted):
            if isinstance(item, bytes):
                self._memory.count_message(item, 1)
        self._counted = len(self._items)
        return self.waiting_bytes

    def dropping(self) -> Work:
        """Discard all items incrementally."""
        while self._items:
            for _ in range(min(len(self._items), 8 * STEPS_PER_SLICE)):
                self._take_next([])
            yield STEPS_PER_SLICE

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

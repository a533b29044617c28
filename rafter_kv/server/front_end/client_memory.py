"""The memory that the clients of a node hold, and who waits or is closed when it is short.

A connection's *buffers* hold its input, its queued transaction, and the replies and messages that
it has not read. The manual and the metrics call them its backlog. All buffers share a budget, which
is enforced before work is done, never by an error:

- A connection may always grow to `WINDOW_BYTES`. Beyond that it waits until the budget has room.
- A few connections at a time get an *overdraft*, so that a request or reply of any size gets
  through. Each class of sizes has its own, so nobody waits behind much larger buffers.
- Of the clients that keep buffers without emptying them, the largest are closed.

Subscriptions, watched keys and prefixes are *standing state*, which is checked when it is created.

A connection is measured after some traffic, and on each poll while it changes or has buffers.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeAlias

from mypy_extensions import mypyc_attr

from rafter_kv.server.front_end.connection_state import ConnectionState, Stage
from rafter_kv.server.front_end.message_hub import Subscriber

OVER_QUOTA: Final = (
    "-OOM the clients of this node have too many subscriptions, watched keys and tracking "
    "prefixes; end some, or raise maxmemory or maxmemory-clients"
)
UNLIMITED: Final = 1 << 62
WINDOW_BYTES: Final = 1 << 20
"""What a connection may buffer whatever others do."""
SMALL_BYTES: Final = 64 << 10
"""A connection that buffers less is never closed."""
STANDING_BYTES_MIN: Final = 256 << 10
"""The standing state that a connection may have whatever others do."""
STALL_SECONDS: Final = 2.0
"""A client is stalled if it neither sends nor reads `SMALL_BYTES` in this time. Time that it waits
for the server does not count."""
PATIENCE_SECONDS: Final = 5.0
"""Once a client has waited so long, the others must move a quarter of their buffers instead."""
_FAST_BYTES: Final = 8 << 20
"""To move this much is enough for buffers of any size."""
_FLOOD_SECONDS: Final = 0.2
"""The time for a subscriber, which cannot be paused, when the node holds twice its budget."""
_MESSAGE_BYTES: Final = 128

SizeClass: TypeAlias = tuple[int, bool]
"""The most that a class buffers, and whether its overdrafts begin with input."""


@mypyc_attr(allow_interpreted_subclasses=True)
class MemoryHolder(Subscriber):
    """A connection, as seen by the budget. `ClientMemory` owns the figures."""

    __slots__ = (
        "counted_bytes", "expected_bytes", "is_protected", "message_bytes", "progress_bytes",
        "stalled_seconds", "standing_bytes", "state",
    )  # fmt: skip

    def __init__(self, answers_for_shard: bool) -> None:
        super().__init__(answers_for_shard)
        self.state = ConnectionState()
        self.counted_bytes = 0
        """Its buffers without `message_bytes`, which it may share with others."""
        self.message_bytes = self.standing_bytes = 0
        self.expected_bytes = 0
        """The replies to deferred reads that were sent again, until they are in a slot."""
        self.progress_bytes = 0
        """`moved_bytes` when `stalled_seconds` was last 0."""
        self.stalled_seconds = 0.0
        self.is_protected = False
        """CLIENT NO-EVICT."""

    @property
    def moved_bytes(self) -> int:
        """The bytes that the client has sent or taken so far."""
        raise NotImplementedError

    @property
    def waits_for_server(self) -> bool:
        """Whether the client could not shrink its buffers, even if it wanted to."""
        raise NotImplementedError

    @property
    def is_behind(self) -> bool:
        """Whether the client has to read before it gets more replies."""
        raise NotImplementedError

    def measure_memory(self) -> tuple[int, int, int]:
        """Estimate `counted_bytes`, `message_bytes` and `standing_bytes`."""
        raise NotImplementedError

    def regulate(self) -> None:
        """Pause or resume, since its buffers or the room for them may have changed."""
        raise NotImplementedError

    def cut_off(self, reason: str) -> None:
        """Close at once, without sending what is buffered, and log why."""
        raise NotImplementedError


class ClientMemory:
    """One shard's part of the budget. Without an owner that sets limits, it only counts."""

    def __init__(self) -> None:
        self.limit_bytes = self.standing_bytes_max = UNLIMITED
        """For the buffers and the standing state of the whole node."""
        self.is_configured = False
        """Whether `maxmemory-clients` sets the limit. Otherwise one client alone may exceed it."""
        self.buffered_bytes = self.standing_bytes = 0
        self.other_buffered_bytes = self.other_standing_bytes = 0
        self.exchange: Callable[[], None] = lambda: None
        """Publishes the figures of this shard, and updates those of the others."""
        self.spare_bytes: Callable[[], int] = lambda: UNLIMITED
        """Returns the memory that the machine has for a short time, even beyond `maxmemory`."""
        self.evicted_total = 0
        self._polled: dict[MemoryHolder, None] = {}
        self._overdrawn: dict[MemoryHolder, SizeClass] = {}
        # For what each waits, and when it has first and last asked.
        self._waiting: dict[MemoryHolder, tuple[SizeClass, float, float]] = {}
        self._readers: dict[int, int] = {}  # by the identity of a message
        self._now_seconds = 0.0

    @property
    def free_bytes(self) -> int:
        """What the buffers of the node leave of the budget; negative if they exceed it."""
        return self.limit_bytes - self.buffered_bytes - self.other_buffered_bytes

    @property
    def free_share_bytes(self) -> int:
        """An equal part of `free_bytes` for each connection whose buffers are large or changing."""
        return self.free_bytes // max(1, len(self._polled))

    # Measuring --------------------------------------------------------------------------------

    def watch(self, connection: MemoryHolder) -> None:
        """Measure a connection on the next poll."""
        if connection.state.stage is not Stage.CLOSED:
            self._polled[connection] = None

    def measure(self, connection: MemoryHolder) -> None:
        """Count what a connection holds now, and have it `regulate` itself."""
        if connection.state.stage is Stage.CLOSED:
            return
        before = _buffered_bytes(connection)
        self._count(connection, connection.measure_memory())
        size_bytes = _buffered_bytes(connection)
        if size_bytes >= SMALL_BYTES or size_bytes != before:
            self._polled[connection] = None
        else:
            self._polled.pop(connection, None)
        if max(size_bytes, before) >= SMALL_BYTES:
            self.exchange()
        if size_bytes < SMALL_BYTES:
            connection.stalled_seconds = 0.0
        if size_bytes < before and connection.counted_bytes <= WINDOW_BYTES:
            self._end_overdraft(connection, is_repaid=True)
        connection.regulate()

    def measure_all(self) -> None:
        """Measure the connections that may have changed."""
        for connection in [*self._polled]:
            self.measure(connection)

    def forget(self, connection: MemoryHolder) -> None:
        """Stop counting a closed connection."""
        self._count(connection, (0, 0, 0))
        self._polled.pop(connection, None)
        self._waiting.pop(connection, None)
        self._end_overdraft(connection, is_repaid=False)

    def _count(self, connection: MemoryHolder, figures: tuple[int, int, int]) -> None:
        self.buffered_bytes += figures[0] - connection.counted_bytes
        self.standing_bytes += figures[2] - connection.standing_bytes
        connection.counted_bytes, connection.message_bytes, connection.standing_bytes = figures

    def count_message(self, message: bytes, readers: int) -> None:
        """Count that one more connection (1) or one less (-1) keeps an encoded message."""
        before = self._readers.pop(id(message), 0)
        if before + readers:
            self._readers[id(message)] = before + readers
        if not (before and before + readers):
            self.buffered_bytes += readers * (len(message) + _MESSAGE_BYTES)

    # Admitting --------------------------------------------------------------------------------

    def admits(self, connection: MemoryHolder, reply_bytes: int) -> bool:
        """Return whether buffers may grow by replies of this size, or with 0 by more input.

        If not, keep asking, at least when told to `regulate`.
        """
        wanted_bytes, own = connection.counted_bytes + reply_bytes, self._overdrawn.get(connection)
        top_bytes = WINDOW_BYTES if own is None else own[0]
        if wanted_bytes > top_bytes:
            self.exchange()
        if wanted_bytes <= top_bytes or reply_bytes < self.free_bytes:
            self._waiting.pop(connection, None)
            return True
        while top_bytes < wanted_bytes:
            top_bytes *= 4
        needed = top_bytes, not reply_bytes
        if [*self._overdrawn.values()].count(needed) < max(1, self.limit_bytes // (4 * top_bytes)):
            self._begin_overdraft(connection, needed)
            return True
        known, now_seconds = self._waiting.get(connection), self._now_seconds
        self._waiting[connection] = needed, now_seconds if known is None else known[1], now_seconds
        return False

    def _begin_overdraft(self, connection: MemoryHolder, size_class: SizeClass) -> None:
        self._waiting.pop(connection, None)
        self._end_overdraft(connection, is_repaid=False)
        self._overdrawn[connection] = size_class

    def _end_overdraft(self, connection: MemoryHolder, is_repaid: bool) -> None:
        """Pass an overdraft on, if there is one.

        Clients that fail to repay tend to come in crowds, so then the newest waiter is next.
        """
        size_class = self._overdrawn.pop(connection, None)
        if size_class is None:
            return
        for each in iter(self._waiting) if is_repaid else reversed(self._waiting):
            if self._waiting[each][0] == size_class:
                self._begin_overdraft(each, size_class)
                each.regulate()
                return

    def is_over_quota(self, connection: MemoryHolder, added_bytes: int) -> bool:
        """Return whether a connection must not add this much standing state."""
        is_large = connection.standing_bytes + added_bytes > STANDING_BYTES_MIN
        if is_large:
            self.measure(connection)
            self.exchange()
        self.watch(connection)
        used_bytes = self.standing_bytes + self.other_standing_bytes
        return is_large and used_bytes + added_bytes > self.standing_bytes_max

    # Closing ----------------------------------------------------------------------------------

    def poll(self, now_seconds: float) -> None:
        """Resume what has waited, and close stalled clients. Call it ten times a second."""
        seconds = min(now_seconds - self._now_seconds, _FLOOD_SECONDS)  # unless this shard paused
        self._now_seconds, overdrawn = now_seconds, [*self._overdrawn]
        self.measure_all()
        asked_seconds = now_seconds - STALL_SECONDS
        self._waiting = {x: wait for x, wait in self._waiting.items() if wait[2] >= asked_seconds}
        is_overdue = any(now_seconds - x[1] >= PATIENCE_SECONDS for x in self._waiting.values())
        is_flooded = self.free_bytes < -self.limit_bytes
        large = [each for each in self._polled if _buffered_bytes(each) >= SMALL_BYTES]
        stalled: list[MemoryHolder] = []
        for each in large:
            is_flooder = is_flooded and each.message_bytes > 0
            _note_progress(each, seconds, _FAST_BYTES if is_overdue or is_flooder else SMALL_BYTES)
            is_stalled = each.stalled_seconds >= (_FLOOD_SECONDS if is_flooder else STALL_SECONDS)
            if is_stalled and not each.is_protected:
                stalled.append(each)
        if stalled:
            self._evict(stalled, max(map(_buffered_bytes, large)))
        for each in overdrawn:
            is_stalled = each.stalled_seconds >= STALL_SECONDS
            if is_stalled or each.counted_bytes <= WINDOW_BYTES or self.free_bytes > 0:
                self._end_overdraft(each, is_repaid=not is_stalled)

    def _evict(self, stalled: list[MemoryHolder], largest_bytes: int) -> None:
        """Close the largest until there is room, or the rest are small beside `largest_bytes`."""
        left_bytes = sum(map(_buffered_bytes, stalled))
        for each in sorted(stalled, key=_buffered_bytes, reverse=True):
            size_bytes, room_bytes = _buffered_bytes(each), self.limit_bytes // 2
            if not self._waiting:
                room_bytes = 0 if self.is_configured else -size_bytes
            if self.free_bytes > room_bytes or 2 * left_bytes < largest_bytes:
                return
            left_bytes -= size_bytes
            self.evicted_total += 1
            each.cut_off("it has the largest backlog of the clients; see maxmemory-clients")
            self.forget(each)


def _buffered_bytes(connection: MemoryHolder) -> int:
    return connection.counted_bytes + connection.message_bytes


def _note_progress(connection: MemoryHolder, seconds: float, enough_bytes: int) -> None:
    moved_bytes = connection.moved_bytes
    if moved_bytes - connection.progress_bytes >= min(
        _buffered_bytes(connection) // 4, enough_bytes
    ):
        connection.progress_bytes, connection.stalled_seconds = moved_bytes, 0.0
    elif not connection.waits_for_server:
        connection.stalled_seconds += seconds

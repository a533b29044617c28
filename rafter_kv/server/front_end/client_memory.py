"""The memory that the clients of a node hold, and who waits or is closed when it is short.

A connection's *backlog* is its input, its queued transaction, and the replies and messages that it
has not read. Backlogs share a budget, which is enforced before work is done, never by an error:

- A connection may always grow to `WINDOW_BYTES`, or to an equal share of half the budget.
- Beyond that it waits until the budget has room. One connection at a time may overdraw the budget,
  so that a request or reply of any size gets through.
- Of the clients that keep a backlog without working it off, the largest are closed.

Subscriptions, watched keys and prefixes are *standing state*, which is checked when it is created.

A connection is measured after some traffic, and on each poll while it changes or has a backlog.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from mypy_extensions import mypyc_attr

from rafter_kv.server.front_end.connection_state import Client, ConnectionState, Stage
from rafter_kv.server.front_end.message_hub import Subscriber

OVER_QUOTA: Final = (
    "-OOM the clients of this node have too many subscriptions, watched keys and tracking "
    "prefixes; end some, or raise maxmemory or maxmemory-clients"
)
UNLIMITED: Final = 1 << 62
WINDOW_BYTES: Final = 1 << 20
"""The backlog that a connection may have whatever others do."""
SMALL_BYTES: Final = 64 << 10
"""A connection with a smaller backlog is never closed."""
STANDING_BYTES_MIN: Final = 256 << 10
"""The standing state that a connection may have whatever others do."""
BYTES_PER_SECOND: Final = 4 << 20
"""Orders those who wait: each is due when its bytes would have passed at this rate."""
STALL_SECONDS: Final = 2.0
"""A client is stalled if it moves less than a quarter of its backlog in this time, and less than
`BYTES_PER_SECOND`. Time that it waits for the server does not count."""
_FLOOD_SECONDS: Final = 0.2
"""The same for a subscriber, which cannot be paused, when the node holds twice its budget."""
_MESSAGE_BYTES: Final = 128


@mypyc_attr(allow_interpreted_subclasses=True)
class MemoryHolder(Subscriber):
    """A connection, as seen by the budget. `ClientMemory` owns the figures."""

    __slots__ = (
        "counted_bytes", "is_protected", "message_bytes", "progress_bytes", "stalled_seconds",
        "standing_bytes", "state",
    )  # fmt: skip

    def __init__(self, answers_for_shard: bool) -> None:
        super().__init__(answers_for_shard)
        self.state = ConnectionState()
        self.counted_bytes = 0
        """Its backlog without `message_bytes`, which it may share with others."""
        self.message_bytes = self.standing_bytes = 0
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
        """Whether the client could not shrink its backlog, even if it wanted to."""
        raise NotImplementedError

    @property
    def is_gone(self) -> bool:
        """Whether nobody will read its replies."""
        return self.state.stage is Stage.CLOSED or self.state.client is Client.GONE

    def may_receive(self, size_bytes: int) -> bool:
        """Return whether it has room for the replies to deferred reads now."""
        raise NotImplementedError

    def expect(self, size_bytes: int) -> None:
        """Reserve memory for the reply to a deferred read that is being sent."""
        raise NotImplementedError

    def measure_memory(self) -> tuple[int, int, int]:
        """Estimate `counted_bytes`, `message_bytes` and `standing_bytes`."""
        raise NotImplementedError

    def regulate(self) -> None:
        """Pause or resume, since its backlog or the room for it may have changed."""
        raise NotImplementedError

    def cut_off(self, reason: str) -> None:
        """Close at once, without sending what is buffered, and log why."""
        raise NotImplementedError


def _alone() -> None:
    """Do nothing: there are no other shards."""


def _unlimited() -> int:
    return UNLIMITED


class ClientMemory:
    """One shard's part of the budget. Without an owner that sets limits, it only counts."""

    def __init__(self) -> None:
        self.limit_bytes = self.standing_bytes_max = UNLIMITED
        """For the backlogs and the standing state of the whole node."""
        self.is_configured = False
        """Whether `maxmemory-clients` sets the limit. Otherwise one client alone may exceed it."""
        self.backlog_bytes = self.standing_bytes = 0
        self.other_backlog_bytes = self.other_standing_bytes = 0
        self.exchange: Callable[[], None] = _alone
        """Publishes the figures of this shard, and updates those of the others."""
        self.spare_bytes: Callable[[], int] = _unlimited
        """Returns the memory that the machine has for a short time, even beyond `maxmemory`."""
        self.evicted_total = 0
        self._polled: dict[MemoryHolder, None] = {}
        self._overdrawn: MemoryHolder | None = None
        self._waiting: dict[MemoryHolder, float] = {}  # to overdraw, and when each is due
        self._readers: dict[int, int] = {}  # by the identity of a message
        self._large_count = 0  # the connections that hold more than a window
        self._now_seconds = 0.0

    @property
    def free_bytes(self) -> int:
        """What the backlogs of the node leave of the budget; negative if they exceed it."""
        return self.limit_bytes - self.backlog_bytes - self.other_backlog_bytes

    # Measuring --------------------------------------------------------------------------------

    def watch(self, connection: MemoryHolder) -> None:
        """Measure a connection on the next poll."""
        if connection.state.stage is not Stage.CLOSED:
            self._polled[connection] = None

    def measure(self, connection: MemoryHolder) -> None:
        """Count what a connection holds now, and have it `regulate` itself."""
        before = _backlog_bytes(connection)
        self._count(connection, connection.measure_memory())
        size_bytes = _backlog_bytes(connection)
        if size_bytes >= SMALL_BYTES or size_bytes != before or connection in self._waiting:
            self._polled[connection] = None
        else:
            self._polled.pop(connection, None)
        if max(size_bytes, before) >= SMALL_BYTES:
            self.exchange()
        if self._overdrawn is connection and size_bytes <= WINDOW_BYTES < before:
            self._end_overdraft()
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
        if self._overdrawn is connection:
            self._end_overdraft()

    def _count(self, connection: MemoryHolder, figures: tuple[int, int, int]) -> None:
        self._large_count += (figures[0] > WINDOW_BYTES) - (connection.counted_bytes > WINDOW_BYTES)
        self.backlog_bytes += figures[0] - connection.counted_bytes
        self.standing_bytes += figures[2] - connection.standing_bytes
        connection.counted_bytes, connection.message_bytes, connection.standing_bytes = figures

    def count_message(self, message: bytes, readers: int) -> None:
        """Count that one more connection (1) or one less (-1) keeps an encoded message."""
        before = self._readers.pop(id(message), 0)
        if before + readers:
            self._readers[id(message)] = before + readers
        if not (before and before + readers):
            self.backlog_bytes += readers * (len(message) + _MESSAGE_BYTES)

    # Admitting --------------------------------------------------------------------------------

    def admits(self, connection: MemoryHolder, added_bytes: int) -> bool:
        """Return whether a backlog may grow now. If not, ask again when told to `regulate`."""
        wanted_bytes, waiting = connection.counted_bytes + added_bytes, self._waiting
        if wanted_bytes > WINDOW_BYTES and self._overdrawn is not connection:
            self.exchange()
            share_bytes = self.limit_bytes // (2 * (self._large_count + len(waiting) + 1))
            if added_bytes >= self.free_bytes and wanted_bytes > share_bytes:
                self.watch(connection)
                if self._overdrawn is not None:
                    due_seconds = self._now_seconds + wanted_bytes / BYTES_PER_SECOND
                    waiting.setdefault(connection, due_seconds)
                    return False
                self._overdrawn = connection
        waiting.pop(connection, None)
        return True

    def _end_overdraft(self) -> None:
        waiting, self._overdrawn = self._waiting, None
        if waiting:
            first = self._overdrawn = min(waiting, key=waiting.__getitem__)
            del waiting[first]
            first.regulate()

    def is_over_quota(self, connection: MemoryHolder, added_bytes: int) -> bool:
        """Return whether a connection must not add this much standing state."""
        self.watch(connection)
        if connection.standing_bytes + added_bytes <= STANDING_BYTES_MIN:
            return False
        self._count(connection, connection.measure_memory())
        self.exchange()
        used_bytes = self.standing_bytes + self.other_standing_bytes
        return used_bytes + added_bytes > self.standing_bytes_max

    # Closing ----------------------------------------------------------------------------------

    def poll(self, now_seconds: float, shards: int = 1) -> None:
        """Resume what has waited, and close stalled clients. Call it ten times a second."""
        seconds = min(now_seconds - self._now_seconds, _FLOOD_SECONDS)  # unless this shard paused
        self._now_seconds = now_seconds
        overdrawn = self._overdrawn
        self.measure_all()
        for connection in self._polled:
            _note_progress(connection, seconds)
        if self.free_bytes <= 0:
            self._evict(self.limit_bytes // (2 * shards))
        if overdrawn is not None and overdrawn is self._overdrawn:
            is_unused = _backlog_bytes(overdrawn) <= WINDOW_BYTES or self.free_bytes > 0
            if is_unused or overdrawn.stalled_seconds >= STALL_SECONDS:
                self._end_overdraft()

    def _evict(self, kept_bytes: int) -> None:
        """Close the largest stalled clients until there is room, or they hold only so much."""
        stalled: list[MemoryHolder] = []
        is_flooded = self.free_bytes < -self.limit_bytes
        for connection in self._polled:
            seconds = _FLOOD_SECONDS if is_flooded and connection.message_bytes else STALL_SECONDS
            if connection.stalled_seconds >= seconds and not connection.is_protected:
                stalled.append(connection)
            else:
                kept_bytes += connection.counted_bytes
        for connection in sorted(stalled, key=_backlog_bytes, reverse=True):
            is_alone = self.free_bytes + _backlog_bytes(connection) > 0
            is_spared = is_alone and not (self.is_configured or self._waiting)
            if is_spared or self.free_bytes > 0 or self.backlog_bytes <= kept_bytes:
                return
            self.evicted_total += 1
            connection.cut_off("it has the largest backlog of the clients; see maxmemory-clients")
            self.forget(connection)


def _backlog_bytes(connection: MemoryHolder) -> int:
    return connection.counted_bytes + connection.message_bytes


def _note_progress(connection: MemoryHolder, seconds: float) -> None:
    size_bytes, moved_bytes = _backlog_bytes(connection), connection.moved_bytes
    needed_bytes = min(size_bytes // 4, int(STALL_SECONDS * BYTES_PER_SECOND))
    if size_bytes < SMALL_BYTES or moved_bytes - connection.progress_bytes >= needed_bytes:
        connection.progress_bytes, connection.stalled_seconds = moved_bytes, 0.0
    elif not connection.waits_for_server:
        connection.stalled_seconds += seconds

"""The memory that the clients of a node hold, and what happens when it exceeds their budget.

Over the budget, a shard does the following, from the mildest to the last resort:

- It drops large replies to plain reads. Their connections repeat the reads when there is room.
- It encodes replies only as fast as their clients read, and reads one large request at a time.
- It refuses what would stay: queued commands, subscriptions, watched keys and prefixes.
- It disconnects large clients that make no progress, or that grow although nothing can be delayed.

A connection is measured after some traffic, not for each command. Only the large and the changing
ones are measured on each poll, so idle connections cost nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from mypy_extensions import mypyc_attr

from rafter_kv.server.front_end.connection_state import ConnectionState, Stage
from rafter_kv.server.front_end.message_hub import Subscriber

NO_ROOM: Final = (
    "-OOM the clients of this node hold too much memory; try again, or raise maxmemory or "
    "maxmemory-clients"
)
UNLIMITED: Final = 1 << 62
LARGE_BYTES: Final = 64 << 10
"""A connection that holds less is neither slowed down nor disconnected."""
WAIT_SECONDS: Final = 3.0
"""Postponed reads get their last attempt when no memory has been freed for this long."""
STALL_SECONDS: Final = 10.0
"""How long a client may hold memory that others need, without any progress."""
_CONFIGURED_STALL_SECONDS: Final = 2.0
_URGENT_SECONDS: Final = 1.0
_READER_SECONDS: Final = 0.3
"""A client that stops within a large request for this long gives way to the next."""


@mypyc_attr(allow_interpreted_subclasses=True)
class MemoryHolder(Subscriber):
    """A connection, as seen by the budget."""

    __slots__ = ("counted_bytes", "is_protected", "progress_seconds", "state")

    def __init__(self, answers_for_shard: bool) -> None:
        super().__init__(answers_for_shard)
        self.state = ConnectionState()
        self.counted_bytes = 0
        """What `ClientMemory` has last measured."""
        self.progress_seconds = 0.0
        self.is_protected = False
        """CLIENT NO-EVICT."""

    @property
    def retained_bytes(self) -> int:
        """Bytes of a request that has not arrived completely."""
        raise NotImplementedError

    @property
    def write_buffer_bytes(self) -> int:
        """Reply bytes that the client has not read yet."""
        raise NotImplementedError

    @property
    def waits_for_server(self) -> bool:
        """Whether the client could not free its memory, even if it wanted to."""
        raise NotImplementedError

    def memory_bytes(self) -> int:
        """Estimate the memory of its input, replies, transaction and subscriptions."""
        raise NotImplementedError

    def restrain(self, is_on: bool) -> None:
        """Buffer as little as possible, or return to the normal limits."""
        raise NotImplementedError

    def cut_off(self, reason: str) -> None:
        """Close at once, without sending what is buffered, and log why."""
        raise NotImplementedError


def _alone(_own_bytes: int) -> int:
    return 0


def _unlimited() -> int:
    return UNLIMITED


class ClientMemory:
    """One shard's part of the budget. Without an owner that sets a limit, it only counts."""

    def __init__(self) -> None:
        self.limit_bytes = UNLIMITED
        """For the whole node."""
        self.is_configured = False
        """Whether `maxmemory-clients` sets the limit. Otherwise one client alone may exceed it."""
        self.exchange: Callable[[int], int] = _alone
        """Publishes the usage of this shard, and returns that of the others."""
        self.spare_bytes: Callable[[], int] = _unlimited
        """Returns the memory that the machine has for a short time, even beyond `maxmemory`."""
        self.is_full = False
        """The opposite of the last result of `has_room`."""
        self.connection_bytes = 0
        self.arriving_bytes = 0
        """Replies that have not reached their connections yet."""
        self.leaving_bytes = 0
        """Replies of this shard's groups that wait for a link."""
        self.table_bytes = 0
        """Tracked keys and queued messages."""
        self.evicted_total = 0
        self.dropped_total = 0
        self._polled: dict[MemoryHolder, None] = {}
        self._reader: MemoryHolder | None = None
        self._waiting: dict[Callable[[bool], None], float] = {}
        self._wake_count = 1
        self._polled_bytes = 0
        self._now_seconds = self._room_seconds = self._freed_seconds = 0.0
        self._denied_seconds = -_URGENT_SECONDS

    @property
    def own_bytes(self) -> int:
        """The usage of this shard."""
        return self.connection_bytes + self.arriving_bytes + self.leaving_bytes + self.table_bytes

    @property
    def now_seconds(self) -> float:
        """The time of the last poll."""
        return self._now_seconds

    def used_bytes(self) -> int:
        """Return the usage of the node."""
        own_bytes = self.own_bytes
        return own_bytes + self.exchange(own_bytes)

    def has_room(self) -> bool:
        """Return whether the node is below the limit."""
        self.is_full = self.used_bytes() >= self.limit_bytes
        return not self.is_full

    # Measuring --------------------------------------------------------------------------------

    def watch(self, connection: MemoryHolder) -> None:
        """Measure a connection on the next poll."""
        if connection.state.stage is not Stage.CLOSED:
            self._polled[connection] = None

    def measure(self, connection: MemoryHolder) -> None:
        """Count what a connection holds now, and slow it down if necessary."""
        before, size_bytes = connection.counted_bytes, connection.memory_bytes()
        connection.counted_bytes = size_bytes
        self.connection_bytes += size_bytes - before
        is_large = size_bytes >= LARGE_BYTES
        if size_bytes < before or before < LARGE_BYTES or connection.waits_for_server:
            connection.progress_seconds = self._now_seconds
        if is_large or size_bytes != before or connection.write_buffer_bytes:
            self._polled[connection] = None
        else:
            self._polled.pop(connection, None)
        if is_large or before >= LARGE_BYTES:
            if self._reader is connection and connection.retained_bytes < LARGE_BYTES:
                self._reader = None
            connection.restrain(not self.has_room() and is_large)

    def measure_all(self) -> None:
        """Measure the connections that may have changed."""
        if self._polled:
            for connection in [*self._polled]:
                self.measure(connection)

    def forget(self, connection: MemoryHolder) -> None:
        """Stop counting a closed connection."""
        self.connection_bytes -= connection.counted_bytes
        connection.counted_bytes = 0
        self._polled.pop(connection, None)
        if self._reader is connection:
            self._reader = None

    # Delaying and refusing --------------------------------------------------------------------

    def may_read_on(self, connection: MemoryHolder) -> bool:
        """Return whether a large request may be completed over the limit. One at a time may."""
        if self._reader is None:
            self._reader = connection
            connection.progress_seconds = self._now_seconds
        return self._reader is connection

    def refuses(self, connection: MemoryHolder, added_bytes: int = 0) -> bool:
        """Return whether a connection must not keep any more. Otherwise it is measured soon."""
        self.watch(connection)
        own_bytes = connection.counted_bytes + added_bytes
        if own_bytes < LARGE_BYTES:
            return False
        used_bytes = self.used_bytes() + added_bytes
        is_alone = not self.is_configured and used_bytes - own_bytes <= self.limit_bytes // 2
        if used_bytes < self.limit_bytes or is_alone:
            return False
        self._denied_seconds = self._now_seconds
        return True

    def note_dropped_reply(self) -> None:
        """Count a reply that found no room."""
        self.dropped_total += 1
        self._denied_seconds = self._now_seconds
        self._wake_count = 1

    def may_pass(self) -> bool:
        """Return whether postponed reads need not `wait`."""
        return not self._waiting and self.has_room()

    def wait(self, retry: Callable[[bool], None], since_seconds: float) -> None:
        """Call `retry` on a poll, the oldest first. Its argument says that waiting is futile."""
        self._waiting[retry] = since_seconds

    def poll(self, now_seconds: float, shards: int = 1, is_node_short: bool = False) -> None:
        """Resume what has waited, or disconnect clients. Call it ten times a second.

        `is_node_short` says that the processes have really grown beyond the node's limit. Clients
        may share memory that is counted for each, such as a message.
        """
        self._now_seconds = now_seconds
        reader = self._reader
        if reader is not None and now_seconds - reader.progress_seconds > _READER_SECONDS:
            self._reader = None
        self.measure_all()
        used_bytes = self.used_bytes()
        self.is_full = used_bytes >= self.limit_bytes
        if used_bytes <= self._polled_bytes - LARGE_BYTES:
            self._freed_seconds = now_seconds
        if used_bytes > self._polled_bytes or self._freed_seconds == now_seconds:
            self._polled_bytes = used_bytes
        if self._waiting:
            self._wake()
        if not self.is_full:
            self._room_seconds = now_seconds
        elif self.own_bytes >= self.limit_bytes // shards:
            self._evict(used_bytes - self.limit_bytes, is_node_short)

    def _wake(self) -> None:
        """Wake twice as many each time, until a reply is dropped: their sizes are not known."""
        waiting, count = self._waiting, 0 if self.is_full else self._wake_count
        self._wake_count = min(self._wake_count + count, len(waiting))
        for at, retry in enumerate(sorted(waiting, key=waiting.__getitem__)):
            waited_seconds = self._now_seconds - max(waiting[retry], self._freed_seconds)
            if at < count or (self.is_full and waited_seconds >= WAIT_SECONDS):
                del waiting[retry]
                retry(at >= count)

    # Disconnecting ----------------------------------------------------------------------------

    def _evict(self, excess_bytes: int, is_node_short: bool) -> None:
        now_seconds, is_configured = self._now_seconds, self.is_configured
        large = [each for each in self._polled if each.counted_bytes >= LARGE_BYTES]
        large.sort(key=_counted_bytes, reverse=True)
        if not large:
            return
        beyond_bytes = excess_bytes - large[0].counted_bytes  # one request or reply must fit
        is_needed = now_seconds - self._denied_seconds <= _URGENT_SECONDS
        if beyond_bytes <= 0 and not (is_configured or is_needed):
            return
        is_urgent = (
            (is_configured or is_node_short)
            and beyond_bytes > self.limit_bytes // 4
            and now_seconds - self._room_seconds >= _URGENT_SECONDS
        )
        stall_seconds = _CONFIGURED_STALL_SECONDS if is_configured else STALL_SECONDS
        for connection in large:
            is_stalled = now_seconds - connection.progress_seconds >= stall_seconds
            if excess_bytes >= 0 and (is_urgent or is_stalled) and not connection.is_protected:
                excess_bytes -= connection.counted_bytes
                self.evicted_total += 1
                connection.cut_off("the clients hold too much memory; see maxmemory-clients")
                self.forget(connection)


def _counted_bytes(connection: MemoryHolder) -> int:
    return connection.counted_bytes

"""Measures the memory of one connection, and applies the client budget to it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.resp.request_parser import RequestParser
from rafter_kv.server.connection.dispatcher import CommandDispatcher
from rafter_kv.server.connection.flow_control import FlowControl
from rafter_kv.server.connection.reply_queue import COMMAND_BYTES, ReplyQueue
from rafter_kv.server.front_end.client_memory import OVER_QUOTA, WINDOW_BYTES, ClientMemory
from rafter_kv.server.front_end.front_end import ClientConnection
from rafter_kv.server.front_end.wait_reasons import WaitReason
from rafter_kv.server.transactions.watching import watch_keys

if TYPE_CHECKING:
    from rafter_kv.results import Result

_UNMEASURED_BYTES_MAX: Final = 32 * 1024
"""The memory of a connection is measured after this much traffic, and an eighth of its size."""
_WATCHED_KEY_BYTES: Final = 256


class MemoryMeter:
    """Owns the traffic since the last measurement, and the size of the watched keys."""

    __slots__ = (
        "_dispatcher",
        "_flow",
        "_memory",
        "_parser",
        "_replies",
        "_unmeasured_bytes",
        "_watched_bytes",
    )

    def __init__(
        self,
        memory: ClientMemory,
        parser: RequestParser,
        dispatcher: CommandDispatcher,
        replies: ReplyQueue,
        flow: FlowControl,
    ) -> None:
        self._memory = memory
        self._parser = parser
        self._dispatcher = dispatcher
        self._replies = replies
        self._flow = flow
        self._unmeasured_bytes = self._watched_bytes = 0

    def note_change(self, connection: ClientConnection, size_bytes: int) -> None:
        """Measure the memory now, or on the next poll if it has changed only a little."""
        self._unmeasured_bytes += size_bytes
        is_due = self._unmeasured_bytes > _UNMEASURED_BYTES_MAX + (connection.counted_bytes >> 3)
        if is_due and not self._flow.is_resuming and self._flow.transport is not None:
            self._unmeasured_bytes = 0
            self._memory.measure(connection)
        elif is_due or connection.counted_bytes or connection.standing_bytes:
            self._memory.watch(connection)

    def measure(self, connection: ClientConnection) -> tuple[int, int, int]:
        """See `MemoryHolder.measure_memory`."""
        flow, replies, dispatcher = self._flow, self._replies, self._dispatcher
        if not connection.watched:
            self._watched_bytes = 0
        return (
            self._parser.retained_bytes
            + len(flow.unparsed)
            + dispatcher.held_bytes
            + COMMAND_BYTES * (len(dispatcher.held) + replies.commands)
            + (0 if connection.queued is None else connection.queued.size_bytes)
            + replies.request_bytes
            + connection.expected_bytes
            + replies.reply_bytes
            + flow.buffered_bytes,
            0 if replies.pushes is None else replies.pushes.count(),
            self._watched_bytes
            + (0 if connection.subscriptions is None else connection.subscriptions.size_bytes)
            + (0 if connection.tracking is None else connection.tracking.prefix_bytes),
        )

    def regulate(self, connection: ClientConnection) -> None:
        """See `MemoryHolder`. Only a client that must send more to shrink may overdraw."""
        flow, memory, lacked = self._flow, self._memory, self._flow.lacks_memory
        is_large = connection.counted_bytes > WINDOW_BYTES
        is_short = is_large and memory.free_bytes <= 0
        flow.restrain(is_short, connection.subscriptions is not None)
        must_send = is_large and self._must_send()
        flow.lacks_memory = not memory.admits(connection, 0) if must_send else is_short
        if flow.lacks_memory:
            flow.pause()
        elif lacked:
            flow.resume_if_free(part=1)
        if WaitReason.WINDOW in connection.state.holds and flow.may_dispatch:
            flow.event_loop().call_soon(self._dispatcher.use_window)

    def waits_for_server(self, connection: ClientConnection) -> bool:
        """See `MemoryHolder`."""
        flow, watch = self._flow, self._flow.open_watch
        if flow.lacks_memory and self._must_send():
            return watch is not None and watch.has_unread_input()
        return not flow.is_blocked and self._has_work() and connection.blocked is None

    def watch_keys(self, connection: ClientConnection, keys: list[bytes]) -> Result:
        """Answer WATCH, within the quota of the connection."""
        before = len(connection.watched)
        size_bytes = _WATCHED_KEY_BYTES * len(keys) + sum(map(len, keys))
        if self._memory.is_over_quota(connection, size_bytes):
            connection.watched[0, b""] = b"0"  # no leader gives this token, so EXEC fails
            return OVER_QUOTA
        result = watch_keys(connection, keys)
        added_bytes = size_bytes * (len(connection.watched) - before) // len(keys)
        self._watched_bytes = added_bytes + (self._watched_bytes if before else 0)
        return result

    def _must_send(self) -> bool:
        """Return whether its buffers cannot shrink unless the client sends more."""
        return self._flow.is_buffering or not (self._flow.is_blocked or self._has_work())

    def _has_work(self) -> bool:
        return len(self._replies.slots) > 0 or self._flow.has_pending_input

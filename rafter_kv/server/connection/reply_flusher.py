"""Writes the replies and pushes of one connection to its socket."""

from __future__ import annotations

from functools import partial
from typing import cast

from rafter_kv.server.connection.departure import Departure
from rafter_kv.server.connection.dispatcher import CommandDispatcher
from rafter_kv.server.connection.flow_control import FlowControl
from rafter_kv.server.connection.memory_meter import MemoryMeter
from rafter_kv.server.connection.reply_queue import ReplyQueue
from rafter_kv.server.front_end.connection_state import Stage
from rafter_kv.server.front_end.front_end import SLOW_SECONDS_MAX, ClientConnection, CommandSink


class ReplyFlusher:
    """Owns the scheduled writes: at most one for replies, and one for pushes."""

    __slots__ = (
        "_departure",
        "_dispatcher",
        "_flow",
        "_is_flush_scheduled",
        "_is_push_scheduled",
        "_meter",
        "_replies",
        "_written_bytes",
    )

    def __init__(
        self,
        dispatcher: CommandDispatcher,
        replies: ReplyQueue,
        flow: FlowControl,
        meter: MemoryMeter,
        departure: Departure,
    ) -> None:
        self._dispatcher = dispatcher
        self._replies = replies
        self._flow = flow
        self._meter = meter
        self._departure = departure
        self._is_flush_scheduled = self._is_push_scheduled = False
        self._written_bytes = 0

    @property
    def taken_bytes(self) -> int:
        """The bytes that the client has received so far."""
        watch = self._flow.open_watch
        return self._written_bytes if watch is None else watch.taken_bytes(self._written_bytes)

    def schedule(self, connection: ClientConnection) -> None:
        """Ask for a `flush` at the end of this iteration of the loop."""
        if not self._is_flush_scheduled and self._flow.transport is not None:
            self._is_flush_scheduled = True
            cast("CommandSink", connection.front_end).schedule_flush(connection)

    def flush(self, connection: ClientConnection) -> None:
        """Write what is ready. Then close, move or read on, if that has waited for the write."""
        self._is_flush_scheduled = False
        flow, slots, pushes = self._flow, self._replies.slots, self._replies.pushes
        transport = flow.transport
        if transport is None or flow.is_blocked or (pushes is None and len(slots) == 0):
            return
        data = self._replies.encode(connection)
        if data:
            transport.write(data)
            self._written_bytes += len(data)
        self._meter.note_change(connection, len(data))
        self._dispatcher.use_window()
        if connection.state.stage is Stage.DRAINING and not slots:
            flow.close()
            return
        if self._replies.is_ready or (pushes is not None and pushes.is_ready):
            # Before the next write, the transport may call `pause_writing`.
            flow.event_loop().call_soon(self.schedule, connection)
        if self._departure.send_away is not None:
            self._departure.prepare(connection)
        else:
            flow.resume_if_free()

    def write(self, connection: ClientConnection, data: bytes) -> None:
        """Write replies that have no slot. The queue must be empty."""
        transport, statistics = self._flow.transport, connection.front_end.clients.statistics
        if transport is not None:
            transport.write(data)
            self._written_bytes += len(data)
            statistics.writes += 1
            statistics.reply_bytes += len(data)
            self._meter.note_change(connection, len(data))

    def push(self, connection: ClientConnection, data: bytes) -> None:
        """Queue a push, and ask for a `flush_pushes`."""
        if connection.state.is_open:
            self._replies.push_queue().add(data)
            self._check_pushes(connection)
            if self._flow.is_blocked:
                connection.front_end.clients.memory.watch(connection)
            elif not self._is_push_scheduled:
                self._is_push_scheduled = True
                connection.front_end.schedule_push(connection)

    def flush_pushes(self, connection: ClientConnection) -> None:
        """Do the write that `push` has asked for."""
        self._is_push_scheduled = False
        self.flush(connection)

    def _check_pushes(self, connection: ClientConnection) -> None:
        """Cut the client off if it is too slow for its subscriptions."""
        pushes, unsent_bytes = self._replies.pushes, self._flow.unsent_bytes
        if pushes is None or not (connection.state.is_open and pushes.is_much(unsent_bytes)):
            return
        if pushes.is_too_slow(unsent_bytes):
            connection.front_end.clients.subscribers_cut_total += 1
            connection.cut_off("it is too slow for its subscriptions")
        elif not pushes.is_watched:
            pushes.is_watched = True
            connection.call_later(SLOW_SECONDS_MAX, partial(self._check_slow, connection))

    def _check_slow(self, connection: ClientConnection) -> None:
        if self._replies.pushes is not None:
            self._replies.pushes.is_watched = False
            self._check_pushes(connection)

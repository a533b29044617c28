"""Back pressure: when a connection reads and executes requests, and how its socket is closed."""

from __future__ import annotations

import asyncio
from typing import Final

from rafter_kv.server.connection.client_watch import ClientWatch
from rafter_kv.server.connection.reply_queue import ReplyQueue
from rafter_kv.server.front_end.client_memory import SMALL_BYTES, WINDOW_BYTES
from rafter_kv.server.front_end.connection_state import Client, ConnectionState, Event, Login, Stage
from rafter_kv.server.front_end.front_end import ClientLimits

_FACTOR: Final = 4
"""Waiting replies may hold this many times the bytes of the write buffer."""


class FlowControl:
    """Pauses, resumes and closes the transport of a connection.

    Commands are dispatched while the window of the `ReplyQueue` has room, and the client keeps up
    with its replies. Requests are read while they can be dispatched. But many clients read only
    after they have sent a whole pipeline: while both ends wait, input is buffered instead.
    """

    __slots__ = (
        "_is_restrained", "_limits", "_replies", "_state", "_write_buffer_bytes_max", "is_blocked",
        "is_buffering", "is_paused", "is_resuming", "lacks_memory", "loop", "resumed_seconds",
        "transport", "unparsed", "watch",
    )  # fmt: skip

    def __init__(self, state: ConnectionState, replies: ReplyQueue, limits: ClientLimits) -> None:
        self._state = state
        self._replies = replies
        self._limits = limits
        self._write_buffer_bytes_max = limits.write_buffer_bytes_max
        self._is_restrained = False
        self.loop: asyncio.AbstractEventLoop | None = None
        self.transport: asyncio.Transport | None = None
        self.watch: ClientWatch | None = None
        self.unparsed = bytearray()
        self.is_resuming = False
        """Whether input that has waited is being dispatched further up the stack."""
        self.is_paused = False
        """Whether the socket is not read."""
        self.resumed_seconds = float("-inf")
        """When it was last read again after a pause, by the loop's clock."""
        self.is_blocked = False
        """Whether the write buffer is full."""
        self.is_buffering = False
        """Whether the client waits to send more, although the write buffer is full."""
        self.lacks_memory = False
        """Whether further input has to wait for the client budget."""

    @property
    def has_pending_input(self) -> bool:
        """Whether new input must wait for earlier input."""
        return self._state.is_held or len(self.unparsed) > 0

    @property
    def open_watch(self) -> ClientWatch | None:
        """`watch`, as long as it has a socket."""
        return None if self.transport is None or self.transport.is_closing() else self.watch

    @property
    def buffered_bytes(self) -> int:
        """Bytes in the write buffer."""
        return 0 if self.transport is None else self.transport.get_write_buffer_size()

    @property
    def unsent_bytes(self) -> int:
        """Bytes of replies and pushes that the client has not taken yet."""
        pushes = self._replies.pushes
        return self.buffered_bytes + (0 if pushes is None else pushes.waiting_bytes)

    @property
    def is_behind(self) -> bool:
        """Whether the client has to read before it gets more replies."""
        replies = self._replies
        if self._is_restrained:
            is_much = replies.reply_bytes + self.buffered_bytes > WINDOW_BYTES
        else:
            is_much = replies.reply_bytes > _FACTOR * self._limits.write_buffer_bytes_max
        return is_much and (self.is_blocked or replies.is_ready)

    @property
    def may_dispatch(self) -> bool:
        """Whether further commands may be executed."""
        window = self._replies.window
        if window.used >= window.size or self.is_behind:
            return False
        return not (self.is_buffering and self._is_full(1))

    @property
    def may_buffer(self) -> bool:
        """Whether input is read although it has to wait."""
        has_space = len(self.unparsed) < self._limits.query_buffer_bytes_max
        return self.is_buffering and has_space and not self.lacks_memory

    def event_loop(self) -> asyncio.AbstractEventLoop:
        """Return the loop of the transport."""
        assert self.loop is not None, "commands come when the connection is made"
        return self.loop

    def restrain(self, is_on: bool, shares_messages: bool) -> None:
        """Limit the unread replies to the window, or restore the normal limits.

        Messages are shared only until they are written, so subscribers get a small buffer too.
        """
        transport, high = self.transport, self._limits.write_buffer_bytes_max
        self._is_restrained = is_on
        if is_on or shares_messages:
            high = min(high, SMALL_BYTES)
        if high == self._write_buffer_bytes_max or transport is None or transport.is_closing():
            return
        if not (self._state.is_stranger or self._state.client is Client.GONE):
            self._write_buffer_bytes_max = high
            transport.set_write_buffer_limits(high=high)

    def _is_full(self, part: int) -> bool:
        replies, limits = self._replies, self._limits
        return (
            replies.commands * part > limits.unanswered_commands_max
            or replies.request_bytes * part > limits.unanswered_bytes_max
        )

    def pause_if_full(self) -> None:
        """Stop reading if too many requests are unanswered."""
        if self._is_full(1) and not self.may_buffer:
            self.pause()

    def pause(self) -> None:
        """Stop reading. A closing connection discards its input instead, so the client can read."""
        if not self.is_paused and self._state.is_open and self.transport is not None:
            self.is_paused = True
            self.transport.pause_reading()

    def resume_if_free(self, part: int = 2) -> None:
        """Resume reading if the unanswered requests are below the limits divided by `part`."""
        if not self.is_paused or self._state.login is Login.DELAYED:
            return
        if self.may_buffer or not (
            self.has_pending_input or self.lacks_memory or self._is_full(part)
        ):
            self.resume()

    def resume(self) -> None:
        """Resume reading in any case."""
        transport = self.transport
        if self.is_paused and transport is not None and not transport.is_closing():
            self.is_paused, self.resumed_seconds = False, self.event_loop().time()
            transport.resume_reading()

    def writing_paused(self) -> None:
        """Let replies wait: the write buffer is full."""
        self.is_blocked = True
        if self.watch is not None and self._state.stage is not Stage.HALF_CLOSED:
            self.watch.watch_for_stall()

    def writing_resumed(self) -> None:
        """Undo `writing_paused`."""
        self.is_blocked = self.is_buffering = False
        if self.watch is not None and self._state.stage is not Stage.HALF_CLOSED:
            self.watch.watch_for_idleness()
        self.resume_if_free()

    def close(self) -> None:
        """End the connection so that the client gets to read the last replies.

        A socket that is closed with unread input resets the connection, and the peer's kernel may
        then discard the reply that says why. So only the sending half is shut, and input is
        discarded until the client closes, or makes no progress for a while.
        """
        transport, watch = self.transport, self.watch
        self._replies.drop_pushes()
        if transport is None or transport.is_closing() or self._state.stage is Stage.HALF_CLOSED:
            return
        if watch is None or not transport.can_write_eof():
            transport.close()
            return
        if self._state.client is Client.SENDING:
            transport.write_eof()
            self.resume()
        else:
            transport.close()  # no input is left, and the client's end is not reported again
        self._state.process(Event.ALL_SENT)
        watch.watch_for_end()

    def abort(self) -> None:
        """Close at once, without sending what is buffered."""
        if self.transport is not None:
            self.transport.abort()

    def detach(self) -> None:
        """Forget the lost transport, and stop the timer, which refers to the connection."""
        if self.watch is not None:
            self.watch.end()
        self.transport = self.watch = None

"""Back pressure: when a connection reads requests, and how its socket is closed."""

from __future__ import annotations

import asyncio
from typing import Final

from rafter_kv.resp.reply_encoding import held_bytes
from rafter_kv.server.connection.client_watch import ClientWatch
from rafter_kv.server.connection.reply_queue import ReplyQueue
from rafter_kv.server.front_end.client_memory import LARGE_BYTES
from rafter_kv.server.front_end.connection_state import Client, ConnectionState, Event, Login, Stage
from rafter_kv.server.front_end.front_end import ClientLimits
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot

_FACTOR: Final = 4
"""Waiting replies may hold this many times the bytes of the write buffer."""


class FlowControl:
    """Pauses, resumes and closes the transport of a connection.

    Requests are read as long as unanswered requests and unread replies stay within their limits.
    Most clients read replies only after they have sent all requests, so reading must not stop for
    good while a client does not read.
    """

    __slots__ = (
        "_bytes_max",
        "_commands_max",
        "_limits",
        "_replies",
        "_state",
        "is_paused",
        "is_restrained",
        "lacks_memory",
        "transport",
        "unparsed",
        "unread",
        "watch",
    )

    def __init__(self, state: ConnectionState, replies: ReplyQueue, limits: ClientLimits) -> None:
        self._state = state
        self._replies = replies
        self._limits = limits
        self._commands_max = limits.unanswered_commands_max
        self._bytes_max = limits.unanswered_bytes_max
        self.transport: asyncio.Transport | None = None
        self.watch: ClientWatch | None = None
        self.unparsed = bytearray()
        self.unread: UnreadReplies | None = None
        """Set while the write buffer is full."""
        self.is_paused = False
        self.is_restrained = False
        self.lacks_memory = False
        """Whether the rest of a large request has to wait."""

    @property
    def has_backlog(self) -> bool:
        """Whether new input must wait for earlier input."""
        return self._state.is_held or len(self.unparsed) > 0

    @property
    def unsent_bytes(self) -> int:
        """Bytes of replies and pushes that the client has not taken yet."""
        if self.transport is None:
            return 0
        pushes = self._replies.pushes
        waiting_bytes = 0 if pushes is None else pushes.waiting_bytes
        return self.transport.get_write_buffer_size() + waiting_bytes

    def restrain(self, is_on: bool) -> None:
        """Lower the limits of requests and of the write buffer to a minimum, or restore them."""
        transport, limits = self.transport, self._limits
        if is_on == self.is_restrained or transport is None or transport.is_closing():
            return
        if self._state.is_stranger or self._state.client is Client.GONE:
            return
        self.is_restrained = is_on
        self._bytes_max, high = limits.unanswered_bytes_max, limits.write_buffer_bytes_max
        if is_on:
            self._bytes_max, high = min(self._bytes_max, LARGE_BYTES), min(high, LARGE_BYTES)
        if self.unread is not None:
            self.unread.is_restrained = is_on
        transport.set_write_buffer_limits(high=high)
        self.resume_if_free()

    def pause_if_full(self) -> None:
        """Stop reading if too many requests are unanswered."""
        replies = self._replies
        if replies.commands > self._commands_max or replies.request_bytes > self._bytes_max:
            self.pause()

    def pause(self) -> None:
        """Stop reading. A closing connection discards its input instead, so the client can read."""
        if not self.is_paused and self._state.is_open and self.transport is not None:
            self.is_paused = True
            self.transport.pause_reading()

    def resume_if_free(self, part: int = 2) -> None:
        """Resume reading if the unanswered requests are below the limits divided by `part`."""
        if (
            self.is_paused
            and self._state.login is not Login.DELAYED
            and not (self.has_backlog or self.lacks_memory)
            and self._replies.commands <= self._commands_max // part
            and self._replies.request_bytes <= self._bytes_max // part
            and not (self.unread is not None and self.unread.is_full)
        ):
            self.resume()

    def resume(self) -> None:
        """Resume reading in any case."""
        transport = self.transport
        if self.is_paused and transport is not None and not transport.is_closing():
            self.is_paused = False
            transport.resume_reading()

    def writing_paused(self) -> None:
        """Let replies wait: the write buffer is full."""
        self.unread = UnreadReplies(self._limits.write_buffer_bytes_max)
        self.unread.is_restrained = self.is_restrained
        for slot in self._replies.slots:
            if not slot.waiting:
                self.count_unread(slot)
        if self.watch is not None and self._state.stage is not Stage.HALF_CLOSED:
            self.watch.watch_for_stall()

    def writing_resumed(self) -> None:
        """Undo `writing_paused`."""
        self.unread = None
        self._commands_max = self._limits.unanswered_commands_max
        if self.watch is not None and self._state.stage is not Stage.HALF_CLOSED:
            self.watch.watch_for_idleness()
        self.resume_if_free()

    def count_unread(self, slot: ReplySlot) -> None:
        """Count the replies of a complete slot that cannot be sent now."""
        assert self.unread is not None
        self.unread.add(slot)
        if self.unread.is_full:
            self.pause()
        else:
            self.resume_if_free()

    def begin_refusing(self) -> bool:
        """Read requests only to refuse them, so that the client gets to read its replies.

        Returns False if that was tried already.
        """
        unread = self.unread
        assert unread is not None
        if self.has_backlog:
            return True  # commands that were read before come first
        if unread.is_refusing:
            return False
        # Otherwise reading resumes when the requests are executed, whether the client reads or not.
        if unread.is_full or self._replies.commands > self._commands_max // 2:
            unread.is_refusing = True
            self._commands_max += self._replies.commands
            self.resume()
        return True

    def close(self) -> None:
        """End the connection so that the client gets to read the last replies.

        A socket that is closed with unread input resets the connection, and the peer's kernel may
        then discard the reply that says why. So only the sending half is shut, and input is
        discarded until the client closes, or makes no progress for a while.
        """
        transport, watch = self.transport, self.watch
        self._replies.pushes = None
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


class UnreadReplies:
    """The replies that wait behind the full write buffer of one connection.

    Most clients read replies only after they have sent all requests. If the server stopped reading,
    both ends would wait for each other. So it executes the requests and keeps the replies, up to a
    limit.
    """

    __slots__ = (
        "_bytes_max",
        "_waiting_bytes",
        "is_refusing",
        "is_restrained",
        "write_buffer_bytes_max",
    )

    def __init__(self, write_buffer_bytes_max: int) -> None:
        self.write_buffer_bytes_max = write_buffer_bytes_max
        self.is_refusing = False
        """Whether the limit is reached and further requests are refused."""
        self.is_restrained = False
        """Whether the node has no memory for further replies."""
        self._bytes_max = _FACTOR * write_buffer_bytes_max
        self._waiting_bytes = 0

    @property
    def is_full(self) -> bool:
        """Whether further requests should only be refused."""
        return (
            self.is_restrained or self._waiting_bytes > self._bytes_max
        ) and not self.is_refusing

    def add(self, slot: ReplySlot) -> None:
        """Count the replies of a complete slot that were not sent."""
        self._waiting_bytes += held_bytes(slot.replies[slot.replies_sent :])

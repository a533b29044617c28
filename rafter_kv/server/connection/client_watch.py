"""Timeouts of a connection: it is idle, its client does not read, or it is being closed."""

from __future__ import annotations

import asyncio
import select
import socket
import struct
from collections.abc import Callable
from time import monotonic
from typing import TYPE_CHECKING, Final

from rafter_kv.server.front_end.overload.patience import TIMEOUT_SECONDS_MIN

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection

_STALL_SECONDS: Final = 10.0
"""How long both ends may wait for each other once no more input can be buffered."""
_FIRST_CHECK_SECONDS: Final = 0.05
_CHECK_SECONDS: Final = 0.5
"""A full write buffer is checked at intervals that grow from the first to this."""
_TCP_INFO: Final = struct.Struct("=24xI92xQ16xI")
"""From `struct tcp_info`: unacknowledged segments, acknowledged bytes and unsent bytes."""
_TCP_TIMES: Final = struct.Struct("=B43xI4xII")
"""From the same: the state, and the milliseconds since the last sent data, received data and
received segment. The system knows them also for the time before the accept."""
_TCP_ESTABLISHED: Final = b"\x01"
_TCP_CLOSE_WAIT: Final = 8


class ClientWatch:
    """The timer of one connection, on its event loop. At most one check is due at any time.

    A client that receives replies is alive, however slowly it does. What counts are the bytes that
    the client's system has acknowledged: the server's socket buffer takes megabytes at once.
    """

    __slots__ = ("_connection", "_idle_seconds", "_is_in_use", "_linger_seconds", "_loop",
                 "_stalled_seconds", "_taken_bytes", "_taken_seconds", "_timer",
                 "transport")  # fmt: skip

    def __init__(
        self,
        connection: ClientConnection,
        transport: asyncio.Transport,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        limits = connection.front_end.limits
        self._connection = connection
        self.transport = transport
        self._loop = loop
        self._idle_seconds = limits.idle_seconds
        self._linger_seconds = limits.linger_seconds
        self._taken_bytes = 0
        self._taken_seconds = 0.0  # when the client last received something
        self._stalled_seconds = 0.0  # when both ends began to wait for each other, or 0
        self._timer: asyncio.TimerHandle | None = None
        self._is_in_use = True  # neither stalled nor closing
        self.watch_for_idleness()

    def limits_changed(self) -> None:
        """Apply a new idle timeout."""
        self._idle_seconds = self._connection.front_end.limits.idle_seconds
        if self._is_in_use:
            self.watch_for_idleness()

    def end(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def watch_for_idleness(self) -> None:
        """Close the connection when no command has come for `idle_seconds`."""
        self.end()
        self._is_in_use = True
        if self._idle_seconds:
            self._check_after(self._idle_seconds, self._check_use)

    def watch_for_stall(self) -> None:
        """Have input buffered if the client does not read and the server does not either."""
        self._is_in_use = False
        self._has_received()
        self._taken_seconds = self._stalled_seconds = monotonic()
        self._check_after(_FIRST_CHECK_SECONDS, self._check_stall)

    def watch_for_end(self) -> None:
        """Abort the connection when the client receives nothing more."""
        self._is_in_use = False
        self._has_received()
        self._check_after(self._linger_seconds, self._check_end)

    def _check_after(self, seconds: float, look: Callable[[], None]) -> None:
        self.end()
        self._timer = self._loop.call_later(seconds, look)

    def _check_use(self) -> None:
        seconds = self._connection.last_seconds + self._idle_seconds - monotonic()
        if (
            self._connection.unanswered_commands
            or self._connection.is_reading_paused
            or self._connection.is_held
            or self._connection.is_subscribed
            or self._connection in self._connection.front_end.clients.watch.monitors
            or (seconds <= 0 and self._has_received())
        ):
            seconds = self._idle_seconds
        if seconds > 0:
            self._check_after(seconds, self._check_use)
        elif self.transport.get_write_buffer_size():
            self.transport.abort()
        else:
            self.transport.close()

    def _check_stall(self) -> None:
        connection, now = self._connection, monotonic()
        if self._has_received():
            self._taken_seconds = self._stalled_seconds = now
            connection.buffer_input(False)
        elif self._is_overdue(now - self._taken_seconds):
            self.transport.abort()
            return
        elif not (connection.is_reading_paused and self.has_unread_input()):
            self._stalled_seconds = now
        elif now - self._stalled_seconds < _STALL_SECONDS:
            connection.buffer_input(True)
        else:
            self._stalled_seconds = now
            connection.close_if_stuck()
        seconds = min(max(now - self._taken_seconds, 2 * _FIRST_CHECK_SECONDS), _CHECK_SECONDS)
        self._check_after(seconds, self._check_stall)

    def _is_overdue(self, seconds: float) -> bool:
        """Return whether to give up on a client that has received nothing for so long."""
        if self._connection.is_killed:
            return seconds > self._linger_seconds
        return 0 < self._idle_seconds < seconds and not self._connection.is_subscribed

    def _check_end(self) -> None:
        if self._has_received():
            self._check_after(self._linger_seconds, self._check_end)
        else:
            self.transport.abort()

    def taken_bytes(self, written_bytes: int) -> int:
        """Return how much the client has received, of so many bytes that were written."""
        info = self._tcp_info(_TCP_INFO)
        return written_bytes - self.transport.get_write_buffer_size() if info is None else info[1]

    def _has_received(self) -> bool:
        """Return whether the client received bytes since the last call, and more are pending."""
        buffered_bytes = self.transport.get_write_buffer_size()
        unacknowledged, taken_bytes, unsent_bytes = self._tcp_info(_TCP_INFO) or (
            0,
            -buffered_bytes,
            0,
        )
        is_progress = taken_bytes != self._taken_bytes
        self._taken_bytes = taken_bytes
        return is_progress and bool(buffered_bytes or unsent_bytes or unacknowledged)

    def _tcp_info(self, layout: struct.Struct) -> tuple[int, ...] | None:
        """Return some fields of TCP_INFO; None without TCP, or on an old system."""
        try:
            info = self._socket().getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, layout.size)
            return layout.unpack(info)
        except (OSError, struct.error):
            return None

    def has_unread_input(self) -> bool:
        """Return whether the client has sent bytes that the server has not read."""
        poll = select.poll()
        poll.register(self._socket(), select.POLLIN)
        return bool(poll.poll(0))

    def has_closed(self) -> bool:
        """Return whether the client has closed its sending side, even behind unread input."""
        try:
            state = self._socket().getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)
        except OSError:  # a Unix socket
            poll = select.poll()
            poll.register(self._socket(), select.POLLRDHUP)
            return bool(poll.poll(0))
        return state != _TCP_ESTABLISHED

    def unheard_seconds(self) -> float:
        """Return the time since the client was last sent something; 0 if that is not known."""
        return (self._tcp_info(_TCP_TIMES) or (0, 0))[1] / 1000

    def wait_before_close(self) -> tuple[float, bool]:
        """Return the time from the last request to the client's close, and whether it is exact.

        It is an upper bound after a reset, which has no time, and after the close_notify of
        TLS, which is data too. It is 0 if it is not known: on a Unix socket, and if the last
        segment may be the acknowledgement of a reply.
        """
        state, sent_ms, received_ms, heard_ms = self._tcp_info(_TCP_TIMES) or (0, 0, 0, 0)
        has_notified = self.transport.get_extra_info("close_notify")  # None without TLS
        asked_ms = max(sent_ms, received_ms) if has_notified else received_ms
        seconds = max(0, asked_ms - (heard_ms if state == _TCP_CLOSE_WAIT else 0)) / 1000
        if sent_ms < received_ms and seconds >= TIMEOUT_SECONDS_MIN:
            return 0.0, False
        return seconds, state == _TCP_CLOSE_WAIT and has_notified is None

    def _socket(self) -> socket.socket:
        found: socket.socket = self.transport.get_extra_info("socket")
        return found

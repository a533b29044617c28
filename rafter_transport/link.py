"""Links, which carry frames to one other shard: the interface, and the link over a socket."""

import asyncio
import socket
import ssl
import time
from collections import deque
from collections.abc import Callable
from typing import Any, Final, Protocol, cast

from mypy_extensions import mypyc_attr

from rafter_transport.counters import round_trip_seconds
from rafter_transport.framing import Budget, FrameDecoder, FrameError, frame_header
from rafter_transport.tls import OpenSessions, TlsRefusedError
from rafter_transport.tls_handshakes import TlsHandshakes
from rafter_transport.tls_session import TlsSession, describe

DELIVERY_TURN_SECONDS = 0.0005
"""How long a link delivers frames before other callbacks of the loop run."""
SHORT_READ_BYTES: Final = 32 << 10
"""The frames of a read of up to this length are delivered at once."""

_JOINED_BYTES_MAX: Final = 8 << 10
"""Up to this length, copying a payload behind its header is faster than writing two buffers."""
_RECORD_BEGINNINGS: Final = (b"\x15\x03", b"\x16\x03")
"""The first bytes of TLS: an alert or a hello. As the length of a frame they exceed any limit."""


def ignore(_argument: object) -> None:
    """Replace the callbacks of a lost link, which would keep link and owner in a cycle."""


def drop_traceback(error: Exception | None) -> None:
    """Clear the traceback of a handled error, whose frames may hold it in a reference cycle."""
    if error is not None:
        error.__traceback__ = error.__cause__ = error.__context__ = None


@mypyc_attr(native_class=False)
class Link(Protocol):
    """Carries frames to one other shard, in order, over a socket or a ring in shared memory."""

    def send(self, payload: bytes) -> None:
        """Send one frame. Never blocks; on a link that is closing the frame is lost."""

    @property
    def pending_bytes(self) -> int:
        """Buffered bytes not yet passed to the operating system."""

    def close(self) -> None:
        """Close once everything sent has left. Nothing is received from here on."""

    def abort(self) -> None:
        """Close immediately, discarding unsent data."""


def socket_address(transport: asyncio.BaseTransport, kind: str) -> object:
    """Return the "sockname" or "peername" of a transport; None if it is not known any more."""
    try:
        return transport.get_extra_info(kind)
    except AttributeError:  # from uvloop, once it has closed a connection that was reset at once
        return None


@mypyc_attr(allow_interpreted_subclasses=True)
class SocketLink:
    """A Link over a stream socket: TCP between nodes, a Unix socketpair between shards.

    It has the methods of `asyncio.Protocol`, but does not inherit from it, since that would make
    the compiled class slow. `on_made(link)` is called when the socket is ready, `on_frame(payload)`
    for each frame in order, and `on_lost(link)` exactly once when the socket is closed; then
    `error` is the reason (None: closed in order). No frame is delivered after `close` or `abort`.
    An exception of `on_frame` goes to the loop's exception handler, and the connection is lost.

    `heard_seconds` is the loop time at which the last byte arrived.

    uvloop reads up to 32 times in one iteration while its buffer gets full. So a link stops reading
    after a long read, and delivers its frames for DELIVERY_TURN_SECONDS in each iteration.

    With `tls` the frames are encrypted. `on_made` is called before the TLS handshake, `on_secure`
    after it. Frames that are sent earlier are lost; the peer's frames come later. The handshake
    takes turns with the other `handshakes`, if these are given. The link is among `sessions` until
    it has ended.
    """

    __slots__ = ("_budget", "_decoder", "_handshakes", "_held_bytes", "_is_closing", "_loop",
                 "_on_lost", "_on_made", "_on_secure", "_sessions", "_tls", "_transport",
                 "_undelivered", "error", "heard_seconds", "lost", "on_frame")  # fmt: skip

    def __init__(
        self,
        frame_bytes_max: int,
        *,
        on_frame: Callable[[bytes], None],
        on_lost: Callable[["SocketLink"], None],
        on_made: Callable[["SocketLink"], None] | None = None,
        on_secure: Callable[["SocketLink"], None] | None = None,
        tls: TlsSession | None = None,
        handshakes: TlsHandshakes | None = None,
        sessions: OpenSessions | None = None,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self.on_frame = on_frame
        self.error: Exception | None = None
        self.lost: asyncio.Future[None] = loop.create_future()
        self._on_made = on_made
        self._on_secure = on_secure
        self._tls = tls
        self._handshakes = handshakes
        self._on_lost = on_lost
        self._loop = loop
        self._undelivered: deque[bytes] = deque()
        self._decoder = FrameDecoder(frame_bytes_max)
        self._budget: Budget | None = None
        self._held_bytes = 0
        self.heard_seconds = loop.time()
        self._transport: asyncio.Transport | None = None
        self._is_closing = False
        self._sessions = sessions
        if sessions is not None and tls is not None:
            sessions[tls] = self.abort

    @property
    def is_closing(self) -> bool:
        """Whether frames are neither sent nor delivered any more."""
        return self._is_closing or self._transport is None or self._transport.is_closing()

    @property
    def pending_bytes(self) -> int:
        """Buffered bytes not yet passed to the operating system."""
        return 0 if self._transport is None else self._transport.get_write_buffer_size()

    @property
    def peer_host(self) -> str:
        """The other end's address, for logs."""
        name = None if self._transport is None else socket_address(self._transport, "peername")
        return str(name[0]) if isinstance(name, tuple) and name else "unknown"

    def peer_certificate(self) -> dict[str, Any] | None:
        """Return the other end's verified certificate, as `ssl` decodes it; None without TLS."""
        return None if self._tls is None else self._tls.peer_certificate()

    def set_frame_bytes_max(self, frame_bytes_max: int) -> None:
        """Change the limit, from the next read on. After a handshake frames may be longer."""
        self._decoder.frame_bytes_max = frame_bytes_max

    def share(self, budget: Budget) -> None:
        """Count the memory of an unfinished frame against `budget`, from the next read on.

        The connection is closed if its frame makes the shared budget exceed its limit.
        """
        self._budget = budget

    def tune(self, unacknowledged_seconds: float) -> None:
        """Set the socket options of a TCP connection between nodes.

        TCP_NODELAY: else a small frame may wait about 40 ms for the peer's delayed ACK. The
        keepalive detects a vanished host while nothing is sent. The user timeout detects it while
        bytes are in flight; without it the kernel would retransmit for a quarter of an hour.
        Raises OSError if the connection is lost already.
        """
        assert self._transport is not None
        stream = self._transport.get_extra_info("socket")
        if stream is None:  # uvloop has closed it already
            raise ConnectionResetError("the peer closed the connection as soon as it was made")
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in (
            ("TCP_KEEPIDLE", 5),
            ("TCP_KEEPINTVL", 2),
            ("TCP_KEEPCNT", 3),
            ("TCP_USER_TIMEOUT", int(unacknowledged_seconds * 1000)),
        ):
            option = getattr(socket, name, None)
            if option is not None:
                stream.setsockopt(socket.IPPROTO_TCP, option, value)

    def is_connected_to_itself(self) -> bool:
        """Whether TCP has connected this socket to its own port.

        If a closed port of the same host is dialled, the kernel may choose that port as the source
        port (simultaneous open). Such a connection would keep the peer from binding the port.
        """
        assert self._transport is not None
        own = socket_address(self._transport, "sockname")
        return own is not None and own == socket_address(self._transport, "peername")

    def descriptor(self) -> int:
        """Return the descriptor of the socket, or -1."""
        stream = None if self._transport is None else self._transport.get_extra_info("socket")
        return -1 if stream is None else int(stream.fileno())

    def round_trip_seconds(self) -> float | None:
        """Return the round-trip time that the kernel has measured, None if there is none."""
        if self._transport is None:
            return None
        stream = self._transport.get_extra_info("socket")
        return None if stream is None else round_trip_seconds(stream)

    def send(self, payload: bytes) -> None:
        """Send one frame. Never blocks; on a link that is closing the frame is lost."""
        # In Python 3.12.1, `writelines` raises once the peer's end of file has closed a transport.
        if self._is_closing or self._transport is None or self._transport.is_closing():
            return
        tls = self._tls
        header = frame_header(len(payload))
        if tls is None:
            if len(payload) <= _JOINED_BYTES_MAX:
                self._transport.write(header + payload)
            else:
                self._transport.writelines((header, payload))
        elif tls.is_secure:
            tls.encrypt(header + payload)
            self._transport.write(tls.outgoing())

    def close(self) -> None:
        """Close once everything sent has left. Nothing is received from here on."""
        if self._tls is not None and not self.is_closing:
            self._tls.send_close_notify()
            self._write_outgoing(self._tls)
        self._is_closing = True
        if self._transport is not None:
            self._transport.close()

    def abort(self, error: Exception | None = None) -> None:
        """Close immediately, discarding unsent data. `error` is kept as the reason."""
        if self.error is None:
            self.error = error
        self._is_closing = True
        if self._transport is not None:
            self._transport.abort()

    def forget_owner(self) -> None:
        """Drop the callbacks of a link that never got a socket. A lost link drops its own."""
        self.on_frame = ignore
        self._on_lost = ignore
        self._on_made = self._on_secure = None
        if self._sessions is not None and self._tls is not None:
            self._sessions.pop(self._tls, None)

    # Called by the loop ---------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Adopt the transport, or abort it if the link is already closed."""
        self._transport = cast("asyncio.Transport", transport)
        if self._is_closing:
            self._transport.abort()
            return
        if self._on_made is not None:
            self._on_made(self)
        if self._tls is not None and not self._is_closing:
            self._tls.begin()
            self._write_outgoing(self._tls)

    def data_received(self, data: bytes) -> None:
        """Deliver the frames of a short read, or start delivering a long one."""
        if self._is_closing:
            return
        self.heard_seconds = self._loop.time()
        if self._handshakes is None or self._tls is None or self._tls.is_secure:
            self._receive(data)
        else:
            assert self._transport is not None
            self._handshakes.add(self._transport, data, self._receive, is_hello=False)

    def _receive(self, data: bytes) -> None:
        frames = self._split(data)
        if len(data) > SHORT_READ_BYTES and not self.is_closing:
            assert self._transport is not None
            self._transport.pause_reading()
            self._undelivered.extend(frames)
            self._deliver_some()
            return
        for frame in frames:
            # The TLS session may have failed, or an earlier frame may have closed the link.
            if self._is_closing:
                return
            self.on_frame(frame)
        self._close_behind_peer()

    def _split(self, data: bytes) -> list[bytes]:
        """Return the frames that data complete; abort the link if they are above a limit."""
        if self._tls is not None:
            data = self._decrypt(self._tls, data)
        try:
            frames = self._decoder.feed(data)
            if self._budget is not None:
                self._charge(self._budget, self._decoder.partial_bytes)
        except FrameError as error:
            is_record = self._tls is None and data.startswith(_RECORD_BEGINNINGS)
            self.abort(
                TlsRefusedError("the peer speaks TLS, and this end does not")
                if is_record
                else error
            )
            return []
        return frames

    def _deliver_some(self) -> None:
        """Deliver frames of a long read for DELIVERY_TURN_SECONDS in each iteration."""
        end_seconds = time.perf_counter() + DELIVERY_TURN_SECONDS
        while self._undelivered and not self._is_closing:
            self.on_frame(self._undelivered.popleft())
            if time.perf_counter() >= end_seconds:
                break
        self._loop.call_soon(self._go_on)

    def _go_on(self) -> None:
        if self.is_closing:
            self._undelivered.clear()
        elif self._undelivered:
            try:
                self._deliver_some()
            except Exception as error:
                self.abort(error)
                raise
        else:
            assert self._transport is not None
            self._transport.resume_reading()
            self._close_behind_peer()

    def _close_behind_peer(self) -> None:
        if self._tls is not None and self._tls.is_closed_by_peer and not self._is_closing:
            self.close()

    def eof_received(self) -> None:
        """Let the transport close itself: a link is never half closed."""

    def pause_writing(self) -> None:
        """Do nothing: senders check `pending_bytes`."""

    def resume_writing(self) -> None:
        """Do nothing: senders check `pending_bytes`."""

    def connection_lost(self, exc: Exception | None) -> None:
        """Report the end to the owner, once."""
        self._is_closing = True
        if self.error is None:
            self.error = exc
        if self._budget is not None:
            self._charge(self._budget, 0)
        if self._handshakes is not None and self._transport is not None:
            self._handshakes.forget(self._transport)
        self._on_lost(self)
        self.forget_owner()
        drop_traceback(self.error)
        if not self.lost.done():
            self.lost.set_result(None)

    def _charge(self, budget: Budget, held_bytes: int) -> None:
        more_bytes = held_bytes - self._held_bytes
        self._held_bytes = held_bytes
        budget.held_bytes += more_bytes
        if more_bytes > 0 and budget.held_bytes > budget.bytes_max:
            raise FrameError(
                f"unfinished frames of {budget.held_bytes} bytes in all are above the limit "
                f"of {budget.bytes_max}"
            )

    # TLS ------------------------------------------------------------------------------------------

    def _decrypt(self, tls: TlsSession, data: bytes) -> bytes:
        """Decrypt data, and send any response of the TLS session."""
        was_secure = tls.is_secure
        try:
            decrypted = tls.receive(data)
        except ssl.SSLError as error:
            # Closed in order, so that the TLS alert with the reason still leaves.
            self.error = self.error or TlsRefusedError(describe(error))
            self._is_closing = True
            self._write_outgoing(tls)
            if self._transport is not None:
                self._transport.close()
            return b""
        self._write_outgoing(tls)
        if tls.is_secure and not was_secure and self._on_secure is not None:
            self._on_secure(self)
        return decrypted

    def _write_outgoing(self, tls: TlsSession) -> None:
        outgoing = tls.outgoing()
        if outgoing and self._transport is not None:
            self._transport.write(outgoing)

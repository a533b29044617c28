"""TLS for connections of clients: a layer between a protocol and the plain transport.

The event loops' own TLS calls a protocol only after the handshake. Connections in their handshake
would not be counted then, and refused connections would not be logged.
"""

import asyncio
import ssl
from collections.abc import Callable
from typing import Any, Final, cast

from rafter_transport.link import socket_address
from rafter_transport.tls_handshakes import TlsHandshakes
from rafter_transport.tls_session import TlsSession, describe

_RECORD_BEGINNINGS: Final = (b"\x15", b"\x16")
"""The first byte of a TLS alert or handshake record."""

_LINGER_SECONDS: Final = 1.0


class TlsStream(asyncio.Protocol, asyncio.Transport):
    """A protocol for the loop, and for `protocol` a transport that works like the plain one.

    `protocol.connection_made` is called at once, so that its limits count the connection from the
    accept on. Data that it writes before the end of the handshake is lost. `protocol` gets an end
    of file when the peer ends TLS, and also when the connection ends without that. After
    `write_eof` nothing is received any more.

    The handshake takes turns with the other `handshakes`. The peer has `handshake_seconds` to begin
    it, and as long again from its first turn. If it takes longer, or TLS fails, the connection is
    closed and `on_refused(host, reason)` is called once. A peer that does not speak TLS gets
    `cleartext_answer` first.
    """

    __slots__ = ("_cleartext_answer", "_deadline", "_handshake_seconds", "_handshakes",
                     "_is_first_read", "_is_receiving_over", "_is_sending_over", "_loop",
                     "_on_refused", "_protocol", "_session", "_transport")  # fmt: skip

    def __init__(
        self,
        protocol: asyncio.Protocol,
        session: TlsSession,
        *,
        handshakes: TlsHandshakes,
        handshake_seconds: float,
        on_refused: Callable[[str, str], None],
        cleartext_answer: bytes,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        super().__init__()
        self._protocol = protocol
        self._session = session
        self._handshakes = handshakes
        self._handshake_seconds = handshake_seconds
        self._on_refused = on_refused
        self._cleartext_answer = cleartext_answer
        self._loop = loop
        self._transport: asyncio.Transport | None = None
        self._deadline: asyncio.TimerHandle | None = None
        self._is_first_read = True  # nothing has arrived yet
        self._is_receiving_over = False  # what arrives is thrown away
        self._is_sending_over = False  # nothing more is sent

    # Called by the loop ---------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Adopt the unencrypted transport."""
        self._transport = cast("asyncio.Transport", transport)
        self._deadline = self._loop.call_later(self._handshake_seconds, self._handshake_late)
        self._protocol.connection_made(self)

    def data_received(self, data: bytes) -> None:
        """Pass decrypted data on."""
        if self._is_receiving_over:
            return
        if self._session.is_secure:
            self._receive(data)
            return
        is_hello, self._is_first_read = self._is_first_read, False
        if is_hello:
            if not data.startswith(_RECORD_BEGINNINGS):
                self._refuse("the peer does not speak TLS here", self._cleartext_answer)
                return
            self._cancel_deadline()
        self._handshakes.add(self._plain, data, self._continue_handshake, is_hello=is_hello)

    def _continue_handshake(self, data: bytes) -> None:
        if self._is_receiving_over:
            return
        if self._deadline is None:
            self._deadline = self._loop.call_later(self._handshake_seconds, self._handshake_late)
        self._receive(data)

    def _receive(self, data: bytes) -> None:
        session = self._session
        try:
            decrypted = session.receive(data)
        except ssl.SSLError as error:
            self._refuse(describe(error), session.outgoing())
            return
        self._write_outgoing()
        if self._deadline is not None and session.is_secure:
            self._cancel_deadline()
        if decrypted:
            self._protocol.data_received(decrypted)
        if session.is_closed_by_peer:
            self._is_receiving_over = True
            if not self._protocol.eof_received():
                self.close()

    def eof_received(self) -> bool:
        """Pass on an end of file without close_notify. The loop closes the connection on False."""
        if self._session.is_closed_by_peer:
            return not self._is_sending_over  # the protocol knows, and may still answer
        if self._is_receiving_over or not self._session.is_secure:
            return False
        self._is_receiving_over = True
        if self._protocol.eof_received():
            return True
        self._end_both_ways()
        return False

    def pause_writing(self) -> None:
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._protocol.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        """Report the end to the protocol, once."""
        self._is_receiving_over = True
        self._cancel_deadline()
        self._handshakes.forget(self._plain)
        self._protocol.connection_lost(exc)

    # Called by the protocol -----------------------------------------------------------------------

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and send bytes. Never blocks."""
        if self._session.is_secure and not self._is_sending_over and not self._plain.is_closing():
            self._session.encrypt(bytes(data))
            self._write_outgoing()

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        """Tell the peer that nothing follows. Nothing is received after that either."""
        self._end_both_ways()
        self._plain.write_eof()

    def close(self) -> None:
        """Close once everything sent has left."""
        self._end_both_ways()
        self._plain.close()

    def abort(self) -> None:
        """Close immediately, discarding unsent data."""
        self._is_receiving_over = self._is_sending_over = True
        self._plain.abort()

    def is_closing(self) -> bool:
        """Whether the connection is closed or closing."""
        return self._plain.is_closing()

    def pause_reading(self) -> None:
        """Stop reading: received data stays in the operating system."""
        self._plain.pause_reading()

    def resume_reading(self) -> None:
        self._plain.resume_reading()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Set the buffer sizes at which the protocol pauses and resumes, in encrypted bytes."""
        self._plain.set_write_buffer_limits(high, low)

    def get_write_buffer_size(self) -> int:
        """Return how many encrypted bytes the operating system has not taken yet."""
        return self._plain.get_write_buffer_size()

    def get_extra_info(self, name: str, default: Any = None) -> Any:  # noqa: ANN401 - as the base's
        """Return information about the socket, or for "close_notify" whether that was read."""
        if name == "close_notify":
            return self._session.is_closed_by_peer
        return self._plain.get_extra_info(name, default)

    # The end of a connection ----------------------------------------------------------------------

    @property
    def _plain(self) -> asyncio.Transport:
        assert self._transport is not None
        return self._transport

    def _write_outgoing(self) -> None:
        outgoing = self._session.outgoing()
        if outgoing:
            self._plain.write(outgoing)

    def _end_both_ways(self) -> None:
        """Tell the peer that nothing follows, unless that is done."""
        if not self._is_sending_over and not self._plain.is_closing():
            self._session.send_close_notify()
            self._write_outgoing()
        self._is_receiving_over = self._is_sending_over = True

    def _refuse(self, reason: str, last_bytes: bytes) -> None:
        """End the connection in such a way that the peer can read the reason.

        The peer may have sent its first request together with its handshake. If this side closed
        the connection with the request unread, TCP would reset it, and the alert would be lost.
        """
        self._is_receiving_over = self._is_sending_over = True
        self._report_refusal(reason)
        self._plain.write(last_bytes)
        self._plain.write_eof()
        self._plain.resume_reading()
        self._cancel_deadline()
        self._deadline = self._loop.call_later(_LINGER_SECONDS, self._plain.abort)

    def _cancel_deadline(self) -> None:
        if self._deadline is not None:
            self._deadline.cancel()
            self._deadline = None

    def _handshake_late(self) -> None:
        self._deadline = None
        if not self._is_receiving_over:
            self._report_refusal("no TLS handshake in time")
        self.abort()

    def _report_refusal(self, reason: str) -> None:
        peer = socket_address(self._plain, "peername")
        self._on_refused(str(peer[0]) if isinstance(peer, tuple) and peer else "unknown", reason)

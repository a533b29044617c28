"""A TLS session without a socket: encrypted bytes in, encrypted bytes out.

The event loops have TLS transports too. But these call a protocol only after the handshake, so
connections in their handshake could not be counted; nor do they tell how many bytes they have not
sent yet.
"""

import ssl
from typing import Any, Final

_READ_BYTES: Final = 1 << 14
"""The most that one TLS record holds. A read returns no more, and allocates what it asks for."""


def describe(error: ssl.SSLError) -> str:
    """Return the reason why a session has failed, as a text for a log line."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"the peer's certificate is not accepted: {error.verify_message}"
    reason = str(error.reason or error.strerror or error)
    _, is_alert, alert = reason.partition("_ALERT_")
    if is_alert:
        return f"refused by the peer: TLS alert {_words(alert)}"
    if "record layer failure" in _words(reason):  # all that OpenSSL 3.2 and later say of either
        return "the peer does not speak TLS here, or its data was changed (record layer failure)"
    if reason in ("WRONG_VERSION_NUMBER", "HTTP_REQUEST"):
        return f"the peer does not speak TLS here ({_words(reason)})"
    return f"TLS: {_words(reason)}"


def _words(reason: str) -> str:
    return reason.replace("_", " ").lower()


class TlsSession:
    """One end of one session. Never blocks; the owner sends and receives the bytes.

    After each call the owner sends `outgoing`, also after an error: then it has the alert for the
    peer.
    """

    __slots__ = (
        "_certificate",
        "_incoming",
        "_object",
        "_outgoing",
        "is_closed_by_peer",
        "is_secure",
    )

    def __init__(self, context: ssl.SSLContext, *, is_server: bool) -> None:
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._object = context.wrap_bio(self._incoming, self._outgoing, server_side=is_server)
        self._certificate: dict[str, Any] | None = None
        self.is_secure = False
        """Whether the handshake is done; then `peer_certificate` has a result."""
        self.is_closed_by_peer = False
        """Whether the peer has sent its close_notify alert: it sends nothing after that."""

    def begin(self) -> None:
        """Start the handshake, at the dialling end."""
        self._continue_handshake()

    def receive(self, data: bytes) -> bytes:
        """Process received bytes; return the decrypted data, which is often empty.

        Raises ssl.SSLError if the session has failed; then it must not be used any more.
        """
        if self.is_closed_by_peer:
            return b""
        incoming = self._incoming
        incoming.write(data)
        if not self.is_secure:
            self._continue_handshake()
            if not self.is_secure:
                return b""
        parts: list[bytes] = []
        try:
            # Without pending bytes another read would only raise SSLWantReadError.
            while incoming.pending or not parts:
                part = self._object.read(_READ_BYTES)
                parts.append(part)
                if not part:
                    self.is_closed_by_peer = True
                    break
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError:
            self.is_closed_by_peer = True
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def encrypt(self, data: bytes) -> None:
        """Encrypt bytes for the peer. Not before the session is secure."""
        if data:
            written = self._object.write(data)
            assert written == len(data), "a session in memory takes everything"

    def send_close_notify(self) -> None:
        """Send close_notify, if the session is established."""
        try:
            self._object.unwrap()
        except (ssl.SSLError, ValueError):
            # OpenSSL would wait for the close_notify of the peer, which is not needed.
            return

    def outgoing(self) -> bytes:
        """Return the bytes to send, each of them once."""
        return self._outgoing.read()

    def peer_certificate(self) -> dict[str, Any] | None:
        """Return the verified certificate of the peer as `ssl` decodes it, None without one."""
        return self._certificate

    def version(self) -> str | None:
        """Return the negotiated version of TLS."""
        return self._object.version()

    def _continue_handshake(self) -> None:
        try:
            self._object.do_handshake()
        except ssl.SSLWantReadError:
            return
        self.is_secure = True
        self._certificate = self._object.getpeercert()  # after an alert, this would raise

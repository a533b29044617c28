"""One connection of the client: endpoints, sockets, replies, and the errors they end in.

A `Connection` carries one command at a time. Which of its three private failures it ends in
decides whether `rafter_kv.client` may send the command again elsewhere: `NotSentError` (it was
not executed), `BrokenError` and `DeadlineError` (it may have been).
"""

from __future__ import annotations

import re
import select
import socket
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import hiredis

from rafter_kv.resp.request_encoding import pack_command
from rafter_kv.version import CLIENT_NAME
from rafter_transport.addresses import HOST_PORT_FORM, AddressError, format_address, split_address

if TYPE_CHECKING:
    import ssl

PORT_DEFAULT: Final = 7379
DEFAULT_USER: Final = b"default"

Addresses = Sequence[tuple[socket.AddressFamily, socket.SocketKind, int, str, tuple[Any, ...]]]
"""The result of `socket.getaddrinfo`."""

_RECEIVE_BYTES: Final = 1 << 18
_PARTING_SECONDS: Final = 0.05
"""How long to wait for the error that a server sent before closing."""

_LIBRARY_POSITION: Final = re.compile(r"^\[[A-Z0-9]+\] | \(_ssl\.c:\d+\)$")
"""The library prefix and source position that `ssl` adds to OpenSSL's messages."""

_REFUSAL_CODES: Final = frozenset({"DENIED", "NOAUTH", "NOPERM", "WRONGPASS"})
"""Answers to HELLO that every endpoint would give: trying the next one would hide the cause."""


class RafterError(Exception):
    """Any failure of a command; the subclass says what is known about its effect."""


class ServerError(RafterError):
    """The server refused the command: `code` is the first word of `message`, as in Redis."""

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.message = message
        self.code = message.partition(" ")[0]


class Unavailable(RafterError):
    """The command was not executed: no endpoint answered, or there is no leader for its key."""


class TimedOut(RafterError):
    """A read got no answer in time; it changed nothing."""


class UnknownOutcome(RafterError):
    """A write was sent and its answer is not known: it may or may not have been executed."""


class ReplyTooLarge(RafterError):
    """The reply to a read is over `reply_bytes_max`; the connection was closed."""


class EndpointError(ValueError):
    """An endpoint is not of the form `host:port`, `[address]:port` or `host`."""


class Endpoint(NamedTuple):
    """Where a server listens for clients."""

    host: str
    port: int

    def __str__(self) -> str:
        return format_address(self.host, self.port)


def parse_endpoints(text: str) -> list[Endpoint]:
    """Read a comma-separated list of endpoints; raise EndpointError, naming the faulty one.

    A port in the place of a host is a fault only if no other endpoint can serve.
    """
    endpoints = [_parse_endpoint(item.strip()) for item in text.split(",") if item.strip()]
    if not endpoints:
        raise EndpointError("no endpoint given: expected host:port[,host:port…]")
    faults = ports_as_hosts(endpoints)
    if len(faults) == len(endpoints):
        raise EndpointError(faults[0])
    return endpoints


def ports_as_hosts(endpoints: Sequence[Endpoint]) -> list[str]:
    """Return a message for each host that is a port. The resolver reads 7379 as 0.0.28.211."""
    return [
        f"{host!r} is a port, not a host: write host:port, such as 127.0.0.1:{host}"
        for host, _ in endpoints
        if _is_port(host)
    ]


def _is_port(text: str) -> bool:
    # isdecimal alone would let other scripts' digits through.
    return text.isascii() and text.isdecimal() and 0 < int(text) < 65536


def _parse_endpoint(item: str) -> Endpoint:
    try:
        host, port = split_address(item, PORT_DEFAULT)
    except AddressError as error:
        raise EndpointError(f"endpoint {item!r}: {error}; expected {HOST_PORT_FORM}") from None
    if not port:
        raise EndpointError(f"endpoint {item!r}: the port must be a number from 1 to 65535")
    return Endpoint(host, port)


class NotSentError(Exception):
    """The command was not sent completely, so it was not executed."""


class BrokenError(Exception):
    """The command was sent, but the connection closed or the reply was invalid."""


class DeadlineError(Exception):
    """The time of the call ran out while its reply was awaited."""


class Connection:
    """One socket and the parser of its replies; after an error it can only be closed."""

    __slots__ = ("_reader", "_reply_bytes_max", "_socket", "endpoint", "protocol")

    def __init__(
        self,
        endpoint: Endpoint,
        deadline: float,
        reply_bytes_max: int,
        tls: ssl.SSLContext | None = None,
        connected: socket.socket | None = None,
        addresses: Addresses | None = None,
    ) -> None:
        """Take over `connected`, or else connect to `addresses`, by default those of `look_up`."""
        self.endpoint = endpoint
        self.protocol = 2
        self._reply_bytes_max = reply_bytes_max
        self._reader = hiredis.Reader(replyError=ServerError, notEnoughData=Ellipsis)
        self._socket = connected or _open_socket(addresses or look_up(endpoint), deadline)
        if tls is not None:
            self._socket = _secured(self._socket, endpoint, deadline, tls)

    def close(self) -> None:
        self._socket.close()

    def is_stale(self) -> bool:
        """Return whether the peer closed it, or sent something unasked, while idle."""
        poll = select.poll()  # not select(): a program may have more than 1024 descriptors
        poll.register(self._socket, select.POLLIN)
        return bool(poll.poll(0))

    def greet(
        self,
        deadline: float,
        password: bytes | None = None,
        database: int = 0,
        user: bytes = DEFAULT_USER,
        name: bytes = CLIENT_NAME,
    ) -> None:
        """Log in, switch to RESP3 if the server knows it, and select the database.

        Raises BrokenError for an endpoint that cannot serve now, ServerError if it refuses us.
        """
        self._log_in(deadline, password, user, name)
        if database:
            reply = self.exchange(pack_command((b"SELECT", database)), deadline)
            if isinstance(reply, ServerError):
                raise reply

    def _log_in(self, deadline: float, password: bytes | None, user: bytes, name: bytes) -> None:
        credentials = () if password is None else (b"AUTH", user, password)
        reply = self.exchange(pack_command((b"HELLO", 3, *credentials, b"SETNAME", name)), deadline)
        if not isinstance(reply, ServerError):
            self.protocol = 3
            return
        if password is not None and _knows_no_resp3(reply):
            # Servers that know no RESP3 may know no users either.
            names = () if user == DEFAULT_USER else (user,)
            reply = self.exchange(pack_command((b"AUTH", *names, password)), deadline)
        if isinstance(reply, ServerError) and not _knows_no_resp3(reply):
            if reply.code in _REFUSAL_CODES:
                raise reply
            # Such as LOADING, or the error for one connection too many: try another endpoint.
            raise BrokenError(reply.message)

    def exchange(self, request: bytes, deadline: float) -> object:
        """Send one command and return its reply; a ServerError is returned, not raised."""
        try:
            self.send(request, deadline)
        except NotSentError:
            refusal = self._parting_error()
            if refusal is None:
                raise
            return refusal
        return self._receive(deadline)

    def exchange_many(self, requests: bytes, count: int, deadline: float) -> list[object]:
        """Send `count` commands at once and return their replies, in order; see `exchange`.

        Raises no NotSentError: some of the commands may have left.
        """
        try:
            self.send(requests, deadline)
        except NotSentError as error:
            refusal = self._parting_error()
            raise BrokenError(str(refusal or error)) from error
        return [self._receive(deadline) for _ in range(count)]

    def _parting_error(self) -> ServerError | None:
        """Return the error with which the server closed the connection while we were sending.

        It explains more than 'broken pipe' does: a value over the limit is refused like this.
        """
        try:
            reply = self._receive(time.monotonic() + _PARTING_SECONDS)
        except (BrokenError, DeadlineError, ReplyTooLarge):
            return None
        return reply if isinstance(reply, ServerError) else None

    def receive_bytes(self, deadline: float) -> bytes:
        """Return the next bytes unparsed. Raises DeadlineError and BrokenError."""
        try:
            self._socket.settimeout(_seconds_until(deadline))
            data = self._socket.recv(_RECEIVE_BYTES)
        except TimeoutError as error:
            raise DeadlineError from error
        except OSError as error:
            raise BrokenError(reason_of(error)) from error
        if not data:
            raise BrokenError("the server closed the connection")
        return data

    def send(self, request: bytes, deadline: float) -> None:
        """Send without waiting for a reply. Raises NotSentError."""
        unsent = memoryview(request)
        try:
            while unsent:
                self._socket.settimeout(_seconds_until(deadline))
                unsent = unsent[self._socket.send(unsent) :]
        # The server cannot execute a command that was not completely sent.
        except (TimeoutError, DeadlineError) as error:
            raise NotSentError("sending the command timed out") from error
        except OSError as error:
            raise NotSentError(reason_of(error)) from error

    def _receive(self, deadline: float) -> object:
        reader = self._reader
        received_bytes = 0
        while True:
            try:
                reply = reader.gets()
            except (hiredis.HiredisError, TypeError) as error:
                # TypeError: a map whose key is an array.
                raise BrokenError(f"the answer is not RESP: {error}") from error
            if isinstance(reply, hiredis.PushNotification):
                continue  # Out of band, and we subscribe to nothing.
            if reply is not Ellipsis:
                return reply
            data = self.receive_bytes(deadline)
            received_bytes += len(data)
            if received_bytes > self._reply_bytes_max:
                raise ReplyTooLarge(
                    f"{self.endpoint}: the reply is longer than {self._reply_bytes_max} bytes"
                )
            reader.feed(data)


def _knows_no_resp3(reply: ServerError) -> bool:
    return reply.code == "NOPROTO" or "unknown command" in reply.message.lower()


def look_up(endpoint: Endpoint) -> Addresses:
    """Return at least one address, in the time that the system's resolver takes. Raises OSError."""
    try:
        addresses = socket.getaddrinfo(endpoint.host, endpoint.port, type=socket.SOCK_STREAM)
    except UnicodeError as error:  # the resolver cannot even encode it
        raise OSError(f"{endpoint.host!r} cannot be a host name") from error
    if not addresses:
        raise OSError(f"{endpoint.host} has no address")
    return addresses


def _open_socket(addresses: Addresses, deadline: float) -> socket.socket:
    """Connect to the first of the addresses that accepts, all within `deadline`."""
    failure: OSError | None = None
    for family, kind, protocol, _, address in addresses:
        try:
            candidate = socket.socket(family, kind, protocol)
        except OSError as error:  # such as an address family this host does not have
            failure = error
            continue
        try:
            candidate.settimeout(_seconds_until(deadline))
            candidate.connect(address)
            candidate.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        except OSError as error:
            candidate.close()
            failure = error
        except BaseException:
            candidate.close()
            raise
        else:
            return candidate
    assert failure is not None
    raise failure


def _secured(
    plain: socket.socket, endpoint: Endpoint, deadline: float, tls: ssl.SSLContext
) -> socket.socket:
    """Do the TLS handshake. The result owns the socket, which is closed on errors."""
    try:
        plain.settimeout(_seconds_until(deadline))
        return tls.wrap_socket(plain, server_hostname=endpoint.host)
    except BaseException:
        plain.close()
        raise


def _seconds_until(deadline: float) -> float:
    """Return the remaining time. Raises DeadlineError at 0, which would mean 'do not block'."""
    remaining_seconds = deadline - time.monotonic()
    if remaining_seconds <= 0:
        raise DeadlineError
    return remaining_seconds


def reason_of(error: BaseException) -> str:
    """Say in a few words why an endpoint failed."""
    if isinstance(error, DeadlineError | TimeoutError):
        return "no answer in time"
    if type(error).__module__ == "ssl":  # which is slow to import, and mostly not needed
        return f"TLS: {_tls_reason(error)}"
    if isinstance(error, OSError) and error.strerror:
        return error.strerror.lower()
    return str(error) or type(error).__name__


def _tls_reason(error: BaseException) -> str:
    """Return OpenSSL's error text without its source location."""
    text = getattr(error, "verify_message", None) or getattr(error, "reason", None) or str(error)
    return _LIBRARY_POSITION.sub("", str(text)).replace("_", " ").lower()

"""A small HTTP/1.1 server for GET and HEAD, on the selectors loop of its caller.

It serves the health and the metrics of a node: one request for each connection, without a body.
Connections, the bytes of a request and the seconds of a connection are bounded. At the limit, a new
connection replaces the oldest idle one, so that slow or broken clients cannot block a probe.
"""

from __future__ import annotations

import io
import logging
import selectors
import socket
import time
from collections.abc import Callable
from http import HTTPStatus
from http.client import HTTPException, HTTPMessage, parse_headers
from typing import NamedTuple
from urllib.parse import parse_qs, unquote, urlsplit

from rafter_core.log_event import LogEvent
from rafterd.config.schema import HttpSection

logger = logging.getLogger(f"rafter.{__name__}")

RECEIVE_BYTES = 16384


class HttpRequest(NamedTuple):
    """A decoded request. The names of headers match in any letter case."""

    method: str
    path: str
    query: dict[str, list[str]]
    headers: HTTPMessage


class HttpResponse(NamedTuple):
    """The answer of a handler."""

    status: HTTPStatus
    body: bytes
    content_type: str = "text/plain; charset=utf-8"


HttpHandler = Callable[[HttpRequest], HttpResponse]
Clock = Callable[[], float]


class HttpError(Exception):
    """An error of the client. The answer has this status, and the text as its body."""

    def __init__(self, status: HTTPStatus, text: str) -> None:
        super().__init__(text)
        self.status = status


class HttpServer:
    """Accepts connections on a listening socket and answers their requests with `handler`.

    The server registers callbacks with the selector, as `select_loop.run_once` calls them. The
    owner of the loop also calls `expire`, at `next_deadline` or earlier. The server owns the
    listener. No method blocks.
    """

    def __init__(
        self,
        selector: selectors.BaseSelector,
        listener: socket.socket,
        handler: HttpHandler,
        limits: HttpSection,
        clock: Clock = time.monotonic,
    ) -> None:
        self.selector = selector
        self._listener = listener
        self._handler = handler
        self.limits = limits
        self._clock = clock
        self._is_accepting = False
        self._connections: set[_Connection] = set()
        listener.setblocking(False)
        self._accept_again()

    @property
    def connections(self) -> int:
        return len(self._connections)

    def next_deadline(self) -> float | None:
        """Return when the next connection expires, by the clock; None without connections."""
        return min((connection.deadline for connection in self._connections), default=None)

    def expire(self) -> None:
        """Close the connections that have expired, and accept new ones again."""
        now = self._clock()
        for connection in [each for each in self._connections if each.deadline <= now]:
            connection.close()
        self._accept_again()

    def close(self) -> None:
        """Close all connections and the listener."""
        for connection in list(self._connections):
            connection.close()
        if self._is_accepting:
            self.selector.unregister(self._listener)
            self._is_accepting = False
        self._listener.close()

    def close_descriptors(self) -> None:
        """Close the sockets alone: a child process shares the selector with its parent."""
        for connection in self._connections:
            connection.socket.close()
        self._listener.close()

    def _accept_again(self) -> None:
        if not self._is_accepting and self._listener.fileno() >= 0:
            self.selector.register(self._listener, selectors.EVENT_READ, self._on_listener)
            self._is_accepting = True

    def _on_listener(self, _mask: int) -> None:
        """Accept one connection at a time, so that a burst does not displace unread requests."""
        try:
            accepted, _address = self._listener.accept()
        except BlockingIOError:
            return
        except OSError as error:  # no free descriptor, or the client has already disconnected
            logger.warning(LogEvent("cannot accept HTTP connection", error=error))
            self._pause()
            return
        if len(self._connections) >= self.limits.connections_max:
            min(self._connections, key=lambda each: (each.is_sending, each.deadline)).close()
        accepted.setblocking(False)
        deadline = self._clock() + self.limits.request_seconds
        self._connections.add(_Connection(self, accepted, deadline))

    def _pause(self) -> None:
        self.selector.unregister(self._listener)
        self._is_accepting = False

    def forget(self, connection: _Connection) -> None:
        """Remove a closed connection, and accept again if descriptors had run out."""
        self._connections.discard(connection)
        self._accept_again()

    def respond(self, head: bytes) -> bytes:
        """Return the encoded answer to an encoded request."""
        is_head = head.startswith(b"HEAD ")
        try:
            response = self._handler(parse_request(head))
        except HttpError as error:
            response = HttpResponse(error.status, f"{error}\n".encode())
        except Exception:
            logger.exception(LogEvent("HTTP request failed"))
            response = HttpResponse(HTTPStatus.INTERNAL_SERVER_ERROR, b"internal error\n")
        return _encode(response, is_head=is_head)


class _Connection:
    """One connection: reads a request, writes the answer, waits until the client closes."""

    __slots__ = ("_is_answered", "_server", "_unread", "_unsent", "deadline", "socket")

    def __init__(self, server: HttpServer, accepted: socket.socket, deadline: float) -> None:
        self._server = server
        self.socket = accepted
        self.deadline = deadline
        self._unread = bytearray()
        self._unsent = memoryview(b"")
        self._is_answered = False
        server.selector.register(accepted, selectors.EVENT_READ, self._on_event)

    @property
    def is_sending(self) -> bool:
        """Whether a part of the answer is still unsent."""
        return bool(self._unsent)

    def close(self) -> None:
        """Close now. Unsent bytes are lost."""
        self._server.selector.unregister(self.socket)
        self.socket.close()
        self._server.forget(self)

    def _on_event(self, mask: int) -> None:
        try:
            if mask & selectors.EVENT_WRITE:
                self._send()
            else:
                self._receive()
        except BlockingIOError:
            return
        except OSError:  # the client has disconnected
            self.close()

    def _receive(self) -> None:
        data = self.socket.recv(RECEIVE_BYTES)
        if not data:
            self.close()
            return
        if self._is_answered:
            # Discard what follows the request. To close a socket with unread bytes would reset the
            # connection, and the client could lose the answer.
            return
        self._unread += data
        end = self._unread.find(b"\r\n\r\n")
        limit = self._server.limits.request_bytes_max
        if end > limit or (end < 0 and len(self._unread) > limit):
            text = f"the request is longer than {limit} bytes\n".encode()
            error = HttpResponse(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE, text)
            self._answer(_encode(error, is_head=False))
        elif end >= 0:
            self._answer(self._server.respond(bytes(self._unread[:end])))

    def _answer(self, data: bytes) -> None:
        self._is_answered = True
        self._unread.clear()
        self._unsent = memoryview(data)
        self._server.selector.modify(self.socket, selectors.EVENT_WRITE, self._on_event)
        self._send()

    def _send(self) -> None:
        sent = self.socket.send(self._unsent)
        self._unsent = self._unsent[sent:]
        if not self._unsent:
            self.socket.shutdown(socket.SHUT_WR)
            self._server.selector.modify(self.socket, selectors.EVENT_READ, self._on_event)


def parse_request(head: bytes) -> HttpRequest:
    """Parse a request line and headers, without the final blank line. Raises HttpError."""
    request_line, _, header_lines = head.partition(b"\r\n")
    parts = request_line.decode("latin-1").split(" ")
    if len(parts) != 3 or not parts[1].startswith("/"):
        raise HttpError(HTTPStatus.BAD_REQUEST, "malformed request line")
    method, target, version = parts
    if version not in {"HTTP/1.0", "HTTP/1.1"}:
        raise HttpError(HTTPStatus.HTTP_VERSION_NOT_SUPPORTED, "only HTTP/1.1 is supported")
    if method not in {"GET", "HEAD"}:
        raise HttpError(HTTPStatus.METHOD_NOT_ALLOWED, "only GET and HEAD are allowed")
    try:
        headers = parse_headers(io.BytesIO(header_lines))
    except HTTPException as error:
        raise HttpError(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE, str(error)) from error
    if headers.defects:
        raise HttpError(HTTPStatus.BAD_REQUEST, "malformed header")
    try:
        split = urlsplit(target)
        query = parse_qs(split.query, keep_blank_values=True, max_num_fields=100)
    except ValueError as error:
        raise HttpError(HTTPStatus.BAD_REQUEST, "malformed target") from error
    return HttpRequest(method, unquote(split.path), query, headers)


def _encode(response: HttpResponse, *, is_head: bool) -> bytes:
    lines = [
        f"HTTP/1.1 {response.status.value} {response.status.phrase}",
        f"Content-Type: {response.content_type}",
        f"Content-Length: {len(response.body)}",
        "Cache-Control: no-store",
        "Connection: close",
    ]
    if response.status == HTTPStatus.METHOD_NOT_ALLOWED:
        lines.append("Allow: GET, HEAD")
    head = "\r\n".join(lines).encode("latin-1") + b"\r\n\r\n"
    return head if is_head else head + response.body

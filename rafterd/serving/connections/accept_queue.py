"""Accepts the connections that wait at a listening socket, and paces them under overload.

uvloop accepts one in each iteration. Those of a saturated shard take tens of milliseconds, so many
clients that connect at once would wait for longer than their timeouts.

But starting a connection costs as much as dozens of commands, and clients that time out connect
again. So an overloaded shard starts them at a fixed rate per second of its CPU time. It prefers the
newest, whose clients still wait, and closes those that have left after a mere handshake.
"""

import asyncio
import logging
import select
import socket
from collections import deque
from collections.abc import Callable
from itertools import islice
from time import thread_time
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_kv.data.command_spec import Trait
from rafter_kv.resp.request_parser import RequestParser
from rafter_kv.resp.slow_parser import ParserLimits, ProtocolError
from rafter_kv.server.commands.table import commands_with

logger = logging.getLogger(f"rafter.{__name__}")

STARTS_MAX: Final = 64
"""Connections that one server starts in an iteration."""
_ACCEPTS_MAX: Final = 256
_POLLED_COUNT: Final = 16
_STORM_COUNT: Final = 256
"""So many waiting connections are paced even if no commands queue."""
_STARTS_PER_SECOND: Final = 500
_LASTING_STARTS_PER_SECOND: Final = 1300
_OLDEST_EVERY: Final = 4
"""One of so many paced starts goes to the oldest connection, which bounds its wait."""
_PAUSE_SECONDS: Final = 0.002
"""Between paced rounds. Each starts a connection, even if the shard only waits for its leaders."""
_PEEK_BYTES: Final = 2048
_PEEK: Final = int(socket.MSG_PEEK | socket.MSG_DONTWAIT)
_LIMITS: Final = ParserLimits(_PEEK_BYTES, _PEEK_BYTES, _PEEK_BYTES)
_TLS_HANDSHAKE: Final = b"\x16\x03"
_GREETINGS: Final = commands_with(Trait.LOGS_IN) | {b"SELECT", b"READONLY"}
_CLIENT_GREETINGS: Final = (b"SETNAME", b"SETINFO")


class AcceptQueue:
    """The protocol factory of one server. `connect` returns the protocol of a connection.

    `free_count` returns how many more connections the shard may have, which bounds the queue.
    While it `refuses_in_time`, more connections start: they will not time out and come again.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        connect: Callable[[], asyncio.Protocol],
        is_overloaded: Callable[[], bool],
        free_count: Callable[[], int],
        refuses_in_time: Callable[[], bool],
    ) -> None:
        self._loop = loop
        self._connect = connect
        self._is_overloaded = is_overloaded
        self._free_count = free_count
        self._refuses_in_time = refuses_in_time
        self._listeners: list[socket.socket] = []
        self._waiting: deque[socket.socket] = deque()
        self._starting: set[asyncio.Task[object]] = set()
        self._is_scheduled = False
        self._cpu_seconds = 0.0  # up to which the starts are used
        self._paced_count = 0
        self._greeting_digest = hash(b"")

    def watch(self, server: asyncio.Server) -> None:
        """Accept from the sockets of the server until `close`."""
        self._listeners = [each.dup() for each in server.sockets]

    def close(self) -> None:
        """Close the copies of the server's sockets, and the connections that have not started."""
        while self._listeners:
            self._listeners.pop().close()
        while self._waiting:
            self._waiting.pop().close()

    def __call__(self) -> asyncio.Protocol:
        """Return the protocol of a connection, and accept those that wait behind it."""
        for listener in self._listeners:
            space = max(STARTS_MAX, self._free_count() - len(self._starting)) - len(self._waiting)
            for _ in range(min(_ACCEPTS_MAX, space)):
                try:
                    self._waiting.append(listener.accept()[0])
                except OSError:  # none waits, or the loop's own attempt will report the error
                    break
        if self._waiting and not self._is_scheduled:
            self._cpu_seconds = thread_time()
            self._start_some()
        return self._connect()

    def _start_some(self) -> None:
        waiting = self._waiting
        if len(waiting) >= _STORM_COUNT or self._is_overloaded():
            self._start_paced()
        else:
            for _ in range(min(len(waiting), STARTS_MAX)):
                self._start(waiting.popleft())
        self._is_scheduled = bool(waiting)
        if waiting:
            self._loop.call_later(_PAUSE_SECONDS if self._is_overloaded() else 0, self._start_some)

    def _start_paced(self) -> None:
        waiting = self._waiting
        rate = _LASTING_STARTS_PER_SECOND if self._refuses_in_time() else _STARTS_PER_SECOND
        count = int((thread_time() - self._cpu_seconds) * rate)
        self._cpu_seconds += count / rate
        self._close_departed()
        for _ in range(min(max(1, count), len(waiting), STARTS_MAX)):
            self._paced_count += 1
            self._start(waiting.pop() if self._paced_count % _OLDEST_EVERY else waiting.popleft())

    def _close_departed(self) -> None:
        """Close the oldest connections while their clients have left after a mere handshake."""
        waiting = self._waiting
        for _ in range(0, min(len(waiting), _ACCEPTS_MAX), _POLLED_COUNT):
            oldest, poll = [*islice(waiting, _POLLED_COUNT)], select.poll()
            for stream in oldest:
                poll.register(stream, select.POLLRDHUP)
            ended = dict(poll.poll(0))
            for stream in oldest:
                if stream.fileno() not in ended or not self._has_only_greeted(stream):
                    return
                waiting.popleft().close()

    def _has_only_greeted(self, stream: socket.socket) -> bool:
        try:
            data = stream.recv(_PEEK_BYTES, _PEEK)
        except OSError:
            return True
        digest = hash(data)  # the bytes may contain a password
        if digest != self._greeting_digest and not _only_greets(data):
            return False
        self._greeting_digest = digest
        return True

    def _start(self, stream: socket.socket) -> None:
        task = self._loop.create_task(self._loop.connect_accepted_socket(self._connect, stream))
        self._starting.add(task)
        task.add_done_callback(self._started)

    def _started(self, task: asyncio.Task[object]) -> None:
        self._starting.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            logger.warning(LogEvent("cannot accept client connection", error=error))


def _only_greets(data: bytes) -> bool:
    """Return whether input has no command that outlasts its connection, or asks for anything."""
    if data.startswith(_TLS_HANDSHAKE):
        return True
    try:
        commands = RequestParser(_LIMITS).feed(data)
    except ProtocolError:
        return False
    return len(data) < _PEEK_BYTES and all(
        name.upper() in _GREETINGS
        or (name.upper() == b"CLIENT" and b"".join(rest[:1]).upper() in _CLIENT_GREETINGS)
        for name, *rest in commands
    )

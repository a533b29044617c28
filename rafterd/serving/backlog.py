"""Accepts the connections that wait at a listener together.

uvloop accepts one in each iteration. Those of a saturated shard take tens of milliseconds, so many
clients that connect at once would wait for longer than their timeouts.
"""

import asyncio
import logging
from collections.abc import Callable
from socket import socket
from typing import Final

from rafter_core.log_event import LogEvent

logger = logging.getLogger(f"rafter.{__name__}")

ACCEPTS_MAX: Final = 64
"""Further connections that one socket accepts in an iteration."""


class Backlog:
    """The protocol factory of one server. `connect` returns the protocol of a connection."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, connect: Callable[[], asyncio.Protocol]
    ) -> None:
        self._loop = loop
        self._connect = connect
        self._listeners: list[socket] = []
        self._starting: set[asyncio.Task[object]] = set()

    def watch(self, server: asyncio.Server) -> None:
        """Accept from the sockets of the server until `close`."""
        self._listeners = [each.dup() for each in server.sockets]

    def close(self) -> None:
        """Close the copies of the server's sockets."""
        while self._listeners:
            self._listeners.pop().close()

    def __call__(self) -> asyncio.Protocol:
        """Return the protocol of a connection, and accept those that wait behind it."""
        for listener in self._listeners:
            for _ in range(ACCEPTS_MAX):
                try:
                    stream, _ = listener.accept()
                except OSError:  # none waits, or the loop's own attempt will report the error
                    break
                starting = self._loop.connect_accepted_socket(self._connect, stream)
                task = self._loop.create_task(starting)
                self._starting.add(task)
                task.add_done_callback(self._started)
        return self._connect()

    def _started(self, task: asyncio.Task[object]) -> None:
        self._starting.discard(task)
        error = None if task.cancelled() else task.exception()
        if error is not None:
            logger.warning(LogEvent("cannot accept client connection", error=error))

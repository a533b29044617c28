"""Carries the waits of an asyncio client over one connection; see `socket_protocol`."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import socket
from collections.abc import Awaitable, Callable
from typing import Any

from rafterd.library.api.socket_calls import GRACE_SECONDS, Sending
from rafterd.library.api.socket_protocol import LENGTH, frame
from rafterd.library.api.values import unpack_value


class SharedWaits:
    """The connection is open while it has `users`. `connect(seconds)` returns a new one."""

    def __init__(self, connect: Callable[[float], Awaitable[socket.socket]]) -> None:
        self.users = 0
        self._connect = connect
        self._connecting = asyncio.Lock()
        self._stream: _Stream | None = None

    async def reply_to(self, sending: Sending) -> list[Any]:
        """Send a request, and return its reply. Raises OSError, and what `connect` raises."""
        self.users += 1
        try:
            async with asyncio.timeout(sending.left_seconds + GRACE_SECONDS):
                async with self._connecting:
                    if self._stream is None or self._stream.writer.is_closing():
                        connection = await self._connect(sending.left_seconds)
                        self._stream = _Stream(*await asyncio.open_unix_connection(sock=connection))
                return await self._stream.exchange(sending.frame())
        finally:
            self.users -= 1
            if self._stream is not None and not self.users:
                self._stream.writer.transport.abort()


class _Stream:
    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.writer = writer
        self._numbers = itertools.count()
        self._replies: dict[int, asyncio.Future[bytes | None]] = {}
        self._reading = asyncio.create_task(self._read(reader))

    async def exchange(self, request: bytes) -> list[Any]:
        number = next(self._numbers)
        arrival = self._replies[number] = asyncio.get_running_loop().create_future()
        try:
            self.writer.write(frame(number, request))
            packed = await arrival
        finally:
            if self._replies.pop(number, None) and not self.writer.is_closing():
                self.writer.write(frame(number, None))
        if packed is None:
            raise ConnectionResetError("the connection was closed")
        reply: list[Any] = unpack_value(packed[LENGTH.size :])
        return reply

    async def _read(self, reader: asyncio.StreamReader) -> None:
        with contextlib.suppress(OSError, EOFError):
            while True:
                (size,) = LENGTH.unpack(await reader.readexactly(LENGTH.size))
                self._deliver(*unpack_value(await reader.readexactly(size)))
        self.writer.transport.abort()
        for number in [*self._replies]:
            self._deliver(number, None)

    def _deliver(self, number: int, reply: bytes | None) -> None:
        arrival = self._replies.pop(number, None)
        if arrival is not None and not arrival.done():
            arrival.set_result(reply)

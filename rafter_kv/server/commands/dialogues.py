"""Rare, long commands that run as tasks, and are themselves clients of this or another server."""

from __future__ import annotations

import importlib
import socket
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Final, cast

from rafter_core.sessions.completion import deliver
from rafter_kv.resp.reply_encoding import error_text
from rafter_kv.results import CommandError, is_error
from rafter_kv.server.front_end.acl.user import INTERNAL
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING
from rafter_kv.server.front_end.wait_reasons import WaitReason

if TYPE_CHECKING:
    import asyncio as asyncio  # noqa: PLC0414 - re-exported

    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection
else:

    class _LazyAsyncio:
        """The supervisor checks ACL rules against the commands, and must not load asyncio."""

        def __getattr__(self, name: str) -> object:
            return getattr(importlib.import_module("asyncio"), name)

    asyncio = _LazyAsyncio()

POLL_SECONDS: Final = 0.005
_CHUNK_BYTES: Final = 256 << 10

_tasks: Final[set[asyncio.Task[None]]] = set()
"""At most one for each connection. The event loop only has weak references to them."""


def is_connected(connection: ClientConnection) -> bool:
    """Return whether a client is still connected."""
    return connection.client_id in connection.front_end.clients.connections


def run_as_task(connection: ClientConnection, work: Callable[[], Awaitable[Result]]) -> Result:
    """Answer the present command with the result of `work`, or with its CommandError.

    It starts when earlier commands are answered, and later ones wait. Not for use within MULTI.
    """
    slot, position = connection.own_slot(), connection.current_position
    hold = connection.hold(WaitReason.COMMAND)

    async def run() -> None:
        result: Result = "-ERR the command was aborted; see the node's log"
        try:
            while slot.waiting > 1 or connection.unanswered_commands > len(slot.replies):
                if not is_connected(connection):
                    return
                await asyncio.sleep(POLL_SECONDS)
            result = await work()
        except CommandError as error:
            result = error.line
        finally:
            deliver((slot,), (position,), (result,))
            hold.end()

    task = asyncio.get_running_loop().create_task(run())
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return PENDING


async def connect_to_shard(connection: ClientConnection) -> socket.socket:
    """Return a new connection to the shard of a client, with all permissions. Raises OSError.

    It counts against the limit of connections.
    """
    ours, theirs = socket.socketpair()
    inner = type(connection)(connection.front_end, False)
    loop = asyncio.get_running_loop()
    await loop.connect_accepted_socket(lambda: cast("asyncio.Protocol", inner), ours)
    inner.accept_login(INTERNAL)
    # With a queue of pushes it never moves to another shard, which would look its user up by name.
    inner.push(b"")
    return theirs


class Dialogue:
    """A client of RESP2. Raises OSError, also after `timeout_seconds` without progress."""

    def __init__(
        self, streams: tuple[asyncio.StreamReader, asyncio.StreamWriter], timeout_seconds: float
    ) -> None:
        self._reader, self._writer = streams
        self._timeout_seconds = timeout_seconds

    def close(self) -> None:
        """Close the connection at once."""
        self._writer.transport.abort()

    async def send(self, command: Sequence[bytes]) -> None:
        """Send a command, a long one in chunks."""
        unsent = b"*%d\r\n" % len(command)
        for argument in command:
            unsent += b"$%d\r\n" % len(argument)
            for start in range(0, len(argument), _CHUNK_BYTES):
                unsent += argument[start : start + _CHUNK_BYTES]
                if len(unsent) >= _CHUNK_BYTES:
                    await self._write(unsent)
                    unsent = b""
            unsent += b"\r\n"
        await self._write(unsent)

    async def _write(self, data: bytes) -> None:
        if self._writer.is_closing():
            raise ConnectionError("the connection was closed")
        self._writer.write(data)
        async with asyncio.timeout(self._timeout_seconds):
            await self._writer.drain()
        await asyncio.sleep(0)

    async def line(self) -> str:
        """Return the next line, of 64 KiB at most: all that is read of a foreign server."""
        try:
            async with asyncio.timeout(self._timeout_seconds):
                return error_text((await self._reader.readuntil(b"\r\n"))[:-2])
        except (EOFError, asyncio.LimitOverrunError) as error:
            raise ConnectionError("the reply is incomplete") from error

    async def reply(self) -> Result:
        """Return the next reply of a trusted peer. Raises CommandError if it is an error."""
        line = await self.line()
        if is_error(line):
            raise CommandError(line)
        if line[0] == "+":
            return line
        number = int(line[1:])
        if line[0] == ":":
            return number
        if number < 0:
            return None
        if line[0] == "*":
            return [await self.reply() for _ in range(number)]
        try:
            async with asyncio.timeout(self._timeout_seconds):
                data = await self._reader.readexactly(number)
        except EOFError as error:
            raise ConnectionError("the reply is incomplete") from error
        await self.line()
        return data

    async def call(self, *commands: Sequence[bytes]) -> list[Result]:
        """Send commands in one pipeline, and return their replies; see `reply`."""
        for command in commands:
            await self.send(command)
        return [await self.reply() for _ in commands]

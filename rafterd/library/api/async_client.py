"""Lets the workers of an ASGI server, or any asyncio program of the same user, use a local node."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import time
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any, Final, Self, TypeVar, cast

from rafter_storage.portable import MSG_NOSIGNAL
from rafterd.library.api.calls import result_before
from rafterd.library.api.config import check_group
from rafterd.library.api.errors import GroupError, NodeClosed, NotExecuted
from rafterd.library.api.group import check_command
from rafterd.library.api.machine import Result
from rafterd.library.api.pending import ByteBudget
from rafterd.library.api.shared_waits import SharedWaits
from rafterd.library.api.socket_calls import (
    GRACE_SECONDS,
    POLL_SECONDS,
    RECEIVE_BYTES,
    RECONNECT_SECONDS,
    Connections,
    RemoteGroup,
    Sending,
    must_poll,
    reply_in,
    value_in,
)
from rafterd.library.api.socket_protocol import NO_ROOM_TO_WAIT, SHARE
from rafterd.library.api.status import GroupStatus

T = TypeVar("T")

CALLS_MAX: Final = 32
"""How many calls of a client are in flight, besides waits. The node's connections are limited."""
SEPARATE_WAITS_MAX: Final = 8
"""How many waits of a client have connections of their own. All further ones share one."""


class AsyncNodeClient(Connections):
    """A `NodeClient` whose calls are awaited. It may be made before a fork and without a loop."""

    def __init__(self, path: Path | str) -> None:
        super().__init__(path, CALLS_MAX)
        self._turns = ByteBudget(CALLS_MAX)  # each call counts as one
        self._separate_waits = 0
        self._shared = SharedWaits(self._share)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the idle connections."""
        self._close_idle()

    def group(self, number: int) -> AsyncClientGroup:
        """Return a group that the node's program opens. Its first call ties it to that group."""
        check_group(number)
        return AsyncClientGroup(self, number)

    async def find_group(self, number: int, *, timeout: float = 60.0) -> AsyncClientGroup:
        """See `Node.find_group`."""
        sending = Sending(self, "find_group", None, {"number": number, "timeout": timeout})
        try:
            await self._wait(sending)
        except NotExecuted as error:
            if not must_poll(error):
                raise
            sending.result(await self._exchange(sending), object)
        return self.group(number)

    async def status(self) -> list[GroupStatus]:
        return await self._request(list[GroupStatus], "status", None)

    async def metrics(self) -> Mapping[str, float]:
        return await self._request(dict[str, Any], "metrics", None)

    async def _request(
        self, returns: type[T], name: str, group: RemoteGroup | None, /, **arguments: object
    ) -> T:
        sending = Sending(self, name, group, arguments)
        if not self._turns.take_now(1):
            try:
                async with asyncio.timeout(sending.left_seconds):
                    await self._turns.take(1)
            except TimeoutError:
                raise NotExecuted("no answer in time: too many calls wait") from None
        try:
            return sending.result(await self._exchange(sending), returns)
        finally:
            self._turns.give_back(1)

    async def _wait(self, sending: Sending) -> Any:  # noqa: ANN401 - a value of any kind
        """Make a call that may take long, without a turn. For its errors, see `must_poll`."""
        if self._separate_waits < SEPARATE_WAITS_MAX:
            self._separate_waits += 1
            try:
                return sending.result(await self._exchange(sending), object)
            finally:
                self._separate_waits -= 1
        if not self._shared.users:  # the event loop may be another by now
            self._shared = SharedWaits(self._share)
        try:
            reply = await self._shared.reply_to(sending)
        except OSError as failure:
            raise sending.unanswered(failure) from failure
        return sending.result(reply, object)

    async def _share(self, timeout: float) -> socket.socket:
        """Return a connection for many waits. Raises NotExecuted if the node has no room."""
        connection = await self._send(Sending(self, SHARE, None, {"timeout": timeout}))
        try:
            refusal, *_ = await _receive(connection)
        except BaseException:
            connection.close()
            raise
        if refusal:
            self._keep(connection)
            raise NotExecuted(NO_ROOM_TO_WAIT)
        return connection

    async def _exchange(self, sending: Sending) -> list[Any]:
        connection = await self._send(sending)
        with sending.receiving(connection):
            return await _receive(connection, sending.left_seconds + GRACE_SECONDS)

    async def _send(self, sending: Sending) -> socket.socket:
        """Send a request, and return its connection. An incomplete one is never executed."""
        while True:
            connection, is_new = sending.connection()
            try:
                if is_new:
                    connection.setblocking(False)
                    self._connect(connection)
                    self._greeted(await _receive(connection, sending.left_seconds + GRACE_SECONDS))
                # The node has read all earlier requests, so the connection has room for a start.
                request = sending.frame()
                if rest := memoryview(request)[connection.send(request, MSG_NOSIGNAL) :]:
                    async with asyncio.timeout(sending.left_seconds + GRACE_SECONDS):
                        await asyncio.get_running_loop().sock_sendall(connection, rest)
            except BaseException as error:  # noqa: BLE001 - it is raised again unless it passes
                await asyncio.sleep(sending.pause_after(error, connection, is_new))
            else:
                return connection


class AsyncClientGroup(RemoteGroup):
    """A group behind an `AsyncNodeClient`, with the guarantees and errors of a `Group`."""

    _client: AsyncNodeClient

    async def status(self) -> GroupStatus:
        return await self._client._request(GroupStatus, "status", self)

    async def propose(self, command: bytes, *, timeout: float = 5.0) -> Result:
        """See `Group.propose`."""
        call = self._client._request(
            object, "propose", self, command=check_command(command), timeout=timeout
        )
        return cast("Result", await call)

    async def catch_up(self, *, timeout: float = 5.0) -> None:
        """See `Group.catch_up`."""
        await self._client._request(object, "catch_up", self, timeout=timeout)

    async def read(self, question: object, *, stale: bool = False, timeout: float = 5.0) -> Result:
        """See `Group.read`."""
        call = self._client._request(
            object, "read", self, question=question, stale=stale, timeout=timeout
        )
        return cast("Result", await call)

    async def wait_for(
        self, question: object, condition: Callable[[Any], object] = bool, *, timeout: float = 60.0
    ) -> Result:
        """See `Group.wait_for`."""
        seen, end_seconds = -1, time.monotonic() + timeout
        while True:
            client, arguments = (
                self._client,
                {"question": question, "seen": seen, "timeout": timeout},
            )
            try:
                seen, answer = await client._wait(Sending(client, "_next_answer", self, arguments))
            except NotExecuted as error:
                if not must_poll(error):
                    raise
                seen, answer = -1, await self.read(question, stale=True, timeout=timeout)
            if condition(answer):
                return cast("Result", answer)
            if seen < 0:
                await asyncio.sleep(min(POLL_SECONDS, timeout))
            timeout = end_seconds - time.monotonic()
            if timeout <= 0:
                raise NotExecuted("the condition was not met in time")

    async def while_leading(self, task: Callable[[int], Awaitable[T]]) -> T:
        """See `Group.while_leading`. Of all clients of a node, one at a time runs its task.

        Once the node has answered, the call continues through its restarts.
        """

        async def lead(term: int) -> T:
            try:
                return await task(term)
            except GroupError as error:
                if self._may_pass(error):  # a call may notice a restart before the watch does
                    await asyncio.sleep(GRACE_SECONDS)
                raise

        while True:
            with contextlib.ExitStack() as held:
                try:
                    term, connection = await self._campaign(held)
                except GroupError as error:
                    if not self._may_pass(error):
                        raise
                else:
                    if results := await result_before(lead(term), _wait_deposed(connection)):
                        return results[0]
            await asyncio.sleep(RECONNECT_SECONDS)

    async def _campaign(self, held: contextlib.ExitStack) -> tuple[int, socket.socket]:
        """Return the term once elected, and the connection on which its end will be reported."""
        client = self._client
        await self.status()  # ties the handle to its group, also on a node that never leads
        connection = held.enter_context(
            await client._send(Sending(client, "_wait_elected", self, {}))
        )
        try:
            term = value_in(await _receive(connection), self)
            request = Sending(client, "_wait_deposed", self, {"term": term})
            await asyncio.get_running_loop().sock_sendall(connection, request.frame())
        except OSError as error:
            raise NodeClosed(f"the node at {client.path} has stopped") from error
        return term, connection


async def _wait_deposed(connection: socket.socket) -> None:
    with contextlib.suppress(OSError, GroupError):
        await _receive(connection)


async def _receive(connection: socket.socket, seconds: float | None = None) -> list[Any]:
    """Return the next reply. Raises OSError, which is a TimeoutError after `seconds`.

    `sock_recv` within `asyncio.timeout` would cost twice as much.
    """
    data, loop, descriptor = bytearray(), asyncio.get_running_loop(), connection.fileno()
    arrival: asyncio.Future[list[Any] | Exception] = loop.create_future()

    def end(outcome: list[Any] | Exception) -> None:
        if not arrival.done():
            arrival.set_result(outcome)

    def read() -> None:
        try:
            if reply := reply_in(data, connection.recv(RECEIVE_BYTES)):
                end(reply)
        except BlockingIOError:
            pass
        except Exception as error:  # noqa: BLE001 - the caller gets it
            end(error)

    loop.add_reader(descriptor, read)
    timer = None if seconds is None else loop.call_later(seconds, end, TimeoutError())
    try:
        outcome = await arrival
    finally:
        loop.remove_reader(descriptor)
        if timer is not None:
            timer.cancel()
    if isinstance(outcome, Exception):
        raise outcome
    return outcome

"""Open-loop clients: requests arrive at random times, however many are still unanswered."""

from __future__ import annotations

import asyncio
import contextlib
import math
import random
from collections import deque
from typing import NamedTuple, cast

import hiredis

from tests.support import raw_client
from tests.support.ports import HOST

TIMEOUT_SECONDS = 1.0
ATTEMPTS = 3
DRAIN_SECONDS_MAX = 15.0
POOL_CONNECTIONS = 2000
SHARED_CONNECTIONS = 50
GREETING = raw_client.request(b"CLIENT", b"SETNAME", b"bench")


class Connection(asyncio.Protocol):
    """Pipelines commands."""

    transport: asyncio.Transport

    def __init__(self) -> None:
        self._reader = hiredis.Reader()
        self._replies: deque[asyncio.Future[bool]] = deque()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not False:
            if self._replies and not (future := self._replies.popleft()).done():
                future.set_result(not isinstance(reply, hiredis.ReplyError))

    def connection_lost(self, _error: Exception | None) -> None:
        for future in self._replies:
            if not future.done():
                future.set_exception(ConnectionResetError())

    async def call(self, command: bytes) -> bool:
        """Return whether the reply is no error. Raises OSError."""
        if self.transport.is_closing():
            raise ConnectionResetError
        self._replies.append(asyncio.get_running_loop().create_future())
        self.transport.write(command)
        return await self._replies[-1]


class Clients:
    """The connections of an application that always sends the same command."""

    def __init__(self, port: int, command: bytes) -> None:
        self._port, self._command = port, command
        self._open: list[Connection] = []

    async def start(self) -> None:
        """Open the first connections."""
        self._open = [await self._connect() for _ in range(SHARED_CONNECTIONS)]

    async def request(self) -> bool:
        """Return whether the application gets a result."""
        raise NotImplementedError

    def close(self) -> None:
        """Close the connections, once no request runs."""
        for connection in self._open:
            connection.transport.abort()

    async def _connect(self) -> Connection:
        return (await asyncio.get_running_loop().create_connection(Connection, HOST, self._port))[1]


class Shared(Clients):
    """A few connections that pipeline all requests and never time out, as in ioredis."""

    async def request(self) -> bool:
        try:
            return await random.choice(self._open).call(self._command)
        except OSError:
            return False


class Pool(Clients):
    """A connection for each request, as in redis-py.

    After a timeout it closes, and the request is retried. An error reply or a full pool fails it.
    """

    _in_use = 0

    async def request(self) -> bool:
        if self._in_use >= POOL_CONNECTIONS:
            return False
        self._in_use += 1
        try:
            for _ in range(ATTEMPTS):
                with contextlib.suppress(OSError):  # TimeoutError is one
                    return await self._attempt()
            return False
        finally:
            self._in_use -= 1

    async def _attempt(self) -> bool:
        connection = self._open.pop() if self._open else None
        try:
            if connection is None:
                async with asyncio.timeout(TIMEOUT_SECONDS):
                    connection = await self._connect()
                    await connection.call(GREETING)
            async with asyncio.timeout(TIMEOUT_SECONDS):
                is_result = await connection.call(self._command)
        except BaseException:
            if connection is not None:
                connection.transport.close()
            raise
        self._open.append(connection)
        return is_result


class Point(NamedTuple):
    """The outcome of a run. Rates are per second."""

    offered: float
    goodput: float
    p99_seconds: float
    """From arrival to result, with retries. NaN if there was no result."""


async def offer(clients: Clients, rate: float, seconds: float, *, drains: bool = False) -> Point:
    """Let requests arrive at a mean rate, and count the second half of that time.

    With `drains`, count all the time until the last reply instead.
    """
    now, draw = asyncio.get_running_loop().time, random.Random(1)
    await clients.start()
    due = now()
    begin, end = due if drains else due + seconds / 2, due + seconds
    arrivals, latencies, tasks = 0, list[float](), set[asyncio.Task[None]]()

    async def request(arrival: float) -> None:
        if await clients.request() and now() >= begin:
            latencies.append(now() - arrival)

    while (present := now()) < end:
        while due <= present:
            tasks.add(task := asyncio.create_task(request(due)))
            task.add_done_callback(tasks.discard)
            arrivals += due >= begin
            due += draw.expovariate(rate)
        await asyncio.sleep(0.001)
    if drains and tasks:
        await asyncio.wait(tasks, timeout=DRAIN_SECONDS_MAX)
    goodput = len(latencies) / (now() - begin)
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    clients.close()
    p99 = sorted(latencies)[len(latencies) * 99 // 100] if latencies else math.nan
    return Point(arrivals / (end - begin), goodput, p99)


async def capacity(clients: Clients, seconds: float) -> float:
    """Return the results per second of 100 callers that each wait for theirs."""
    now = asyncio.get_running_loop().time
    await clients.start()
    began = now()

    async def call() -> int:
        results = 0
        while now() < began + seconds:
            results += await clients.request()
        return results

    with contextlib.closing(clients):
        async with asyncio.timeout(seconds + 60):
            return sum(await asyncio.gather(*(call() for _ in range(100)))) / (now() - began)

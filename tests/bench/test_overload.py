"""The overload benchmark keeps offering its load, and counts only results."""

import asyncio
import contextlib
import math

import pytest

from bench.overload import load
from bench.overload.plot import plot
from tests.support.ports import HOST


def test_requests_keep_arriving_while_none_is_answered() -> None:
    class Silent(load.Clients):
        requests = 0

        async def start(self) -> None:
            pass

        async def request(self) -> bool:
            self.requests += 1
            return await asyncio.Event().wait()

    clients = Silent(0, b"")
    point = asyncio.run(load.offer(clients, 2000, 0.3))
    assert clients.requests > 1
    assert point.goodput == 0
    assert math.isnan(point.p99_seconds)
    assert plot({"Pool": {"rafter": [point._replace(offered=2)]}}).count("<circle") == 1


@pytest.mark.parametrize(
    ("replies", "is_result"),
    [([b"", b":1\r\n"], True), ([b"-BUSY\r\n"], False), ([b""] * load.ATTEMPTS, False)],
)
def test_a_pool_retries_after_a_lost_connection_but_not_after_an_error(
    replies: list[bytes], is_result: bool
) -> None:
    left = [*replies]

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer):
            await reader.readuntil(load.GREETING)
            writer.write(b"+OK\r\n")
            await reader.readline()
            writer.write(left.pop(0))

    async def main() -> bool:
        async with await asyncio.start_server(serve, HOST, 0) as server:
            port = server.sockets[0].getsockname()[1]
            with contextlib.closing(load.Pool(port, b"INCR a\r\n")) as pool:
                return await pool.request()

    assert (asyncio.run(main()), left) == (is_result, [])

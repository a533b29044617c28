"""No loop iteration runs more than a turn of commands and messages, wherever they come from."""

import asyncio
from collections import Counter
from functools import wraps

import pytest

from rafter_core.slices import Slices
from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.connection.gone_client import GoneClient
from rafter_kv.server.front_end.message_hub import (
    BYTES_MAX,
    CHANNEL,
    PATTERN,
    MessageHub,
    Subscriber,
)
from rafter_kv.server.front_end.overload.turns import CLIENTS_TURN_SECONDS
from tests.kv.fake_front_end import FakeFrontEnd
from tests.support.raw_client import request

COUNT = 100
PUBLISHES = [request(b"PUBLISH", b"news", b"%d" % number) for number in range(COUNT)]


def on_a_loop(test):
    return wraps(test)(lambda **arguments: asyncio.run(test(**arguments)))


class Socket(GoneClient):
    def __init__(self) -> None:
        super().__init__(lambda _: None)
        self.written = b""

    def write(self, data) -> None:
        self.written += data

    def get_extra_info(self, name, default=None):
        return default

    def set_write_buffer_limits(self, high=None, low=None) -> None:
        pass


class Bench(Subscriber):
    """A subscriber for which each message takes a quarter of a turn, as does each INFO."""

    def __init__(self) -> None:
        super().__init__(answers_for_shard=False)
        self.seconds, self.iteration = 1.0, 0
        self.work: Counter[int] = Counter()
        self.received: list[int] = []
        front = self.front = FakeFrontEnd(groups=1)
        loop = asyncio.get_running_loop()
        front.slices = Slices(loop.call_soon, front.errors.append, lambda: self.seconds)
        front.messages = MessageHub(front.slices)
        front.messages.subscribe(self, CHANNEL, b"news")
        front.server_info = self.server_info  # type: ignore[method-assign]

    def server_info(self, groups=None, *, with_commands=False):
        self.spend()
        return {}

    def spend(self) -> None:
        self.seconds += CLIENTS_TURN_SECONDS / 4
        self.work[self.iteration] += 1

    def push(self, data: bytes) -> None:
        self.spend()
        self.received.append(int(data.split()[-1]))

    def send(self, data: bytes) -> Socket:
        connection, socket = RespConnection(self.front), Socket()
        connection.connection_made(socket)
        connection.data_received(data)
        return socket

    async def finish(self) -> None:
        for _ in range(10 * COUNT):
            await asyncio.sleep(0)
            self.iteration += 1
        assert self.work.total() == COUNT
        assert max(self.work.values()) <= 12
        assert not self.front.errors


@pytest.mark.parametrize(
    ("before", "after"),
    [(b"", b""), (request(b"SET", b"a", b"1"), b""), (request(b"MULTI"), request(b"EXEC"))],
    ids=["a pipeline", "behind a write", "a transaction"],
)
@on_a_loop
async def test_the_publications_of_one_read_yield_and_keep_their_order(before, after):
    bench = Bench()
    socket = bench.send(before + b"".join(PUBLISHES) + after + request(b"PING"))
    await bench.finish()
    assert bench.received == [*range(COUNT)]
    assert socket.written.endswith(b":1\r\n" * COUNT + b"+PONG\r\n")


@pytest.mark.parametrize("is_transaction", [False, True])
@on_a_loop
async def test_other_server_commands_yield_too(is_transaction):
    bench, data = Bench(), request(b"INFO", b"none") * COUNT
    socket = bench.send(request(b"MULTI") + data + request(b"EXEC") if is_transaction else data)
    await bench.finish()
    assert socket.written.endswith(b"$0\r\n\r\n" * COUNT)


@on_a_loop
async def test_many_connections_share_one_turn():
    bench = Bench()
    sockets = [bench.send(request(b"INFO", b"none")) for _ in range(COUNT)]
    await bench.finish()
    assert {socket.written for socket in sockets} == {b"$0\r\n\r\n"}


@on_a_loop
async def test_a_publication_does_not_overtake_the_waiting_messages_of_the_server():
    bench = Bench()
    for number in range(COUNT - 1):
        bench.front.messages.tell(b"news", b"%d" % number)
    bench.send(PUBLISHES[-1])
    await bench.finish()
    assert bench.received == [*range(COUNT)]
    assert bench.front.messages.queue.size_bytes == 0


@on_a_loop
async def test_a_message_yields_between_its_patterns_and_its_publisher_lets_others_pass():
    bench = Bench()
    hub = bench.front.messages
    for number in range(COUNT // 4):
        hub.subscribe(bench, PATTERN, b"*" * (1 + number) + b"x")
    channel = b"x" * 20_000
    first = bench.send(b"".join(request(b"PUBLISH", channel, word) for word in (b"1", b"3", b"4")))
    await asyncio.sleep(0)
    hub.tell(channel, b"2")
    await bench.finish()
    assert bench.received == sorted(bench.received)
    assert first.written == b":25\r\n" * 3


@pytest.mark.slow
@on_a_loop
async def test_a_full_backlog_slows_the_server_down_and_loses_none_of_its_messages():
    bench, padding = Bench(), b" " * (1 << 20)
    for number in range(COUNT):
        bench.front.messages.tell(b"news", b"%b%d" % (padding, number))
        assert bench.front.messages.queue.size_bytes < BYTES_MAX + 2 * len(padding)
    for _ in range(COUNT):
        await asyncio.sleep(0)
    assert bench.received == [*range(COUNT)]

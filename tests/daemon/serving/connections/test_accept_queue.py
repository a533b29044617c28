"""Many clients connect at once to an overloaded shard."""

import asyncio
import contextlib
import socket

import uvloop

from rafterd.serving.connections.accept_queue import AcceptQueue


def served(closing, staying):
    """Return what reaches the server, in order, of clients that connect before its loop runs."""
    received = []

    class Recorder(asyncio.Protocol):
        def connection_made(self, transport):
            self.transport = transport

        def data_received(self, data):
            received.append(data)
            self.transport.close()

    async def run():
        loop = asyncio.get_running_loop()
        queue = AcceptQueue(loop, Recorder, lambda: True, lambda: 1000, lambda: False)
        async with await loop.create_server(queue, "127.0.0.1", 0) as server:
            queue.watch(server)
            with contextlib.closing(queue), contextlib.ExitStack() as clients:
                for data in [b"PING\r\n", *closing, *staying]:
                    client = socket.create_connection(server.sockets[0].getsockname())
                    clients.enter_context(client).sendall(data)
                    if data in closing:
                        client.close()
                async with asyncio.timeout(30):
                    while not {*staying} <= {*received}:  # noqa: ASYNC110 - the loop must run
                        await asyncio.sleep(0)

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        runner.run(run())
    return [data for data in received if data != b"PING\r\n"]


WAITING = [b"GET %d\r\n" % number for number in range(40)]


def test_all_are_served_and_the_newest_do_not_wait_for_the_rest():
    order = served([], WAITING)
    assert sorted(order) == sorted(WAITING)
    assert order.index(WAITING[-1]) < order.index(WAITING[10])


def test_a_probe_that_has_closed_its_sending_side_is_served():
    probes = [b"INFO\r\n", b"AUTH secret\r\nPING\r\n"]
    assert {*probes} <= {*served(probes, WAITING)}


def test_a_client_that_has_left_costs_nothing_unless_it_sent_a_command():
    greeting, write = b"HELLO 3\r\nclient setname web\r\n", b"SELECT 1\r\nINCR sent\r\n"
    order = served([greeting, b"\x16\x03\x01", write], WAITING)
    assert [data for data in order if data not in WAITING] == [write]

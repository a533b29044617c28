"""Clients that send everything before they read, over real sockets whose kernels hold little."""

import asyncio
import os
import socket
import ssl
import struct
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import uvloop

from rafter_kv.results import PagedArray
from rafter_kv.server.connection import client_watch
from rafter_kv.server.front_end.front_end import ClientLimits
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, client_count, serving
from tests.kv.tls_kit import client_tls, server_tls
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for
from tests.transport.tls_support import Authority

VALUE = b"v" * (256 << 10)
GET, SET = request(b"GET", b"big"), request(b"SET", b"new", VALUE)
REPLY = b"$%d\r\n%b\r\n" % (len(VALUE), VALUE)
LIMITS = ClientLimits(write_buffer_bytes_max=1 << 20, unanswered_bytes_max=1 << 20)


@pytest.fixture(params=[uvloop.new_event_loop, asyncio.new_event_loop])
def server(request: pytest.FixtureRequest) -> Iterator[FakeServer]:
    with serving(FakeFrontEnd(limits=LIMITS), loop=request.param()) as running:
        yield running


@pytest.fixture
def short_stalls(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(client_watch, "_STALL_SECONDS", 0.05)


@contextmanager
def connected(server: FakeServer, tls: ssl.SSLContext | None = None) -> Iterator[RawClient]:
    """Connect, and see to it that neither kernel swallows a whole pipeline."""
    with RawClient(server.port, tls=tls) as client:
        assert client.command(b"SET", b"big", VALUE) == b"+OK\r\n"
        (connection,) = server.front_end.clients.connections.values()
        with socket.socket(fileno=os.dup(connection.file_number)) as end:
            for each in (end, client.socket):
                each.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 64 << 10)
                each.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
        yield client


def exchange_everything(client: RawClient) -> None:
    client.send(GET * 16 + SET * 24 + request(b"PING"))
    assert [client.reply() == REPLY for _ in range(16)] == [True] * 16
    assert [client.reply() for _ in range(24)] == [b"+OK\r\n"] * 24
    assert client.reply() == b"+PONG\r\n"


@pytest.mark.slow
def test_large_requests_behind_large_replies_do_not_wait_for_the_client_to_read(
    server: FakeServer,
) -> None:
    """A client that did not read was not read from either, and both waited for the other."""
    with connected(server) as client:
        exchange_everything(client)
        exchange_everything(client)


@pytest.mark.slow
@pytest.mark.parametrize("is_begun", [True, False])
def test_the_long_reply_of_a_client_that_has_gone_is_freed_in_slices(
    server: FakeServer, is_begun: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    front, arrays, value = server.front_end, [PagedArray()], bytes(100)
    for _ in range(1000):
        arrays[0].add_page([value] * 512)
    with connected(server) as client:
        monkeypatch.setattr(front, "execute", lambda *_: arrays.pop())
        server.call(front.hold)
        client.send(GET)
        wait_for(lambda: front.pending_count == 1)
        if is_begun:
            server.call(front.release)
            assert client.socket.recv(1) == b"*"
        turns = front.slice_turns
        client.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connections = front.clients.connections
    wait_for(lambda: server.call(lambda: all(each.state.is_gone for each in connections.values())))
    server.call(front.release)
    wait_for(lambda: client_count(server) == 0)
    wait_for(lambda: front.slice_turns > turns + 400)
    wait_for(lambda: sys.getrefcount(value) < 10)


def test_flow_control_also_works_with_tls(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    with (
        serving(FakeFrontEnd(limits=LIMITS), tls=server_tls(authority)) as server,
        connected(server, client_tls(authority)) as client,
    ):
        exchange_everything(client)


@pytest.mark.slow
def test_beyond_the_buffer_limits_requests_wait_until_the_client_reads(server: FakeServer) -> None:
    with connected(server) as client:
        client.send(GET * 80 + SET * 40)
        assert [command[0] for _, command, _ in server.front_end.submitted].count(b"SET") == 1
        assert [client.reply() == REPLY for _ in range(80)] == [True] * 80
        assert [client.reply() for _ in range(40)] == [b"+OK\r\n"] * 40


def test_a_client_is_not_closed_because_its_writes_wait_for_the_server(server: FakeServer) -> None:
    """A disk that stalled for two seconds was taken for a client beyond its bounds."""
    front_end = server.front_end
    with connected(server) as client, ThreadPoolExecutor(1) as sender:
        connection: Any = next(iter(front_end.clients.connections.values()))
        client.send(GET * 12)
        wait_for(lambda: connection._flow.is_blocked)
        server.call(front_end.hold)
        sent = sender.submit(client.send, SET * 12)
        sent.result()
        server.call(connection.close_if_stuck)  # as the watch does after a stall
        server.call(front_end.release)
        assert [client.reply() for _ in range(24)] == [REPLY] * 12 + [b"+OK\r\n"] * 12


@pytest.mark.usefixtures("short_stalls")
def test_a_client_that_sends_without_end_and_never_reads_is_cut_off() -> None:
    limits = LIMITS._replace(unanswered_commands_max=1000, query_buffer_bytes_max=1 << 20)
    with serving(FakeFrontEnd(limits=limits)) as server, connected(server) as client:
        client.send(GET * 40)
        with pytest.raises(ConnectionError):
            client.send(request(b"PING", b"x" * 100) * 200_000)
        wait_for(lambda: client_count(server) == 0)
        assert server.front_end.reports == ["it sends requests and reads no replies"]


def test_client_list_shows_a_client_that_does_not_read(server: FakeServer) -> None:
    with connected(server) as client, RawClient(server.port) as other:
        client.send(GET * 40)
        wait_for(lambda: b" wait=slow_reader\n" in other.command(b"CLIENT", b"LIST"))


def test_a_draining_server_lets_a_client_finish_sending(server: FakeServer) -> None:
    front_end = server.front_end
    with connected(server) as client:
        server.call(front_end.hold)
        client.send(SET * 5)
        (connection,) = front_end.clients.connections.values()
        wait_for(lambda: server.call(lambda: connection.is_reading_paused))
        taken = front_end.pending_count
        server.call(connection.close_after_replies)
        client.send(SET * 30)
        server.call(front_end.release)
        assert client.rest() == b"+OK\r\n" * taken


@pytest.mark.slow
@pytest.mark.parametrize("make_loop", [uvloop.new_event_loop, asyncio.new_event_loop])
@pytest.mark.parametrize("end", ["QUIT", "QUIT with TLS", "shutdown"])
@pytest.mark.parametrize("count", [24, 64])
def test_a_large_output_buffer_arrives_whole_before_the_end(
    make_loop: Any, end: str, count: int, tmp_path: Path
) -> None:
    authority = Authority(tmp_path) if "TLS" in end else None
    limit = 32 * len(REPLY)
    front_end = FakeFrontEnd(limits=ClientLimits(write_buffer_bytes_max=limit))
    tls = server_tls(authority) if authority else None
    with (
        serving(front_end, loop=make_loop(), tls=tls) as server,
        connected(server, client_tls(authority) if authority else None) as client,
    ):
        connection: Any = next(iter(front_end.clients.connections.values()))
        client.send(GET * count)
        wait_for(lambda: len(front_end.submitted) > count)
        wait_for(
            lambda: server.call(
                lambda: connection._flow.is_blocked or not connection._replies.slots
            )
        )
        assert server.call(connection._flow.transport.get_write_buffer_size) <= limit + 2 * len(
            REPLY
        )
        if end == "shutdown":
            client.socket.shutdown(socket.SHUT_WR)
        else:
            client.send(request(b"QUIT"))
        assert [client.reply() == REPLY for _ in range(count)] == [True] * count
        assert end == "shutdown" or client.reply() == b"+OK\r\n"
        assert client.socket.recv(1) == b""

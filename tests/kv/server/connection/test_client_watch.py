"""The timer of a connection, in virtual time; over real sockets: test_flow_control.py."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import struct
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import cast

import pytest

from rafter_kv.server.connection import client_watch
from rafter_kv.server.connection.client_watch import ClientWatch
from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.front_end.front_end import ClientLimits
from tests.kv.fake_front_end import FakeFrontEnd
from tests.support.waiting import wait_for


class Client:
    """A client as its connection, transport, socket and loop show it; time passes in `wait`."""

    def __init__(self, idle_seconds: float, linger_seconds: float = 1.0) -> None:
        limits = ClientLimits(idle_seconds=idle_seconds, linger_seconds=linger_seconds)
        self.front_end = FakeFrontEnd(limits=limits)
        self.now = 100.0
        self.last_seconds = 100.0
        self.unanswered_commands = 0
        self.is_reading_paused = False
        self.is_held = False
        self.is_subscribed = False
        self.is_killed = self.is_buffering = False
        self.buffered_bytes = 0
        self.taken_bytes = 0
        self.ends: list[str] = []
        self.own_end, self.far_end = socket.socketpair()
        self._timer: tuple[float, Callable[[], None]] | None = None

    def watch(self) -> ClientWatch:
        return ClientWatch(
            cast("RespConnection", self),
            cast("asyncio.Transport", self),
            cast("asyncio.AbstractEventLoop", self),
        )

    def wait(self, seconds: float, taking: int = 0) -> None:
        """Let time pass, while the client takes `taking` bytes a second."""
        until = self.now + seconds
        while not self.ends and self._timer is not None and self._timer[0] <= until:
            due, look = self._timer
            self._timer = None
            self.taken_bytes += int(taking * (due - self.now))
            self.now = due
            look()
        self.taken_bytes += int(taking * (until - self.now))
        self.now = until

    # The connection.

    def buffer_input(self, is_on: bool) -> None:
        self.is_buffering = is_on

    def close_if_stuck(self) -> None:
        self.ends.append("stuck")

    # The loop.

    def call_later(self, seconds: float, look: Callable[[], None]) -> Client:
        assert self._timer is None
        self._timer = (self.now + seconds, look)
        return self

    def cancel(self) -> None:
        self._timer = None

    # The transport and its socket.

    def get_extra_info(self, _name: str) -> Client:
        return self

    def get_write_buffer_size(self) -> int:
        return self.buffered_bytes

    def getsockopt(self, _level: int, _option: int, size: int) -> bytes:
        info = struct.pack("=24xI92xQ16xI", 0, self.taken_bytes, 0)
        assert len(info) == size
        return info

    def fileno(self) -> int:
        return self.own_end.fileno()

    def close(self) -> None:
        self.ends.append("closed")

    def abort(self) -> None:
        self.ends.append("aborted")


@pytest.fixture
def make_client(monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., Client]]:
    made = []

    def make(idle_seconds: float = 0.0) -> Client:
        client = Client(idle_seconds)
        monkeypatch.setattr(client_watch, "monotonic", lambda: client.now)
        made.append(client)
        return client

    yield make
    for client in made:
        client.own_end.close()
        client.far_end.close()


def test_a_connection_is_closed_after_the_idle_timeout(
    make_client: Callable[..., Client],
) -> None:
    client = make_client(10)
    client.watch()
    client.wait(4)
    client.last_seconds = client.now
    client.wait(9.5)
    assert not client.ends
    client.wait(1)
    assert client.ends == ["closed"]


def test_without_an_idle_timeout_no_connection_is_checked(
    make_client: Callable[..., Client],
) -> None:
    client = make_client(0)
    client.watch()
    client.wait(1e9)
    assert not client.ends


def test_a_client_that_is_being_answered_is_not_idle(make_client: Callable[..., Client]) -> None:
    client = make_client(10)
    client.watch()
    client.unanswered_commands = 1
    client.wait(25)
    assert not client.ends
    client.unanswered_commands = 0
    client.wait(10)
    assert client.ends == ["closed"]


def test_a_client_that_takes_a_long_reply_is_not_idle_until_it_stops(
    make_client: Callable[..., Client],
) -> None:
    client = make_client(10)
    client.watch()
    client.buffered_bytes = 1000
    client.wait(100, taking=100)
    assert not client.ends
    client.wait(20)
    assert client.ends == ["aborted"]


def test_input_is_buffered_only_if_both_ends_wait_for_each_other(
    make_client: Callable[..., Client],
) -> None:
    client = make_client()
    client.watch().watch_for_stall()
    client.buffered_bytes = 1000
    client.far_end.send(b"PING\r\n")
    client.wait(5)
    assert not client.is_buffering, "its requests are being read"
    client.is_reading_paused = True
    client.wait(5, taking=100)
    assert not client.is_buffering, "it reads, if slowly"
    client.own_end.recv(100)
    client.wait(5)
    assert not client.is_buffering, "it has sent everything"
    client.far_end.send(b"PING\r\n")
    client.wait(0.6)
    assert client.is_buffering
    client.wait(9)
    assert not client.ends, "it may be about to read"
    client.wait(1.5)
    assert client.ends == ["stuck"]


@pytest.mark.parametrize(("kind", "ends"), [("is_killed", ["aborted"]), ("is_subscribed", [])])
def test_a_killed_client_must_read_soon_and_a_subscriber_is_never_idle(make_client, kind, ends):
    client = make_client(10)
    setattr(client, kind, True)
    client.watch().watch_for_stall()
    client.wait(2 if ends else 100)
    assert client.ends == ends


def test_a_client_that_never_reads_is_idle(make_client: Callable[..., Client]) -> None:
    client = make_client(10)
    client.watch().watch_for_stall()
    client.buffered_bytes = 1000
    client.wait(9, taking=100)
    client.wait(9)
    assert not client.ends
    client.wait(3)
    assert client.ends == ["aborted"]


def test_a_slow_client_gets_its_last_replies_before_it_is_closed(
    make_client: Callable[..., Client],
) -> None:
    """What its own system had taken from the server was counted, which is megabytes at once."""
    client = make_client(10)
    client.watch().watch_for_end()
    client.buffered_bytes = 1000
    client.wait(60, taking=100)
    assert not client.ends
    client.wait(2)
    assert client.ends == ["aborted"]


@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_UNIX], ids=["TCP", "Unix"])
def test_a_close_is_seen_behind_unread_input(family: socket.AddressFamily) -> None:
    address = ("127.0.0.1", 0) if family == socket.AF_INET else ""
    with socket.socket(family) as listener, socket.socket(family) as far_end:
        listener.bind(address)
        listener.listen()
        far_end.connect(listener.getsockname())
        with listener.accept()[0] as own_end, contextlib.closing(asyncio.new_event_loop()) as loop:
            transport = asyncio.Transport({"socket": own_end})
            watch = ClientWatch(RespConnection(FakeFrontEnd()), transport, loop)
            far_end.sendall(b"PING\r\n")
            assert not watch.has_closed()
            far_end.close()
            own_end.recv(64, socket.MSG_PEEK | socket.MSG_WAITALL)  # until the close arrives
            assert watch.has_closed()


RESET, CLOSED = 7, 8


def watch_on(stream, *, has_tls=False):
    extra = {"socket": stream, "close_notify": True if has_tls else None}
    return ClientWatch(RespConnection(FakeFrontEnd()), asyncio.Transport(extra), None)


@pytest.mark.parametrize(
    ("state", "sent_ms", "received_ms", "heard_ms", "has_tls", "wait"),
    [
        pytest.param(CLOSED, 9000, 3000, 1000, False, (2.0, True), id="timeout"),
        pytest.param(CLOSED, 9000, 1000, 990, False, (0.01, True), id="long after the last reply"),
        pytest.param(CLOSED, 500, 1000, 990, False, (0.01, True), id="answered after the close"),
        pytest.param(CLOSED, 500, 1000, 490, False, (0.0, False), id="reply acknowledged"),
        pytest.param(CLOSED, 3000, 1000, 1000, True, (2.0, False), id="TLS"),
        pytest.param(RESET, 9000, 3000, 3000, False, (3.0, False), id="reset"),
    ],
)
def test_the_wait_before_a_close_counts_from_the_last_request(
    state, sent_ms, received_ms, heard_ms, has_tls, wait
):
    info = struct.pack("=B43xI4xII", state, sent_ms, received_ms, heard_ms)
    stream = SimpleNamespace(getsockopt=lambda _level, _option, size: info[:size])
    assert watch_on(stream, has_tls=has_tls).wait_before_close() == wait


def test_the_wait_of_a_unix_client_is_not_known():
    own_end, far_end = socket.socketpair()
    with own_end, far_end:
        assert watch_on(own_end).wait_before_close() == (0.0, False)


@pytest.mark.slow
@pytest.mark.parametrize("has_waited", [False, True])
def test_the_system_tells_a_timeout_from_a_close_behind_the_request(has_waited):
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as far_end,
        listener.accept()[0] as stream,
    ):
        watch = watch_on(stream)
        # With the cork, the request and the close are one segment, however busy the machine is.
        far_end.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, not has_waited)
        wait_for(lambda: watch.unheard_seconds() >= 0.25)
        far_end.sendall(b"PING\r\n")
        if has_waited:
            asked_seconds = watch.unheard_seconds()
            wait_for(lambda: watch.unheard_seconds() >= asked_seconds + 0.25)
        far_end.close()
        wait_for(watch.has_closed)
        seconds, is_exact = watch.wait_before_close()
        assert (seconds >= 0.2, is_exact) == (has_waited, True)

"""Connections move between two fake shards over real sockets. Shard 1 has the only group."""

import asyncio
import socket
import time
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from typing import Any

import pytest

from rafter_kv.password import Password
from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.front_end.acl.user import User
from rafterd.config.schema import Config
from rafterd.counters import Counter, ShardState
from rafterd.mailboxes import Mailboxes
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.engine.resources import Resources
from rafterd.multiraft.shared import SharedState
from rafterd.serving.connections.connection_mover import COMMANDS_PER_POLL_MIN, ConnectionMover
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, client_count, serving
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

OK = b"+OK\r\n"


class Shards:
    def __init__(self, servers: list[FakeServer], mailboxes: Mailboxes) -> None:
        self.servers = servers
        self.shared = SharedState(2, 1)
        self.is_delivering = False
        self.mailboxes = mailboxes
        self.seconds = time.monotonic() + 0.5
        self.cpu_seconds = [0.0, 0.0]
        self.movers = [server.call(partial(self.start, at)) for at, server in enumerate(servers)]
        servers[0].front_end.next_client_id()  # the next is even, as those of shard 0 are
        self.client = RawClient(servers[0].port)
        assert self.client.command(b"AUTH", b"secret") == OK

    def start(self, shard: int) -> ConnectionMover:
        front = self.servers[shard].front_end
        self.shared.set_counter(shard, Counter.STATE, ShardState.SERVING)

        def serve(_is_tcp: bool) -> Any:
            return RespConnection(front)

        return ConnectionMover(
            config=Config(),
            shard=shard,
            shared=self.shared,
            mailboxes=self.mailboxes,
            front=front,
            environment=Environment(
                cpu_seconds=lambda: self.cpu_seconds[shard], resources=lambda: Resources(cores=2)
            ),
            serve=serve,
            is_delivering=lambda: self.is_delivering,
            publish_counts=lambda: None,
        )

    def poll(self, commands: int = COMMANDS_PER_POLL_MIN, order: tuple[int, ...] = (1, 0)) -> None:
        """Poll as if the client were old and active; return when what can leave has left."""
        for shard in order:
            server = self.servers[shard]
            server.front_end.clients.commands_total += commands
            for connection in [*server.front_end.clients.connections.values()]:
                connection.connected_seconds, connection.last_seconds = 0.0, self.seconds
            server.call(partial(self.movers[shard].poll, self.seconds))
            for _ in range(3):
                server.call(lambda: None)

    def saturate(self) -> None:
        """Let the group take all the time of shard 1 for some seconds."""
        for _ in range(3):
            self.seconds += 1.5
            self.cpu_seconds[0] += 0.01
            self.cpu_seconds[1] += 2
            self.shared.add(1, Counter.ENTRIES_APPLIED_TOTAL, 1000)
            self.poll(order=(0, 1))

    def accept(self, shard: int) -> socket.socket:
        """Return the client's end of a new connection, which has sent a request already."""
        client, accepted = socket.socketpair()
        client.settimeout(30)
        client.sendall(request(b"AUTH", b"secret"))

        def begin() -> object:
            loop, factory = asyncio.get_running_loop(), partial(self.movers[shard].accept, True)
            return loop.create_task(loop.connect_accepted_socket(factory, accepted))

        self.servers[shard].call(begin)
        assert client.recv(100) == OK
        return client

    def place(self) -> int:
        wait_for(lambda: sum(map(client_count, self.servers)) == 1)
        return client_count(self.servers[1])


@pytest.fixture
def shards() -> Iterator[Shards]:
    fronts = [FakeFrontEnd(1, password=Password(b"secret")) for _ in range(2)]
    with closing(Mailboxes(2)) as mailboxes, serving(fronts[0]) as zero, serving(fronts[1]) as one:
        made = Shards([zero, one], mailboxes)
        with made.client:
            yield made


def test_a_connection_moves_to_the_group_with_its_login_and_settings(shards: Shards) -> None:
    client = shards.client
    client.send(b"HELLO 3 SETNAME worker\r\nSELECT 5\r\n")
    while client.line() != OK:
        pass
    shards.poll()
    assert shards.place() == 1
    assert client.command(b"GET", b"missing") == b"_\r\n"
    client.send(request(b"CLIENT", b"INFO"))
    client.line()
    assert {b"txt:id=2", b"name=worker", b"db=5"} <= {*client.line().split()}
    assert shards.servers[1].front_end.clients.connections_total == 0


def test_it_leaves_the_shard_of_the_group_when_that_is_saturated(shards: Shards) -> None:
    shards.poll()
    assert shards.place() == 1
    shards.saturate()
    assert shards.place() == 0
    assert shards.client.command(b"PING") == b"+PONG\r\n"


def test_a_nearly_full_shard_makes_space_for_the_clients_of_its_own_port(shards: Shards) -> None:
    shards.poll()
    assert shards.place() == 1
    shards.shared.set_counter(1, Counter.CLIENTS, 5001)
    shards.movers[1]._clients_max = 2
    for _ in range(2):
        shards.servers[1].front_end.next_client_id()
    with RawClient(shards.servers[1].port), RawClient(shards.servers[1].port):
        wait_for(lambda: client_count(shards.servers[1]) == 3)
        shards.seconds += 1
        shards.poll()
        wait_for(lambda: [*map(client_count, shards.servers)] == [1, 2])


@pytest.mark.parametrize("state", ["calm", "saturated", "other silent", "no space"])
def test_a_saturated_shard_passes_new_connections_on_if_it_can(
    shards: Shards, state: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if state != "calm":
        shards.saturate()
    if state == "other silent":
        shards.seconds += 2.5
        shards.cpu_seconds[1] += 2.5
        shards.poll(order=(1,))
    if state == "no space":
        monkeypatch.setattr(shards.mailboxes, "send", lambda *_: False)
    with shards.accept(1):
        assert shards.servers[1].front_end.clients.connections_total == (state != "saturated")


@pytest.mark.slow
@pytest.mark.parametrize(
    "sent",
    [
        b"MULTI\r\n",
        b"WATCH key\r\n",
        b"SUBSCRIBE news\r\n",
        b"MONITOR\r\n",
        b"RESET\r\n",
        b"HELLO 3\r\nCLIENT TRACKING ON\r\n",
        b"PING\r\nCLIENT REPLY OFF\r\n",
        b"PING\r\nBLPOP list 0\r\n",
        b"PING\r\n*2\r\n$3\r\nGET\r\n",
    ],
)
def test_a_connection_with_state_in_its_shard_stays(shards: Shards, sent: bytes) -> None:
    shards.client.send(sent)
    shards.client.line()
    shards.poll()
    assert shards.place() == 0


@pytest.mark.parametrize("reason", ["little load", "target down", "late messages"])
def test_a_connection_that_does_not_move_is_served_on(shards: Shards, reason: str) -> None:
    shards.is_delivering = reason == "late messages"
    if reason == "target down":
        shards.shared.clear_shard(1)
    shards.poll(0 if reason == "little load" else COMMANDS_PER_POLL_MIN)
    assert shards.place() == 0
    assert shards.client.command(b"PING") == b"+PONG\r\n"


def test_it_moves_only_after_its_requests_are_answered(shards: Shards) -> None:
    zero = shards.servers[0]
    zero.call(zero.front_end.hold)
    shards.client.send(request(b"INCR", b"n") * 2)
    wait_for(lambda: zero.front_end.pending_count == 2)
    shards.poll()
    assert shards.place() == 0
    zero.call(zero.front_end.release)
    assert [shards.client.reply() for _ in range(2)] == [b":1\r\n", b":2\r\n"]
    wait_for(lambda: client_count(shards.servers[1]) == 1)


def leave_in_mailbox(shards: Shards) -> None:
    """Send the connection to shard 1, which does not look into its mailbox."""
    one = shards.servers[1]
    one.call(partial(shards.mailboxes.watch, 1, one.loop, None))
    shards.poll()
    wait_for(lambda: client_count(shards.servers[0]) == 0)


def arrivals(shards: Shards, since: int = 0) -> list[int]:
    found: list[list[int]] = []
    shards.servers[1].call(partial(shards.movers[1].find_arrivals, since, found.append))
    return wait_for(lambda: found)[0]


def test_a_search_stops_moves_and_finds_the_connections_in_a_mailbox(shards: Shards) -> None:
    shards.movers[1].stop_moves(600)
    shards.poll()
    assert shards.place() == 0
    shards.movers[1].stop_moves(0)
    leave_in_mailbox(shards)
    assert (arrivals(shards), arrivals(shards, since=1)) == ([2], [])


@pytest.mark.parametrize("change", ["SETUSER", "LOAD", "DELUSER"])
def test_a_change_of_its_user_reaches_a_connection_between_shards(
    shards: Shards, change: str
) -> None:
    user = User(b"app", needs_no_password=True)
    for server in shards.servers:
        server.front_end.clients.users = {b"app": user}
    assert shards.client.command(b"AUTH", b"app", b"any") == OK
    leave_in_mailbox(shards)
    users = {} if change == "DELUSER" else {b"app": user._replace(commands=frozenset(), rules=())}
    shards.servers[1].front_end.clients.use_users(users, keeps_changed=change != "LOAD")
    arrivals(shards)
    if change == "SETUSER":
        assert shards.client.command(b"GET", b"key").startswith(b"-NOPERM")
    else:
        assert shards.client.rest() == b""

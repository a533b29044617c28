"""Connections move between two fake shards over real sockets. Shard 1 has the only group."""

from collections.abc import Iterator
from contextlib import closing
from functools import partial

import pytest

from rafter_kv.password import Password
from rafterd.library.counters import Counter, ShardState
from rafterd.library.shared import SharedState
from rafterd.mailboxes import Mailboxes
from rafterd.serving.connection_mover import COMMANDS_PER_POLL_MIN, ConnectionMover
from tests.kv.connection.test_connection import client_count
from tests.kv.fake_front_end import FakeFrontEnd, FakeServer, serving
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

OK = b"+OK\r\n"


class Shards:
    def __init__(self, servers: list[FakeServer], mailboxes: Mailboxes) -> None:
        self.servers = servers
        self.shared = SharedState(2, 1)
        self.is_delivering = False
        self.movers = []
        for shard, server in enumerate(servers):
            self.shared.set_counter(shard, Counter.STATE, ShardState.SERVING)
            make = partial(ConnectionMover, shard, self.shared, mailboxes, server.front_end)
            self.movers.append(server.call(partial(make, lambda: self.is_delivering)))
        servers[0].front_end.next_client_id()  # the next is even, as those of shard 0 are
        self.client = RawClient(servers[0].port)
        assert self.client.command(b"AUTH", b"secret") == OK

    def poll(self, commands: int = COMMANDS_PER_POLL_MIN) -> None:
        """Poll as if the client were old and active; return when what can leave has left."""
        for shard in (1, 0):
            server = self.servers[shard]
            server.front_end.clients.commands_total += commands
            for connection in [*server.front_end.clients.connections.values()]:
                connection.connected_seconds = 0.0
            server.call(partial(self.movers[shard].poll, 1.0))
            for _ in range(3):
                server.call(lambda: None)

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


@pytest.mark.parametrize("reason", ["slots spread", "saturated", "many clients"])
def test_it_returns_to_the_shard_that_accepted_it(shards: Shards, reason: str) -> None:
    shards.poll()
    assert shards.place() == 1
    if reason == "slots spread":
        shards.servers[1].front_end.groups = FakeFrontEnd(2).groups
    elif reason == "saturated":
        shards.movers[1].saturation.is_saturated = True
    else:
        shards.shared.set_counter(1, Counter.CLIENTS, 5001)
    shards.poll(commands=0)
    assert shards.place() == 0
    assert shards.client.command(b"PING") == b"+PONG\r\n"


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

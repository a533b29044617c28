"""Redirections from shard 0 to a client of shard 1, over links that the test carries."""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.front_end.caching.redirect import Redirect
from rafter_kv.server.front_end.front_end import ClientRegistry
from rafter_kv.server.front_end.monitoring.command_watch import WatchSettings
from rafter_transport import Channel
from rafterd.multiraft.shared import SharedState
from rafterd.serving.connections.client_search import Moves
from rafterd.serving.connections.node_watch import NodeWatch
from tests.daemon.admin_kit import receive
from tests.kv.fake_front_end import FakeFrontEnd


class Target(RespConnection):
    def __init__(self) -> None:
        super().__init__(FakeFrontEnd())
        self.protocol = 3
        self.seen = b""

    def push(self, data: bytes) -> None:
        self.seen += data


class Mailbox(Moves):
    def __init__(self, clients: ClientRegistry, target: Target) -> None:
        self.clients, self.target = clients, target

    def find_arrivals(self, _since: int, finish: Callable[[list[int]], object]) -> None:
        self.clients.connections[7] = self.target
        finish([7])


class Node:
    def __init__(self) -> None:
        self.mail: deque[tuple[int, Any]] = deque()
        self.timers: list[Callable[[], None]] = []
        self.is_full = False
        self.clients = [ClientRegistry(10), ClientRegistry(10)]
        shared = SharedState(2, 1)
        self.watches = [
            NodeWatch(
                node=1, shard=shard, shared=shared, clients=clients, settings=WatchSettings(),
                links=self, call_later=lambda _, f, *rest: self.timers.append(partial(f, *rest)),
                schedule=lambda: None,
            )
            for shard, clients in enumerate(self.clients)
        ]  # fmt: skip
        self.found: list[Redirect | None] = []
        self.watches[0].find_redirect(7, self.found.append)

    def post(self, node: int, shard: int, channel: Channel, item: Any) -> bool:
        if not self.is_full:
            self.mail.append((shard, item))
        return not self.is_full

    def pending_bytes(self, node: int, shard: int) -> int:
        return 0

    def step(self) -> None:
        while self.mail:
            shard, item = self.mail.popleft()
            receive(self.watches[shard], 1, 1 - shard, [item])
        timers, self.timers = self.timers, []
        for timer in timers:
            timer()

    def arrive(self) -> tuple[Redirect, Target]:
        target = self.clients[1].connections[7] = Target()
        self.step()
        (redirect,) = self.found
        assert redirect is not None
        return redirect, target


def test_a_target_that_was_between_two_shards_is_found_and_moves_no_more() -> None:
    node = Node()
    target = Target()
    node.watches[1].search.moves = Mailbox(node.clients[1], target)
    node.step()
    (redirect,) = node.found
    assert redirect is not None
    redirect.send([b"key"])
    node.step()
    assert target.seen.endswith(b"key\r\n")
    assert target.departure.is_bound(target)


def test_the_search_for_an_unknown_client_ends() -> None:
    node = Node()
    node.step()
    assert node.found == [None]


def test_all_keys_are_invalidated_after_a_full_link() -> None:
    node = Node()
    redirect, target = node.arrive()
    node.is_full = True
    redirect.send([b"key"])
    for is_full in (True, False, False):
        node.is_full = is_full
        node.watches[0].poll()
    node.step()
    assert target.seen == b">2\r\n$10\r\ninvalidate\r\n_\r\n"


def test_a_redirection_breaks_when_its_target_closes() -> None:
    node = Node()
    redirect, _ = node.arrive()
    node.clients[1].remove(7)
    redirect.send([b"key"])
    node.step()
    assert redirect.is_broken


def test_a_restarted_shard_gets_no_invalidations_for_its_former_clients() -> None:
    node = Node()
    redirect, _ = node.arrive()
    node.watches[0].link_changed(1, 1, False)
    redirect.send([b"key"])
    assert redirect.is_broken
    assert not node.mail

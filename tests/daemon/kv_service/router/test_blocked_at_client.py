"""Waiters on one node, the leader of their keys on another."""

from typing import Any

import msgpack
import pytest

from rafter_kv.server.front_end.in_flight.key_waiter import ANY_KEY, AwaitedKeys, KeyWaiter
from rafter_transport.payload import Channel, PayloadError
from rafterd.kv_service.leader.blocked_at_leader import WaiterId, WaitingList
from rafterd.kv_service.leader.kv_group import KvService
from rafterd.kv_service.router.blocked_at_client import HURRY_SECONDS, REPLANS_MAX, ClientKeyWaits
from rafterd.multiraft.shared import SharedState
from tests.daemon.fakes import Sizes


class Waiter(KeyWaiter):
    """Remembers what it was told."""

    def __init__(self, *keys: bytes) -> None:
        super().__init__()
        self.told: list[str] = []
        self.places = {1: AwaitedKeys(1, 0, "list", list(keys), [])}

    def call(self, group: int, index: int = ANY_KEY) -> None:
        self.told.append("called")

    def queue(self, group: int) -> None:
        self.told.append("queued")

    def replan(self) -> None:
        self.told.append("replanned")

    def hurry(self) -> None:
        self.told.append("hurried")


class Service(KvService):
    """A group with keys and waiters."""

    def __init__(self, side: "Side") -> None:
        self.sizes = Sizes()
        self.leads = True
        self.waiting = WaitingList(self.sizes, self._call, lambda _keys: 0)
        self._side = side

    @property
    def is_settled(self) -> bool:
        return self.leads

    def _call(self, waiter: WaiterId, is_called: bool) -> None:
        self._side.waits.answer(waiter, 1, is_called)


class Side:
    """One node with one shard, which may have a replica of group 1."""

    def __init__(self, cluster: "Cluster", node: int) -> None:
        self.shared = SharedState(1, 1)
        self.cluster = cluster
        self.node = node
        self.now_seconds = 10.0
        self.service = Service(self)
        services: Any = {1: self.service} if node < 3 else {}
        self.waits = ClientKeyWaits(
            node=node,
            shard=0,
            shared=self.shared,
            services=services,
            links=self,  # type: ignore[arg-type]
            shard_counts=self,
            now_seconds=lambda: self.now_seconds,
            schedule=lambda: None,
            hurry=lambda _group: None,
        )

    def shard_count(self, _node: int) -> int:
        return 1

    def post(self, node: int, shard: int, channel: Channel, item: Any) -> bool:
        assert channel is Channel.WAITING
        if self.cluster.is_cut:
            return False
        self.cluster.items.append((self.node, node, msgpack.unpackb(msgpack.packb(item))))
        return True


class Cluster:
    """Nodes 1 and 2 have replicas, node 3 has clients."""

    def __init__(self) -> None:
        self.items: list[tuple[int, int, Any]] = []
        self.is_cut = False
        self.sides = {node: Side(self, node) for node in (1, 2, 3)}
        self.elect(1, 5)

    def elect(self, leader: int, term: int) -> None:
        for node, side in self.sides.items():
            side.shared.set_route(1, leader, term)
            side.service.leads = node == leader

    def deliver(self) -> None:
        while self.items:
            origin, node, item = self.items.pop(0)
            self.sides[node].waits.receive(origin, 0, [item])

    def push(self, leader: int, key: bytes, size: int) -> None:
        service = self.sides[leader].service
        service.sizes.set(key, size)
        service.waiting.poll()
        self.deliver()


@pytest.mark.parametrize("client", [1, 3])
def test_a_waiter_is_called_when_its_key_is_ready(client: int) -> None:
    cluster, waiter = Cluster(), Waiter(b"k")
    waits = cluster.sides[client].waits
    waits.begin(waiter, 1)
    cluster.deliver()
    assert waiter.told == ["queued"]
    cluster.push(1, b"k", 1)
    assert waiter.told == ["queued", "called"]
    waits.end(waiter)
    waits.end(waiter)
    cluster.deliver()
    assert len(cluster.sides[1].service.waiting) == len(waits) == 0


def test_a_waiter_is_called_although_the_link_had_no_room_for_its_call() -> None:
    cluster, waiter = Cluster(), Waiter(b"k")
    cluster.sides[3].waits.begin(waiter, 1)
    cluster.deliver()
    cluster.is_cut = True
    cluster.push(1, b"k", 1)
    cluster.sides[1].waits.tick()
    cluster.is_cut = False
    for node in (1, 3):
        cluster.sides[node].waits.tick()
        cluster.deliver()
    assert waiter.told == ["queued", "called"]


def test_a_new_leader_learns_of_all_waiters() -> None:
    cluster, waiter = Cluster(), Waiter(b"k")
    waits = cluster.sides[3].waits
    waits.begin(waiter, 1)
    cluster.deliver()
    cluster.elect(0, 6)
    waits.tick()
    cluster.elect(2, 6)
    waits.tick()
    cluster.deliver()
    cluster.push(2, b"k", 1)
    assert waiter.told == ["queued", "queued", "called"]
    waits.tick()
    assert not cluster.items


def test_a_cross_group_waiter_is_hurried_once() -> None:
    side, waiter = Cluster().sides[3], Waiter(b"k")
    waiter.places[2] = AwaitedKeys(2, 0, "list", [b"of a group without a leader"], [])
    side.waits.begin(waiter, 1)
    side.waits.tick()
    assert waiter.told == []
    side.now_seconds += HURRY_SECONDS
    side.waits.tick()
    side.waits.tick()
    assert waiter.told == ["hurried"]


def test_registration_is_retried_on_the_next_tick_after_a_leader_change() -> None:
    cluster, waiter = Cluster(), Waiter(b"k")
    cluster.sides[1].service.leads = False
    cluster.sides[3].waits.begin(waiter, 1)
    cluster.deliver()
    assert waiter.told == []
    cluster.sides[1].service.leads = True
    cluster.sides[3].waits.tick()
    cluster.deliver()
    assert waiter.told == ["queued"]


def test_a_broken_link_loses_no_wake_up() -> None:
    cluster, waiter = Cluster(), Waiter(b"k")
    waits = cluster.sides[3].waits
    waits.begin(waiter, 1)
    cluster.deliver()
    cluster.is_cut = True
    cluster.push(1, b"k", 1)
    waits.link_changed(1, 0, False)
    cluster.sides[1].waits.link_changed(3, 0, False)
    assert len(cluster.sides[1].service.waiting) == 0
    waits.tick()
    cluster.is_cut = False
    waits.tick()
    cluster.deliver()
    assert waiter.told == ["queued", "called"]


@pytest.mark.parametrize(
    "item",
    [
        5,
        [0, 1],
        [0, 1, 1, 0, 0, "list", [], []],
        [0, 1, 1, 0, 0, "list", [b"k"], [b"1", b"2"]],
        [0, 1, 1, 0, 0, "list", ["k"], []],
        [0, 1, 1, 0, 0, "stream", [b"k"], [b"no ID"]],
        [0, 1, 1, 0, 0, "stream", [b"k"], [b"1-1"], b"group"],
        [1, 1, "x"],
        [2, 1, 1],
        [9, 1, 1],
    ],
)
def test_malformed_items_are_refused(item: object) -> None:
    with pytest.raises(PayloadError):
        Cluster().sides[1].waits.receive(3, 0, [item])


def test_a_new_leader_learns_the_age_of_each_waiter() -> None:
    cluster, waiter = Cluster(), Waiter(b"k")
    side = cluster.sides[3]
    side.waits.begin(waiter, 1)
    side.now_seconds += 1.5
    cluster.elect(2, 6)
    side.waits.tick()
    assert [item[3] for _, _, item in cluster.items] == [0, 1500]


def test_waiters_register_again_if_the_leader_notices_a_link_late() -> None:
    cluster, waiter = Cluster(), Waiter(b"k")
    waits = cluster.sides[3].waits
    waits.begin(waiter, 1)
    cluster.deliver()
    cluster.sides[1].waits.link_changed(3, 0, True)
    cluster.deliver()
    waits.tick()
    cluster.deliver()
    cluster.push(1, b"k", 1)
    assert waiter.told == ["queued", "queued", "called"]


def test_a_leader_asks_for_the_waiters_it_forgets() -> None:
    cluster, waiter = Cluster(), Waiter(b"k")
    cluster.sides[3].waits.begin(waiter, 1)
    cluster.deliver()
    cluster.sides[1].waits.link_changed(3, 0, True)
    cluster.deliver()
    cluster.sides[3].waits.tick()
    cluster.deliver()
    cluster.push(1, b"k", 1)
    assert waiter.told[-1] == "called"


def test_a_waiter_that_ends_before_reregistering_does_not_block_the_next() -> None:
    cluster, gone, waiter = Cluster(), Waiter(b"k"), Waiter(b"k")
    waits = cluster.sides[3].waits
    cluster.sides[1].waits.link_changed(3, 0, True)
    waits.begin(gone, 1)  # crosses the question for all waiters
    cluster.deliver()
    waits.end(gone)
    waits.begin(waiter, 1)
    cluster.deliver()
    cluster.push(1, b"k", 1)
    assert waiter.told[-1] == "called"


def test_a_waiter_that_registers_again_keeps_its_queue_position() -> None:
    cluster, older, younger = Cluster(), Waiter(b"k"), Waiter(b"k")
    side = cluster.sides[1]
    for waiter in (older, younger):
        side.waits.begin(waiter, 1)
        side.now_seconds += 1
    side.waits.end(older)
    side.waits.begin(older, 1)
    cluster.push(1, b"k", 1)
    assert (older.told[-1], younger.told[-1]) == ("called", "queued")


def test_waiters_follow_a_new_table_some_at_a_time() -> None:
    waits = Cluster().sides[3].waits
    waiters = [Waiter(b"k") for _ in range(REPLANS_MAX + 1)]
    for waiter in waiters:
        waits.begin(waiter, 1)
    waits.table_changed()
    assert [waiter for waiter in waiters if not waiter.told] == waiters[-1:]
    waits.tick()
    assert all(waiter.told == ["replanned"] for waiter in waiters)


def test_each_awaited_key_counts_once() -> None:
    waits, one, other = Cluster().sides[3].waits, Waiter(b"a", b"b", b"a"), Waiter(b"b")
    for waiter in (one, other, one):
        waits.begin(waiter, 1)
    counts = [waits.key_count]
    for waiter in (one, other):
        waits.end(waiter)
        counts.append(waits.key_count)
    assert counts == [2, 1, 0]

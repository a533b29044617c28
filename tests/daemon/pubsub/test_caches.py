"""Leaders invalidate the caches of all nodes; a shard that may miss a change flushes its own."""

import pytest

from rafter_kv.server.front_end.caching.client_tracking import ClientTracking
from rafter_kv.slot_table import SlotTable
from rafterd.multiraft.counters import Condition, Counter, GroupCounter, GroupState
from tests.daemon.pubsub.kit import NODES, STEPS_PER_SECOND, Listener, World

FORGET_ALL = b">2\r\n$10\r\ninvalidate\r\n_\r\n"


def forget(key: bytes) -> bytes:
    return b">2\r\n$10\r\ninvalidate\r\n*1\r\n$%d\r\n%b\r\n" % (len(key), key)


class Bench:
    """Shard (1, 1) leads the only group."""

    def __init__(self, level=3):
        self.world = World(NODES)
        for shared in self.world.shared.values():
            shared.set_feature_level(level)
            shared.set_route(1, 1, 1)
        self.world.shared[1].set_group(1, GroupCounter.STATE, GroupState.SERVING)
        self.leader = self.world.shards[1, 1]
        self.owners = self.leader.hub.caches.owners_of(1)

    def cache(self, place):
        client, keys, ready = Listener(), self.world.shards[place].hub.tracked_keys, []
        client.protocol = 3
        if not keys.subscribe(lambda: ready.append(1)):
            self.world.run(until=lambda: ready)
        keys.begin(7, client, ClientTracking("", is_broadcast=False, is_noloop=False))
        keys.remember(7, [b"a", b"b"])
        return client

    def wait(self, seconds):
        self.world.run(steps=int(seconds * STEPS_PER_SECOND))


def test_the_clients_of_all_shards_get_a_change():
    bench = Bench()
    assert not bench.owners.are_there()
    clients = [*map(bench.cache, bench.world.shards)]
    bench.owners.forget([b"a", b"c"])
    bench.wait(3)
    assert [client.pushed for client in clients] == [[forget(b"a")]] * len(clients)


def test_below_level_3_no_message_leaves_the_node():
    bench = Bench(level=2)
    near, far = bench.cache((1, 0)), bench.cache((2, 0))
    bench.owners.forget([b"a"])
    bench.wait(1.5)
    assert (near.pushed, {*far.pushed}) == ([forget(b"a")], {FORGET_ALL})


def test_a_subscription_ends_after_the_last_client():
    bench = Bench()
    bench.world.shards[2, 0].hub.tracked_keys.end(7, bench.cache((2, 0)))
    for _ in range(11):
        bench.wait(1)
        bench.leader.hub.housekeep()
    assert not bench.owners.are_there()


@pytest.mark.parametrize("cause", ["full link", "snapshot", "reopened"])
def test_a_change_that_may_be_lost_flushes_once(cause):
    bench = Bench()
    client = bench.cache((2, 0))
    if cause == "full link":
        bench.leader.links.refusals = 1
        bench.owners.forget([b"a"])
    elif cause == "snapshot":
        bench.world.shared[1].add(1, Counter.SNAPSHOTS_INSTALLED_TOTAL)
    else:
        bench.leader.hub.caches.owners_of(1)
    bench.wait(3)
    assert client.pushed == [FORGET_ALL]


@pytest.mark.parametrize("cause", ["gone", "silent", "deposed", "stalled", "damaged", "old table"])
def test_without_a_leader_that_answers_caches_are_flushed_every_second(cause):
    bench = Bench()
    client, world = bench.cache((2, 0)), bench.world
    {
        "gone": lambda: (world.fabric.detach((1, 1)), world.shards.pop((1, 1))),
        "silent": lambda: setattr(bench.leader.links, "refusals", 1000),
        "deposed": lambda: world.shared[1].set_route(1, 0, 2),
        "stalled": lambda: world.shared[1].set_counter(0, Counter.CONDITION, Condition.STALLED),
        "damaged": lambda: world.shared[1].set_group(1, GroupCounter.STATE, GroupState.DAMAGED),
        "old table": lambda: world.tables.update({1: SlotTable(2, world.tables[1].ranges)}),
    }[cause]()
    for seconds in (2.1, 1.1, 1.1):
        client.pushed.clear()
        bench.wait(seconds)
        assert {*client.pushed} == {FORGET_ALL}

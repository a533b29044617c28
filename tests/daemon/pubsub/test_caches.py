"""Leaders invalidate the caches of all nodes; a shard that may miss a change flushes its own."""

import random

import pytest

from rafter_kv.slot_table import SlotTable
from rafterd.multiraft.counters import Condition, Counter, GroupCounter, GroupState
from rafterd.pubsub.peers import Item
from tests.daemon.pubsub.cache_bench import FORGET_ALL, Bench, forget
from tests.daemon.pubsub.kit import NODES


def test_the_clients_of_all_shards_get_a_change():
    bench = Bench()
    assert not bench.owners.are_there()
    clients = [*map(bench.cache, bench.world.shards)]
    bench.owners.forget([b"a", b"c"])
    bench.wait(3)
    assert [client.pushed for client in clients] == [[forget(b"a")]] * len(clients)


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


@pytest.mark.slow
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


LARGE = {1: 4, 2: 6, 3: 3}


def test_a_change_crosses_to_a_node_once_and_wakes_only_shards_that_track_the_key():
    bench = Bench(nodes=LARGE)
    world = bench.world
    clients = {place: bench.cache(place) for place in world.shards}
    world.shards[2, 4].hub.tracked_keys.remember(7, [b"rare"])
    for woken in ([(2, 4)], []):
        world.take_posted()
        bench.owners.forget([b"untracked", b"rare"])
        bench.wait(1)
        sent = [to for _, to, item in world.take_posted() if item[0] in (Item.FORGET, Item.CHANGED)]
        assert sent == [(2, 1), (3, 1), *woken]
    assert clients.pop((2, 4)).pushed == [forget(b"rare")]
    assert not any(client.pushed for client in clients.values())


def test_broadcast_clients_and_running_scripts_get_untracked_keys():
    bench = Bench(nodes=LARGE)
    broadcast, scripted = bench.cache((2, 0), is_broadcast=True), bench.cache((2, 2))
    keys = bench.world.shards[2, 2].hub.tracked_keys
    keys.begin_read(7)
    bench.wait(1)
    bench.owners.forget([b"c"])
    bench.wait(1)
    keys.end_read(7, [b"c"])
    assert broadcast.pushed == scripted.pushed == [forget(b"c")]


def test_the_shard_of_a_writer_gets_a_change_once_and_does_not_wait_for_the_relay():
    bench = Bench()
    client = bench.cache((2, 0), is_broadcast=True)
    bench.origins.append((2, 0))
    thaw = bench.world.freeze((2, 1))
    bench.owners.forget([b"c"])
    bench.wait(0.1)
    assert client.pushed == [forget(b"c")]
    thaw()
    bench.wait(1)
    assert client.pushed == [forget(b"c")]


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["full ring", "restart", "frozen", "broken link", "old table"])
@pytest.mark.parametrize("seed", range(3))
def test_a_fault_of_the_relay_leaves_no_old_value_in_a_cache(fault, seed):
    bench = Bench(seed=seed)
    client, world = bench.cache((2, 0)), bench.world
    bench.wait(random.Random(seed).random())
    if fault == "old table":  # the key has moved to a group that only the client's shard lacks
        old = world.tables[2]
        world.tables = dict.fromkeys(NODES, SlotTable(2, old.ranges))
        world.shards[2, 0].table = old
    else:
        bench.owners.forget([b"a"])
        {
            "full ring": lambda: setattr(world.shards[2, 1].links, "refusals", 2),
            "restart": lambda: (world.stop((2, 1)), world.start((2, 1))),
            "frozen": lambda: world.freeze((2, 1)),
            "broken link": lambda: world.fabric.break_link(((1, 1), (2, 1))),
        }[fault]()
    bench.wait(2.05)
    assert {*client.pushed} == {FORGET_ALL}
    if fault not in ("frozen", "old table"):
        client.pushed.clear()
        world.shards[2, 0].hub.tracked_keys.remember(7, [b"a"])
        bench.owners.forget([b"a"])
        bench.wait(3)
        assert client.pushed == [forget(b"a")]

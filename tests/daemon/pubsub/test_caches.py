"""The shards of one node tell each other's clients which keys have changed."""

import pytest

from rafter_kv.front_end.client_tracking import ClientTracking
from rafterd.library.counters import Counter, GroupCounter, GroupState
from tests.daemon.pubsub.kit import NODES, Listener, Shard, World

FORGET_ALL = b">2\r\n$10\r\ninvalidate\r\n_\r\n"


def forget(key: bytes) -> bytes:
    return b">2\r\n$10\r\ninvalidate\r\n*1\r\n$%d\r\n%b\r\n" % (len(key), key)


def cache(shard: Shard, *keys: bytes) -> Listener:
    """Have a client of a shard remember keys."""
    client = Listener()
    client.protocol = 3
    tracking = ClientTracking("", is_broadcast=False, is_noloop=False)
    shard.hub.tracked_keys.begin(7, client, tracking)
    shard.hub.tracked_keys.remember(7, keys)
    return client


def test_clients_of_all_shards_of_the_node_hear_of_a_change() -> None:
    world = World(NODES)
    one, other = world.shards[1, 0], world.shards[1, 1]
    assert not one.hub.caches.are_there()
    clients = [cache(shard, b"a", b"b") for shard in (one, other)]
    assert one.hub.caches.are_there()
    assert not world.shards[2, 0].hub.caches.are_there()
    one.hub.caches.forget([b"a", b"c"])
    world.run(steps=5)
    assert [client.pushed for client in clients] == [[forget(b"a")]] * 2


def test_all_is_forgotten_when_a_shard_of_the_node_ends() -> None:
    world = World(NODES)
    client, far = cache(world.shards[1, 0], b"a"), cache(world.shards[2, 0], b"a")
    world.fabric.detach((1, 1))
    del world.shards[1, 1]
    world.run(steps=20)
    assert (client.pushed, far.pushed) == ([FORGET_ALL], [])


def test_all_is_forgotten_when_a_link_did_not_take_a_change() -> None:
    world = World(NODES)
    client, shard = cache(world.shards[1, 0], b"a", b"b"), world.shards[1, 1]
    shard.links.refusals = 1
    shard.hub.caches.forget([b"a"])
    shard.hub.caches.forget([b"b"])
    world.run(steps=5)
    assert client.pushed == [FORGET_ALL]


def test_all_is_forgotten_when_changes_came_as_a_snapshot() -> None:
    world = World(NODES)
    client = cache(world.shards[1, 0], b"a")
    world.shared[1].add(1, Counter.SNAPSHOTS_INSTALLED_TOTAL)
    world.run(steps=5)
    assert client.pushed == [FORGET_ALL]


@pytest.mark.parametrize("state", [GroupState.DAMAGED, GroupState.ABSENT])
def test_nothing_is_remembered_for_long_while_a_group_is_not_served(state: GroupState) -> None:
    world = World(NODES)
    client = cache(world.shards[1, 0], b"a")
    for group in range(1, world.shared[1].groups + 1):
        world.shared[1].set_group(group, GroupCounter.STATE, GroupState.SERVING)
    world.shards[1, 0].hub.housekeep()
    assert client.pushed == []
    world.shared[1].set_group(1, GroupCounter.STATE, state)
    for _ in range(2):
        world.shards[1, 0].hub.housekeep()
    assert client.pushed == [FORGET_ALL] * 2

"""A new leader publishes its predecessor's unconfirmed messages, and nobody hears one twice."""

import pytest

from rafter_kv.server.front_end.message_hub import CHANNEL
from rafterd.pubsub.unheard import KEPT_BYTES_MAX
from tests.daemon.pubsub.kit import FIRST_GUEST, NODES, World, message

OLD, NEW = (1, 1), (2, 1)


def logged(index, time_ms=0):
    return (CHANNEL, b"news", b"%d" % index), (1, time_ms, index, 1)


def elect(world, place):
    world.shared[place[0]].set_route(1, place[0], 2)
    world.shards[place].hub.unheard.take_over(1)


@pytest.mark.parametrize("is_old_first", [True, False])
def test_each_shard_hears_a_message_once_whichever_leader_is_faster(is_old_first):
    world = World({**NODES, FIRST_GUEST: 1})
    clients = world.subscribe_all(b"news")
    old, new = (world.shards[place].hub.unheard for place in (OLD, NEW))
    old.publish(*logged(1))
    for index in (1, 2):
        new.add(1, index, *logged(index))
    world.run(steps=20 * is_old_first)
    elect(world, NEW)
    new.add(1, 3, *logged(3))
    new.publish(*logged(4))
    world.run(steps=20)
    old.publish(*logged(2))
    world.run(steps=20)
    for client in clients.values():
        assert client.pushed == [message(b"news", b"%d" % index) for index in (1, 2, 3, 4)]
        assert not client.is_closed


def test_a_message_that_was_too_much_to_keep_disconnects_before_later_ones():
    world = World(NODES)
    clients, new = world.subscribe_all(b"news"), world.shards[NEW].hub.unheard
    new.add(1, 1, (CHANNEL, b"news", bytes(KEPT_BYTES_MAX)), (1, 0, 1, 1))
    new.add(1, 2, *logged(2))
    new.applied_index = lambda _group: 2
    elect(world, NEW)
    world.run(steps=150)
    assert {(len(each.pushed), each.is_closed) for each in clients.values()} == {(0, True)}


def test_a_follower_publishes_what_a_restarted_leader_lacks_before_its_later_messages():
    world = World(NODES)
    clients = world.subscribe_all(b"news")
    leader, follower = (world.shards[place].hub.unheard for place in (OLD, NEW))
    leader.applied_index, follower.applied_index = (lambda _group: 2), (lambda _group: 1)
    follower.add(1, 1, *logged(1))
    world.shared[NEW[0]].set_route(1, OLD[0], 2)
    elect(world, OLD)
    leader.add(1, 1, logged(1)[0], None)
    world.run(steps=1)
    leader.publish(*logged(2))
    world.run(steps=150)
    for client in clients.values():
        assert client.pushed == [message(b"news", b"1"), message(b"news", b"2")]
        assert not client.is_closed


def test_the_messages_of_a_log_that_has_begun_anew_are_no_repeats():
    world = World(NODES)
    clients = world.subscribe_all(b"news")
    for index, time_ms in ((9, 1000), (1, 2000), (2, 2000)):
        world.shards[OLD].hub.unheard.publish(*logged(index, time_ms))
    world.run(steps=20)
    assert {len(each.pushed) for each in clients.values()} == {3}

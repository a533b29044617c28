"""A subscriber hears every acknowledged message, or loses its connection."""

import pytest

from rafter_kv.server.front_end.message_hub import (
    BYTES_MAX,
    CHANNEL,
    PATTERN,
    SHARD_CHANNEL,
)
from rafterd.pubsub.missed import CHANNELS_MAX, NAME_BYTES_MAX, Missed
from rafterd.pubsub.peers import Item
from tests.daemon.pubsub.kit import NODES, Listener, World, message


def subscribe(world, place, name=b"news", kind=CHANNEL):
    client = Listener()
    world.result(world.shards[place].subscribe(client, name, kind))
    return client


def publish(world, place=(1, 0), channel=b"news", kind=CHANNEL):
    world.result(world.shards[place].publish(channel, b"x", kind))
    world.run(steps=30)


def separate(world, node, other):
    world.fabric.block(node, other)
    world.fabric.block(other, node)
    world.run(steps=10)


def heal(world):
    world.fabric.blocked.clear()
    world.run(steps=150)


@pytest.mark.parametrize("is_counted", [False, True])
def test_a_link_that_breaks_under_a_message_closes_only_who_would_have_got_it(is_counted):
    world = World(NODES)
    hit = [subscribe(world, (2, 0)), subscribe(world, (2, 1), b"n[e]*", PATTERN)]
    kept = [subscribe(world, (2, 0), b"new"), subscribe(world, (2, 1), b"o*", PATTERN)]
    kept.append(subscribe(world, (3, 0)))
    world.fabric.break_link(((1, 0), (2, 0)))
    if is_counted:
        world.shards[1, 0].publish(b"news", b"lost")
    else:
        world.shards[1, 0].hub.tell(b"news", b"lost")
    world.run(steps=30)
    assert [each.is_closed for each in hit + kept] == [True] * 2 + [False] * 3
    again = subscribe(world, (2, 0))
    publish(world)
    assert (again.pushed, again.is_closed) == ([message(b"news", b"x")], False)
    assert not any(each.pushed for each in hit)


@pytest.mark.parametrize("kind", [CHANNEL, SHARD_CHANNEL])
def test_a_third_node_tells_of_the_gap_while_two_nodes_have_no_link(kind):
    world = World(NODES)
    before = subscribe(world, (2, 1), b"news", kind)
    separate(world, 1, 2)
    unknown = subscribe(world, (2, 0), b"unknown", kind)
    publish(world, channel=b"other")
    assert not before.is_closed
    assert not unknown.is_closed
    publish(world, kind=kind)
    publish(world, channel=b"unknown", kind=kind)
    assert before.is_closed
    assert unknown.is_closed
    later = subscribe(world, (2, 1), b"news", kind)
    heal(world)
    assert not later.is_closed


@pytest.mark.parametrize("is_publisher_killed", [False, True])
def test_a_node_that_was_out_of_reach_is_told_when_it_is_back(is_publisher_killed):
    world = World(NODES)
    client = subscribe(world, (2, 1))
    separate(world, 1, 2)
    separate(world, 3, 2)
    publish(world)
    if is_publisher_killed:
        world.stop((1, 0))
    heal(world)
    assert client.is_closed


def test_subscribers_stay_through_faults_that_lose_nothing():
    world = World(NODES)
    clients = [subscribe(world, (2, 1)), subscribe(world, (2, 1), b"*", PATTERN)]
    for restarted in ((2, 0), (1, 0), (3, 0)):
        publish(world)
        world.shards[1, 0].hub.tell(b"news", b"x")
        world.run(steps=10)
        world.stop(restarted)
        world.run(steps=200)
        world.start(restarted)
        world.run(steps=30)
    separate(world, 1, 2)
    heal(world)
    thaw = world.freeze((2, 1))
    publish(world)
    world.run(steps=300)
    thaw()
    world.run(steps=200)
    assert [(len(each.pushed), each.is_closed) for each in clients] == [(7, False)] * 2


def test_a_message_dies_with_an_inlet_that_could_not_pass_it_on_in_time():
    world = World(NODES)
    client = subscribe(world, (2, 1))
    endpoint = world.shards[2, 1].links.endpoint
    handlers = endpoint.handlers
    world.freeze((2, 1))
    publish(world)
    world.stop((2, 0))
    endpoint.handlers = handlers  # the unread items are lost with the ring
    world.run(steps=30)
    assert client.is_closed


def test_a_full_queue_closes_the_subscribers_of_the_dropped_message():
    world = World(NODES)
    hit, kept = subscribe(world, (3, 0)), subscribe(world, (3, 0), b"other")
    world.shards[3, 0].hub.queue.add(iter([1] * 10), BYTES_MAX)
    world.shards[3, 0].hub.receive(1, 0, [[int(Item.SPREAD), 0, CHANNEL, b"news", b"x", 1, 1]])
    world.run(steps=10)
    assert (hit.is_closed, kept.is_closed) == (True, False)


@pytest.mark.parametrize("silent", [(1, 0), (2, 0)])
@pytest.mark.parametrize("channel", [b"news", b"other"])
def test_a_silent_shard_publishes_before_it_has_heard_of_a_subscription(silent, channel):
    world = World(NODES)
    subscribe(world, (3, 0), b"unrelated")
    publish(world, silent)  # before the subscription, so nothing is missed
    shard, thaw = world.shards[silent], world.freeze(silent)
    client = subscribe(world, (2, 1))
    world.run(steps=10)
    assert shard.publish(channel, b"x")() == 0
    thaw()
    world.run(steps=30)
    assert client.is_closed == (channel == b"news")


def test_a_restarted_shard_publishes_before_it_has_heard_of_the_subscriptions():
    world = World(NODES)
    hit, kept = subscribe(world, (2, 1)), subscribe(world, (2, 1), b"other")
    world.stop((3, 0))
    world.run(steps=10)
    world.start((3, 0))
    publish(world, (3, 0))
    assert (hit.is_closed, kept.is_closed) == (True, False)


def test_subscribing_to_a_busy_channel_closes_nothing():
    world, clients = World(NODES), []
    world.fabric.delay_steps_max = 10
    for number in range(200):
        for shard in world.shards.values():
            shard.hub.tell(b"%d" % (number // 20), b"x")
        if number % 20 == 5:
            clients.append(Listener())
            world.shards[2, 1].subscribe(clients[-1], b"%d" % (number // 20))
        world.run(steps=1)
    world.run(steps=200)
    assert not any(each.is_closed for each in clients)


@pytest.mark.parametrize("full", [(1, 1), (2, 0)])
def test_nobody_hears_a_later_message_before_the_gap_closes_the_connection(full):
    world = World(NODES)
    clients, publisher = world.subscribe_all(b"news"), world.shards[1, 0]
    publisher.links.full[full] = 1 << 40
    publisher.hub.tell(b"news", b"lost")
    publisher.links.full.clear()
    publisher.hub.tell(b"news", b"later")
    world.run(steps=50)
    hit = [(1, 1)] if full == (1, 1) else [(2, 0), (2, 1)]
    for place, client in clients.items():
        assert (len(client.pushed), client.is_closed) == ((0, True) if place in hit else (2, False))


def test_a_cluster_without_subscribers_exchanges_nothing():
    world = World(NODES)
    world.take_posted()
    world.shards[1, 0].hub.unheard.add(1, 7, (CHANNEL, b"news", b"x"), (1, 0, 7, 1))
    world.shared[1].set_route(1, 2, 1)
    publish(world)
    assert not world.take_posted()


def test_a_record_of_many_or_long_channels_stays_small_and_forgets_none():
    missed = Missed()
    names = [b"room:%d" % number for number in range(3 * CHANNELS_MAX)] + [b"room:" * 1000]
    for name in names:
        missed.add(name, 5.0)
    packed = missed.pack(6.0)
    assert len(packed) < 20 * CHANNELS_MAX + NAME_BYTES_MAX
    missed = Missed.unpack(packed, 101.0)
    assert {missed.last_seconds(CHANNEL, name) for name in names} == {100.0}
    assert {missed.last_seconds(PATTERN, name) for name in (b"*", b"r?om*", b"room:x*")} == {100.0}
    assert missed.last_seconds(CHANNEL, b"other") == missed.last_seconds(PATTERN, b"o*") < 0

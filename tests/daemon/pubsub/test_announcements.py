"""Subscriptions are confirmed when all shards know of them."""

from __future__ import annotations

import random

import pytest

from rafter_kv.server.front_end.in_flight.reply_slot import PENDING
from rafterd.pubsub.peers import WAIT_SECONDS
from tests.daemon.pubsub.kit import NODES, STEPS_PER_SECOND, Listener, World, message


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_messages_published_after_the_confirmation_are_delivered(seed: int) -> None:
    generator = random.Random(seed)
    world = World(NODES, seed)
    world.fabric.delay_steps_max = 20
    places = list(world.shards)
    for number in range(30):
        client, name = Listener(), b"channel %d" % generator.randrange(10)
        shard = world.shards[generator.choice(places)]
        assert world.result(shard.subscribe(client, name)) == b"subscribed"
        publisher = world.shards[generator.choice(places)]
        receivers = publisher.publish(name, b"%d" % number)
        assert world.result(receivers) != 0
        assert client.pushed == [message(name, b"%d" % number)]
        if generator.random() < 0.5:
            shard.hub.forget(client)
            for each in world.shards.values():
                each.hub.housekeep()


def test_a_slot_without_names_is_withdrawn_after_a_while() -> None:
    world = World(NODES)
    shard, publisher, client = world.shards[2, 0], world.shards[1, 0], Listener()
    world.result(shard.subscribe(client, b"news"))
    shard.hub.forget(client)
    shard.hub.housekeep()
    world.run(steps=10)
    assert publisher.publish(b"news", b"x")() is PENDING  # it is asked still
    shard.hub.housekeep()
    world.run(steps=10)
    assert publisher.publish(b"news", b"x")() == 0


def test_the_second_channel_of_a_slot_is_confirmed_at_once() -> None:
    world = World(NODES)
    shard = world.shards[2, 0]
    assert shard.subscribe(Listener(), b"news")() is PENDING
    world.run(steps=10)
    assert shard.subscribe(Listener(), b"news")() == b"subscribed"


def test_a_confirmation_does_not_wait_forever_for_a_silent_shard() -> None:
    world = World(NODES)
    shard, publisher = world.shards[2, 0], world.shards[1, 0]
    world.result(shard.subscribe(Listener(), b"news"))
    world.result(publisher.subscribe(Listener(), b"news"))
    world.fabric.endpoints[2, 0].handlers = dict.fromkeys(
        world.fabric.endpoints[2, 0].handlers, lambda *_: None
    )
    began = world.fabric.now
    assert world.result(publisher.publish(b"news", b"x")) == 1  # its own subscriber
    assert world.fabric.now - began <= WAIT_SECONDS * STEPS_PER_SECOND + 2
    began = world.fabric.now
    assert world.result(publisher.subscribe(Listener(), b"other")) == b"subscribed"
    assert world.fabric.now - began <= WAIT_SECONDS * STEPS_PER_SECOND + 2
    began = world.fabric.now
    assert world.result(publisher.subscribe(Listener(), b"a third")) == b"subscribed"
    assert world.fabric.now - began < 10  # now it is known to be silent


def test_a_refused_announcement_is_resent() -> None:
    world = World(NODES)
    client, shard = Listener(), world.shards[2, 0]
    confirmation = shard.subscribe(client, b"news")
    shard.links.refusals = 3
    assert world.result(confirmation) == b"subscribed"
    for place in world.shards:
        assert world.result(world.shards[place].publish(b"news", b"x")) == 1

"""Messages on links that are full, slow or broken."""

from __future__ import annotations

from rafterd.pubsub.peers import WAIT_SECONDS
from rafterd.pubsub.publications import LATE_SECONDS, PENDING_BYTES_MAX
from tests.daemon.pubsub.kit import NODES, STEPS_PER_SECOND, Listener, World, message


def test_messages_of_one_publisher_keep_their_order() -> None:
    world = World(NODES)
    world.fabric.delay_steps_max = 20
    client = Listener()
    world.result(world.shards[2, 1].subscribe(client, b"news"))
    answers = [world.shards[1, 0].publish(b"news", b"%d" % number) for number in range(100)]
    assert [world.result(answer) for answer in answers] == [1] * 100
    assert client.pushed == [message(b"news", b"%d" % number) for number in range(100)]


def test_only_shards_that_want_a_message_get_it() -> None:
    world = World(NODES)
    world.result(world.shards[2, 1].subscribe(Listener(), b"news"))
    posted = world.fabric.posted = []
    assert world.shards[1, 0].publish(b"others", b"x")() == 0
    assert not posted
    assert world.result(world.shards[1, 0].publish(b"news", b"x")) == 1


def test_a_message_that_is_not_confirmed_in_time_counts_as_in_flight_for_a_while() -> None:
    world = World(NODES)
    publisher = world.shards[1, 0]
    world.result(world.shards[2, 0].subscribe(Listener(), b"news"))
    assert world.result(publisher.publish(b"news", b"x")) == 1
    assert not publisher.hub.is_delivering()
    answer = publisher.publish(b"news", b"x")
    world.fabric.now += int(2 * WAIT_SECONDS * STEPS_PER_SECOND)
    publisher.hub.tick()
    assert answer() == 0
    assert publisher.hub.is_delivering()
    world.fabric.now += int(2 * LATE_SECONDS * STEPS_PER_SECOND)
    assert not publisher.hub.is_delivering()


def test_a_lost_node_is_not_waited_for() -> None:
    world = World(NODES)
    publisher = world.shards[1, 0]
    world.result(world.shards[3, 0].subscribe(Listener(), b"news"))
    answer = publisher.publish(b"news", b"x")
    world.fabric.detach((3, 0))
    del world.shards[3, 0]
    began = world.fabric.now
    assert world.result(answer) in (0, 1)
    assert world.result(publisher.subscribe(Listener(), b"other")) == b"subscribed"
    assert world.fabric.now - began < WAIT_SECONDS * STEPS_PER_SECOND
    assert publisher.publish(b"news", b"x")() == 0


def test_a_broken_link_loses_messages_and_then_works_again() -> None:
    world = World(NODES)
    client, publisher = Listener(), world.shards[1, 0]
    world.result(world.shards[2, 0].subscribe(client, b"news"))
    world.fabric.break_link(((1, 0), (2, 0)))
    world.result(publisher.publish(b"news", b"lost"))
    world.run(steps=20)
    assert world.is_connected()
    assert world.result(publisher.publish(b"news", b"found")) == 1
    assert client.pushed == [message(b"news", b"found")]


def test_a_full_link_drops_messages_and_counts_them() -> None:
    world = World(NODES)
    client, publisher = Listener(), world.shards[1, 0]
    world.result(world.shards[2, 0].subscribe(client, b"news"))
    publisher.links.full[2, 0] = PENDING_BYTES_MAX + 1
    assert publisher.publish(b"news", b"dropped")() == 0
    publisher.links.full.clear()
    publisher.links.refusals = 1
    assert publisher.publish(b"news", b"dropped")() == 0
    assert publisher.hub.dropped_total == 2
    assert world.result(publisher.publish(b"news", b"heard")) == 1
    assert client.pushed == [message(b"news", b"heard")]

"""Messages between the shards of several nodes."""

from __future__ import annotations

from itertools import count

import pytest

from rafter_core.slices import Slices
from rafter_kv.server.front_end.message_hub import CHANNEL, PATTERN, SHARD_CHANNEL, MessageQueue
from rafter_kv.server.front_end.overload.turns import Turns
from rafter_transport.payload import PayloadError, pack_item, unpack
from rafterd.pubsub.peers import WAIT_SECONDS, Item
from rafterd.pubsub.publications import LATE_SECONDS, PENDING_BYTES_MAX
from tests.daemon.pubsub.kit import NODES, STEPS_PER_SECOND, Listener, World, message


def test_a_message_reaches_all_shards_of_all_nodes() -> None:
    world = World(NODES)
    clients = {place: Listener() for place in world.shards}
    for place, shard in world.shards.items():
        assert world.result(shard.subscribe(clients[place], b"news")) == b"subscribed"
    for place, shard in world.shards.items():
        assert world.result(shard.publish(b"news", b"from %d.%d" % place)) == len(clients)
    for client in clients.values():
        assert client.pushed == [message(b"news", b"from %d.%d" % place) for place in clients]


def test_messages_of_another_shard_wait_for_a_later_turn_in_order_and_are_counted() -> None:
    world, client = World(NODES), Listener()
    receiver = world.shards[2, 0]
    world.result(receiver.subscribe(client, b"news"))
    # Each look at the clock takes 4 ms.
    slices = Slices(world.call_soon, world.errors.append, count(1.0, 0.004).__next__)
    receiver.hub.turns = Turns(slices)
    receiver.hub.queue = MessageQueue(receiver.hub.turns)
    results = [world.shards[1, 0].publish(b"news", b"%d" % number) for number in range(20)]
    world.run(until=lambda: client.pushed)
    assert len(client.pushed) < 10
    assert [world.result(result) for result in results] == [1] * 20
    assert client.pushed == [message(b"news", b"%d" % number) for number in range(20)]


def test_patterns_work_across_nodes_and_shard_channels_are_separate() -> None:
    world = World(NODES)
    patterns, shard_channels = Listener(), Listener()
    world.result(world.shards[2, 0].subscribe(patterns, b"n*", PATTERN))
    world.result(world.shards[3, 0].subscribe(shard_channels, b"news", SHARD_CHANNEL))
    publisher = world.shards[1, 1]
    assert world.result(publisher.publish(b"news", b"a")) == 1
    assert world.result(publisher.publish(b"news", b"b", SHARD_CHANNEL)) == 1
    assert patterns.pushed == [b"*4\r\n$8\r\npmessage\r\n$2\r\nn*\r\n$4\r\nnews\r\n$1\r\na\r\n"]
    assert shard_channels.pushed == [b"*3\r\n$8\r\nsmessage\r\n$4\r\nnews\r\n$1\r\nb\r\n"]


@pytest.mark.parametrize(
    "item",
    [
        7,
        [],
        [Item.MESSAGE, 1, 9, b"channel", b"message"],
        [Item.MESSAGE, 1, 0, "channel", b"message"],
        [Item.RECEIVERS, 1],
        [Item.RECEIVERS, 1, -1],
        [Item.RECEIVERS, 1, b"1"],
        [Item.INTEREST, 1, 0, [16385], []],
        [Item.INTEREST, 1, 0, [1], [b"1"]],
        [Item.INTEREST, 1, 0, 1, []],
        [Item.HEARD, b"1"],
        [Item.QUERY, 1, 0, 5],
        [Item.QUERY, 1, 0, [5]],
        [Item.ANSWER, 1, 1, b"names"],
        [Item.SPREAD, 1, 0, b"channel", b"message"],
        [Item.PASSED_ON, 1, 0, b"channel", b"message", 1, 1, [], 0],
        [Item.FENCE, 1],
        [Item.NODE_QUERY, 1, 0, [5]],
        [Item.FOLLOW, b"1"],
        [Item.CHANGED, [1], b"", b""],
        [Item.GAP, 1, 1, b"\x90"],
        [Item.UNHEARD, 1],
        [99, 1],
    ],
)
def test_malformed_items_are_refused(item: object) -> None:
    world = World({1: 2})
    with pytest.raises(PayloadError):
        world.shards[1, 0].hub.receive(1, 1, [unpack(pack_item(item))])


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
    world.take_posted()
    assert world.shards[1, 0].publish(b"others", b"x")() == 0
    assert not world.take_posted()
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
    world.run(steps=10)
    assert client.is_closed
    assert not client.pushed


@pytest.mark.parametrize("frozen", [[(2, 0), (2, 1)], [(2, 1)], [(1, 1)]])
def test_only_the_first_message_waits_for_frozen_shards(frozen: list[tuple[int, int]]) -> None:
    world = World(NODES)
    clients, publisher = world.subscribe_all(b"news"), world.shards[1, 0]
    thaws = [*map(world.freeze, frozen)]
    assert world.result(publisher.publish(b"news", b"0")) == len(clients) - len(frozen)
    began = world.fabric.now
    assert world.result(publisher.publish(b"news", b"1")) == len(clients) - len(frozen)
    assert world.fabric.now - began < 10
    assert publisher.hub.is_delivering()
    for thaw in thaws:
        thaw()
    world.run(steps=10)
    assert world.result(publisher.publish(b"news", b"2")) == len(clients)
    for client in clients.values():
        assert client.pushed == [message(b"news", b"%d" % number) for number in range(3)]


def test_a_shard_knows_the_receivers_on_its_node_and_the_other_nodes_with_any() -> None:
    world = World(NODES)
    hub, near = world.shards[1, 0].hub, Listener()
    world.result(world.shards[1, 1].subscribe(near, b"news"))
    for place in ((1, 0), (1, 1), (2, 1)):
        world.result(world.shards[place].subscribe(Listener(), b"news"))
    assert [hub.known_receivers(CHANNEL, name) for name in (b"news", b"other")] == [4, 0]
    world.shards[1, 1].hub.unsubscribe(near, CHANNEL, b"news")
    assert hub.known_receivers(CHANNEL, b"news") == 3
    world.stop((1, 1))
    world.start((1, 1))
    world.run(steps=30)
    world.result(world.shards[1, 1].subscribe(near, b"news"))
    assert hub.known_receivers(CHANNEL, b"news") == 3
    for known, place in enumerate(((1, 0), (1, 1), (3, 0)), 1):
        world.result(world.shards[place].subscribe(Listener(), b"o*", PATTERN))
        assert hub.known_receivers(CHANNEL, b"other") == known


@pytest.mark.parametrize("busy", [(2, 0), (2, 1)])
def test_the_reply_to_a_script_waits_only_for_the_shards_that_carry_its_messages(
    busy: tuple[int, int],
) -> None:
    world = World({1: 2, 2: 3})
    world.subscribe_all(b"unrelated")
    world.result(world.shards[2, 1].subscribe(Listener(), b"news"))
    world.freeze((2, 2))
    leader, thaw = world.shards[1, 0], world.freeze(busy)
    for channel, entry in ((b"other", "a"), (b"news", "b"), (b"news", "b"), (b"news", "c")):
        leader.run_script(channel, entry)
    world.run(steps=10)
    assert leader.holds == ["b", "c"]
    thaw()
    world.run(steps=10)
    assert not leader.holds


def test_the_reply_to_a_script_waits_for_a_busy_shard_of_the_leaders_node() -> None:
    world = World({1: 2, 2: 2})
    world.result(world.shards[1, 1].subscribe(Listener(), b"news"))
    leader, thaw = world.shards[1, 0], world.freeze((1, 1))
    leader.run_script(b"news", "a")
    world.run(steps=10)
    assert leader.holds == ["a"]
    thaw()
    world.run(steps=10)
    assert not leader.holds


def test_scripts_wait_for_a_frozen_inlet_once() -> None:
    world = World(NODES)
    world.result(world.shards[2, 1].subscribe(Listener(), b"news"))
    world.freeze((2, 0))
    for steps in (110, 1):
        world.shards[1, 0].run_script(b"news", "a")
        world.run(steps=steps)
        assert not world.shards[1, 0].holds

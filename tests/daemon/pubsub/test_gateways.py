"""Messages cross to a node once, in order, whichever of its shards are running."""

import random

import pytest

from tests.daemon.pubsub.kit import NODES, Listener, World

UNEQUAL = {1: 2, 2: 4, 3: 3}


def numbers(client):
    return [int(push.split()[-1]) for push in client.pushed]


def test_messages_and_subscriptions_use_only_the_links_between_partners():
    world = World(UNEQUAL)
    world.take_posted()
    clients = world.subscribe_all(b"news")
    for shard in world.shards.values():
        assert world.result(shard.publish(b"news", b"1")) == len(clients)
    crossed = [each for each in world.take_posted() if each[0][0] != each[1][0]]
    for (node, shard), (other, its), _ in crossed:
        assert its == shard % UNEQUAL[other] or shard == its % UNEQUAL[node]
    assert sum(b"news" in item for *_, item in crossed) == 2 * len(clients)


@pytest.mark.parametrize("seed", range(6))
def test_nothing_is_lost_or_reordered_while_a_gateway_is_down_and_when_it_returns(seed):
    world, client, gateway = World({1: 2, 2: 3}, seed), Listener(), (2, seed % 2)
    publisher = world.shards[1, seed % 2]
    world.stop(gateway)
    world.run(steps=10)
    world.fabric.delay_steps_max = 10
    world.result(world.shards[2, 2].subscribe(client, b"news"))
    world.start(gateway)
    for number in range(100):
        publisher.hub.tell(b"news", b"%d" % number)
        world.run(steps=1)
    assert world.result(publisher.publish(b"news", b"100")) == 1
    assert numbers(client) == [*range(101)]
    assert publisher.publish(b"nobody's", b"x")() == 0  # the stand-in would be asked


def test_a_former_gateway_cannot_deliver_a_message_behind_a_later_one():
    world = World(NODES)
    clients, publisher = world.subscribe_all(b"news"), world.shards[1, 1]
    thaw = world.freeze((2, 1))
    world.result(publisher.publish(b"news", b"1"))
    world.fabric.break_link(((1, 1), (2, 1)))
    world.run(steps=20)
    world.result(publisher.publish(b"news", b"2"))
    thaw()
    world.run(steps=20)
    assert numbers(clients[2, 0]) == [2]
    assert world.shards[2, 0].hub.dropped_total == 1


def test_a_restarted_gateway_is_not_used_before_it_knows_the_subscriptions_of_its_node():
    world = World({1: 2, 2: 3})
    clients = world.subscribe_all(b"news")
    world.stop((2, 1))
    world.shards[2, 2].links.refusals = 1000
    world.start((2, 1))
    world.run(steps=50)
    world.shards[1, 1].hub.tell(b"news", b"1")
    world.run(steps=10)
    assert numbers(clients[2, 2]) == [1]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_messages_keep_their_order_through_restarts_and_broken_links(seed):
    world, draw = World(UNEQUAL, seed), random.Random(seed)
    world.fabric.delay_steps_max = 8
    clients, origin = world.subscribe_all(b"news"), draw.choice([*world.shards])
    publisher, everybody, answers = world.shards[origin], [*clients.values()], []
    for number in range(300):
        place, fault = draw.choice([*clients]), draw.random()
        if fault < 0.04 and place != origin:
            world.stop(place)
            world.start(place)
            clients[place] = Listener()
            everybody.append(clients[place])
            answers.append(world.shards[place].subscribe(clients[place], b"news"))
        elif fault < 0.2 and place[0] != origin[0]:
            world.fabric.break_link(draw.choice([(origin, place), (place, origin)]))
        answers.append(publisher.publish(b"news", b"%d" % number))
        world.run(steps=1)
    for answer in answers:
        world.result(answer)
    for number in (300, 301):
        publisher.hub.housekeep()
        world.run(steps=120)
        count = world.result(publisher.publish(b"news", b"%d" % number))
    assert count == len(clients)
    assert all(numbers(each)[-2:] == [300, 301] for each in clients.values())
    assert all(numbers(each) == sorted({*numbers(each)}) for each in everybody)

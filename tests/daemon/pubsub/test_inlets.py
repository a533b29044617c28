"""Messages cross to a node once, in order, whichever of its shards are running."""

import random

import pytest

from rafter_kv.server.front_end.in_flight.reply_slot import PENDING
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


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_nothing_is_lost_or_reordered_while_an_inlet_is_down_and_when_it_returns(seed):
    world, client, inlet = World({1: 2, 2: 3}, seed), Listener(), (2, seed % 2)
    publisher = world.shards[1, seed % 2]
    world.stop(inlet)
    world.run(steps=10)
    world.fabric.delay_steps_max = 10
    world.result(world.shards[2, 2].subscribe(client, b"news"))
    world.start(inlet)
    for number in range(100):
        publisher.hub.tell(b"news", b"%d" % number)
        world.run(steps=1)
    assert world.result(publisher.publish(b"news", b"100")) == 1
    assert numbers(client) == [*range(101)]
    assert publisher.publish(b"nobody's", b"x")() == 0  # the stand-in would be asked


def test_a_former_inlet_cannot_deliver_a_message_behind_a_later_one():
    world = World(NODES)
    clients, publisher = world.subscribe_all(b"news"), world.shards[1, 1]
    thaw = world.freeze((2, 1))
    world.result(publisher.publish(b"news", b"1"))
    world.fabric.break_link(((1, 1), (2, 1)))
    world.run(steps=20)
    world.result(publisher.publish(b"news", b"2"))
    thaw()
    world.run(steps=20)
    assert numbers(clients[2, 0]) in ([], [2])
    assert clients[2, 0].is_closed
    assert world.shards[2, 0].hub.dropped_total == 1


def test_a_restarted_inlet_is_not_used_before_it_knows_the_subscriptions_of_its_node():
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
def test_subscribers_hear_all_in_order_or_are_closed_through_restarts_and_broken_links(seed):
    world, draw = World(UNEQUAL, seed), random.Random(seed)
    world.fabric.delay_steps_max = 8
    clients, origin = world.subscribe_all(b"news"), draw.choice([*world.shards])
    publisher, answers = world.shards[origin], []
    everybody = [(client, 0) for client in clients.values()]
    waiting = []

    def subscribe(place):
        clients[place] = Listener()
        waiting.append((clients[place], world.shards[place].subscribe(clients[place], b"news")))

    for number in range(300):
        place, fault = draw.choice([*clients]), draw.random()
        if fault < 0.02 and place != origin:
            clients[place].is_closed = True
            world.stop(place)
            world.run(steps=6)  # the shards of a node see an end before the next start
            world.start(place)
        elif fault < 0.08 and place[0] != origin[0]:
            world.fabric.break_link(draw.choice([(origin, place), (place, origin)]))
        for place in [place for place, client in clients.items() if client.is_closed]:
            subscribe(place)
        for each in [each for each in waiting if each[1]() is not PENDING]:
            waiting.remove(each)
            everybody.append((each[0], number))
        if number % 3:
            answers.append(publisher.publish(b"news", b"%d" % number))
        else:
            publisher.hub.tell(b"news", b"%d" % number)
        world.run(steps=1)
    for answer in answers:
        world.result(answer)
    for _ in range(3):
        publisher.hub.housekeep()
        world.run(steps=120)
    for place in [place for place, client in clients.items() if client.is_closed]:
        subscribe(place)
        world.result(waiting[-1][1])
    assert world.result(publisher.publish(b"news", b"300")) == len(clients)
    for client, first in everybody:
        assert numbers(client) == sorted({*numbers(client)})
        assert client.is_closed or {*range(first, 301)} <= {*numbers(client)}

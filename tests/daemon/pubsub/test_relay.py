"""The subscribers of a gateway hear every message once and in order, or lose their connection."""

import pytest

from rafter_kv.server.front_end.message_hub import CHANNEL, PATTERN
from rafter_transport.payload import PayloadError
from rafterd.pubsub.absence import KEPT_SECONDS
from rafterd.pubsub.peers import Item
from rafterd.pubsub.publications import PENDING_BYTES_MAX
from rafterd.pubsub.relay import REPLY_SECONDS
from tests.daemon.pubsub.kit import STEPS_PER_SECOND, Listener, World

A, B, C = (100, 0), (101, 0), (102, 0)


class Bench:
    """Three nodes and three gateways. A publishes, and B and C have a subscriber each."""

    def __init__(self, seed=1):
        self.world = World({1: 2, 2: 1, 3: 1, 100: 1, 101: 1, 102: 1}, seed)
        self.clients = {place: self.subscribe(place, b"news") for place in (B, C)}
        self.replies = []
        self.wait(1)
        self.relay = self.find_relay()

    def subscribe(self, place, name, kind=CHANNEL):
        client = Listener()
        self.world.result(self.world.shards[place].subscribe(client, name, kind))
        return client

    def find_relay(self):
        self.world.take_posted()
        self.world.result(self.world.shards[A].publish(b"nobody", b""))
        return next(to for _, to, item in self.world.take_posted() if item[0] == Item.RELAY)

    def publish(self, place=A):
        self.replies.append(self.world.shards[place].publish(b"news", b"%d" % len(self.replies)))
        return self.replies[-1]

    def stream(self, seconds):
        for _ in range(int(seconds * STEPS_PER_SECOND)):
            self.publish()
            self.step()

    def step(self):
        self.world.run(steps=1)
        if not self.world.fabric.now % STEPS_PER_SECOND:
            for shard in self.world.shards.values():
                shard.hub.housekeep()

    def wait(self, seconds):
        for _ in range(int(seconds * STEPS_PER_SECOND)):
            self.step()

    def seconds_for(self, told):
        began = self.world.fabric.now
        self.world.result(told)
        return (self.world.fabric.now - began) / STEPS_PER_SECOND

    def shards_of(self, node):
        return [place for place in self.world.shards if place[0] == node]

    def cut(self, one, other):
        self.world.fabric.block(one, other)
        self.world.fabric.block(other, one)

    def heal(self, one, other):
        self.world.fabric.blocked -= {(one, other), (other, one)}

    def has_heard_all(self, place):
        client = self.clients[place]
        heard = [int(push.split()[-1]) for push in client.pushed]
        return heard == [*range(len(self.replies))] and not client.is_closed

    def ask(self, place, question):
        shard = self.world.shards[place]
        return self.world.result(shard.ask(lambda *reply: question(shard.hub, *reply)))


def test_a_message_reaches_the_subscribers_of_all_gateways_and_nodes():
    bench = Bench()
    others = [bench.subscribe(place, b"n*", PATTERN) for place in (A, B, (1, 1), (3, 0))]
    for place in (A, C, (1, 1), (2, 0)):
        assert bench.world.result(bench.publish(place)) == 6
    assert bench.has_heard_all(B)
    assert bench.has_heard_all(C)
    assert [len(client.pushed) for client in others] == [4] * 4


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("fault", ["kill", "freeze", "long freeze"])
def test_the_failure_of_each_relay_in_turn_loses_and_repeats_nothing(fault, seed):
    bench = Bench(seed)
    world = bench.world
    world.fabric.delay_steps_max = 3
    for _ in range(3):
        node = bench.find_relay()[0]
        places = bench.shards_of(node)
        bench.stream(0.2)
        thaws = [(world.stop if fault == "kill" else world.freeze)(place) for place in places]
        bench.stream(1.5)
        for guest in (A, B, C) if fault == "long freeze" else ():
            bench.cut(node, guest[0])
        bench.stream(0.1)
        for place, thaw in zip(places, thaws, strict=True):
            world.start(place) if fault == "kill" else thaw()
        bench.stream(0.2)
        for guest in (A, B, C):
            bench.heal(node, guest[0])
        bench.stream(0.2)
        bench.wait(1.5)
    assert bench.has_heard_all(B)
    assert bench.has_heard_all(C)
    assert {reply() for reply in bench.replies} == {2}


def test_a_frozen_gateway_delays_a_publisher_once_and_then_hears_everything():
    bench = Bench()
    thaw = bench.world.freeze(B)
    assert 0.5 < bench.seconds_for(bench.publish()) < 1
    assert bench.seconds_for(bench.publish()) < 0.1
    bench.wait(3)
    thaw()
    bench.wait(1)
    assert [reply() for reply in bench.replies] == [1, 1]
    bench.world.stop(bench.relay)
    bench.wait(2)
    assert bench.has_heard_all(B)
    assert bench.has_heard_all(C)


@pytest.mark.parametrize("fault", ["relay", "link"])
def test_what_waits_for_a_frozen_gateway_and_is_lost_disconnects_only_its_subscribers(fault):
    bench = Bench()
    thaw = bench.world.freeze(B)
    bench.world.result(bench.publish())
    if fault == "relay":
        bench.world.stop(bench.relay)
    else:
        bench.world.fabric.break_link((bench.relay, B))
    bench.wait(0.5)
    thaw()
    bench.wait(1)
    assert bench.clients[B].is_closed
    assert bench.has_heard_all(C)


@pytest.mark.slow
@pytest.mark.parametrize("publisher", ["gateway", "node"])
@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_gateway_learns_through_other_nodes_what_it_misses_without_a_link(
    publisher, is_restarted
):
    bench = Bench()
    other = bench.subscribe(B, b"other")
    bench.cut(bench.relay[0], B[0])
    if is_restarted and publisher == "node":
        bench.world.stop(bench.relay)
        bench.world.start(bench.relay)
    bench.wait(0.5 if is_restarted else 2 * KEPT_SECONDS)
    assert not bench.clients[B].is_closed
    assert bench.world.result(bench.publish(A if publisher == "gateway" else bench.relay)) == 1
    bench.wait(2)
    assert bench.clients[B].is_closed
    assert not other.is_closed
    assert bench.has_heard_all(C)


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [1, 2 * KEPT_SECONDS])
@pytest.mark.parametrize("publisher", [A, (1, 1)])
def test_a_gateway_that_was_cut_off_disconnects_those_who_missed_a_message(publisher, seconds):
    bench = Bench()
    other = bench.subscribe(B, b"other")
    for node in (1, 2, 3):
        bench.cut(node, B[0])
    bench.wait(seconds)
    bench.world.result(bench.publish(publisher))
    for node in (1, 2, 3):
        bench.heal(node, B[0])
    bench.wait(1)
    assert bench.clients[B].is_closed
    assert not other.is_closed
    assert bench.has_heard_all(C)


def test_a_subscription_during_the_long_freeze_of_a_node_outlasts_its_thaw():
    bench = Bench()
    bench.world.result(bench.world.shards[2, 0].publish(b"other", b"old"))
    bench.wait(1)
    thaw = bench.world.freeze((2, 0))
    client = bench.subscribe(B, b"other")
    bench.world.fabric.break_link((B, (2, 0)))
    bench.wait(1)
    thaw()
    bench.wait(2)
    assert not client.is_closed


@pytest.mark.slow
def test_without_nodes_a_publisher_is_answered_and_its_queue_is_bounded():
    bench = Bench()
    other = bench.subscribe(B, b"other")
    for node in (1, 2, 3):
        bench.cut(node, A[0])
    bench.wait(0.1)
    assert bench.seconds_for(bench.publish()) <= REPLY_SECONDS + 0.1
    publisher = bench.world.shards[A]
    publisher.publish(b"large", bytes(PENDING_BYTES_MAX))
    assert bench.world.result(publisher.publish(b"other", b"dropped")) == 0
    assert publisher.hub.dropped_total == 1
    for node in (1, 2, 3):
        bench.heal(node, A[0])
    bench.wait(1)
    assert other.is_closed
    assert bench.has_heard_all(B)


def test_a_restarted_shard_awaits_the_gateways_that_have_subscribers_for_a_second():
    for is_back in (True, False):
        bench = Bench()
        bench.cut(2, B[0])
        bench.world.stop((2, 0))
        bench.wait(0.2)
        bench.world.start((2, 0))
        bench.wait(0.5)
        hub = bench.world.shards[2, 0].hub
        assert hub.awaits_guests()
        if is_back:
            bench.heal(2, B[0])
        bench.wait(0.2 if is_back else 0.7)
        assert not hub.awaits_guests()


def test_the_unkept_messages_of_a_dead_leader_disconnect_the_subscribers_of_gateways():
    bench = Bench()
    other = bench.subscribe(B, b"other")
    unheard = bench.world.shards[2, 0].hub.unheard
    unheard.add(1, 5, (CHANNEL, b"news", b"x"), None)
    unheard.applied_index = lambda _group: 5
    bench.world.shared[2].set_route(1, 2, 2)
    bench.wait(2)
    assert [client.is_closed for client in (*bench.clients.values(), other)] == [True, True, False]


def test_a_script_waits_until_its_message_is_at_the_gateways():
    bench = Bench()
    leader = bench.world.shards[2, 0]
    leader.run_script(b"news", "entry")
    assert leader.holds
    bench.world.run(until=lambda: not leader.holds)
    assert all(client.pushed for client in bench.clients.values())


def test_gateways_without_messages_are_sent_nothing():
    bench = Bench()
    bench.subscribe((3, 0), b"other")
    leader = bench.world.shards[2, 0].hub
    leader.unheard.applied_index = lambda _group: 5
    bench.wait(1)
    bench.world.take_posted()
    leader.tell(b"other", b"x")
    leader.unheard.asked((3, 0), 1, 5)
    bench.wait(3)
    posted = bench.world.take_posted()
    assert any(item[0] == Item.PUBLISHED for *_, item in posted)
    assert not [each for each in posted if {*each[:2]} & {A, B, C}]


def test_a_gateway_that_has_gone_is_forgotten():
    bench = Bench()
    bench.world.stop(B)
    bench.stream(0.1)
    bench.wait(KEPT_SECONDS + 2)
    bench.world.take_posted()
    assert bench.world.result(bench.publish()) == 1
    assert bench.world.result(bench.publish((2, 0))) == 1
    bench.wait(2)
    assert not [item for *_, item in bench.world.take_posted() if item[0] == Item.GAP]


@pytest.mark.parametrize("place", [A, B, (1, 1), (3, 0)])
def test_pubsub_queries_include_all_gateways_once(place):
    bench = Bench()
    for each in bench.world.shards:
        bench.subscribe(each, b"all")
    bench.subscribe(C, b"n*", PATTERN)
    names = [b"news", b"all"]
    counts = bench.ask(place, lambda hub, *reply: hub.count_subscribers(CHANNEL, names, *reply))
    assert counts == [b"news", 2, b"all", 7]
    assert {*bench.ask(place, lambda hub, *reply: hub.find_names(CHANNEL, b"*", *reply))} == {
        *names
    }
    assert bench.ask(place, lambda hub, *reply: hub.count_names(PATTERN, *reply)) == 1


def count(bench, place, name=b"news"):
    shard = bench.world.shards[place]
    return shard.ask(lambda *reply: shard.hub.count_subscribers(CHANNEL, [name], *reply))


@pytest.mark.parametrize("fault", ["stop", "freeze"])
def test_a_count_is_complete_although_the_relay_fails(fault):
    bench = Bench()
    told = count(bench, A)
    getattr(bench.world, fault)(bench.relay)
    assert bench.world.result(told) == [b"news", 2]


@pytest.mark.parametrize("place", [A, (3, 0)])
def test_a_frozen_gateway_fails_only_the_counts_of_its_own_channels(place):
    bench = Bench()
    bench.subscribe(C, b"other")
    bench.world.freeze(B)
    assert bench.world.result(count(bench, place)).startswith("-TRYAGAIN")
    assert bench.world.result(count(bench, place, b"other")) == [b"other", 1]


def test_a_gateway_without_nodes_gives_no_count():
    bench = Bench()
    for node in (1, 2, 3):
        bench.cut(node, A[0])
    bench.wait(0.1)
    assert bench.world.result(count(bench, A)).startswith("-TRYAGAIN")


@pytest.mark.parametrize(
    "item",
    [
        [Item.RELAY, 1, 9, b"news", b"", 1],
        [Item.RELAYED, 1, 0, b"news", b"", 1, 1],
        [Item.RELAYED, 1, 0, b"news", 7, 1, 1, 1],
        [Item.PASSED, 1, 0, [], []],
        [Item.RECHECK, 1, [[1]]],
        [Item.ABSENT, 2, 0, 100, [-1]],
        [Item.GUESTS, [b""]],
        [Item.MESSAGE, 0, 0, b"news", b"", [1, 2, 3]],
        [Item.PUBLISHED, 1, 5, b""],
    ],
)
def test_a_malformed_item_is_refused(item):
    with pytest.raises(PayloadError):
        World({2: 1, 100: 1}).shards[2, 0].hub.receive(*A, [[int(item[0]), *item[1:]]])

"""A leader sends a gateway the changes of the keys that it tracks, and no others."""

import pytest

from rafter_kv.server.front_end.caching.client_tracking import ClientTracking
from rafter_kv.slot_table import SlotTable
from rafter_transport.payload import PayloadError
from rafterd.pubsub.guest_keys import BUCKETS
from rafterd.pubsub.peers import Item
from tests.daemon.pubsub.cache_bench import FORGET_ALL, Bench, forget

A, B = (100, 0), (101, 0)


class GatewayBench(Bench):
    """The client of each gateway tracks `a` and `b`."""

    def __init__(self):
        super().__init__({1: 2, 2: 1, 100: 1, 101: 1})
        self.clients = {place: self.cache(place) for place in (A, B)}
        self.keys = self.world.shards[A].hub.tracked_keys
        self.wait(0.1)

    def change(self, *keys):
        """Return by gateway the keys that it is sent."""
        self.wait(0.05)
        self.world.take_posted()
        self.owners.forget([*keys])
        self.wait(0.05)
        return {to: item[1] for _, to, item in self.world.take_posted() if item[0] == Item.FORGET}


def test_each_gateway_gets_only_its_keys():
    bench = GatewayBench()
    bench.keys.remember(7, [b"c"])
    assert bench.change(b"x") == {}
    assert bench.change(b"c", b"x") == {A: [b"c"]}
    assert bench.change(b"a", b"x") == {A: [b"a"], B: [b"a"]}
    assert bench.clients[A].pushed == [forget(b"c"), forget(b"a")]
    bench.owners.forget(None)
    bench.wait(0.1)
    assert bench.clients[B].pushed == [forget(b"a"), FORGET_ALL]


def test_a_key_that_is_not_read_again_is_withdrawn_and_can_return():
    bench = GatewayBench()
    bench.change(b"a")
    bench.change(b"a")
    assert bench.change(b"a") == {}
    bench.keys.remember(7, [b"a"])
    assert bench.change(b"a") == {A: [b"a"]}
    assert bench.clients[A].pushed == [forget(b"a")] * 2


def test_a_broadcast_client_gets_its_prefixes_while_it_stays():
    bench = GatewayBench()
    tracking = ClientTracking("", is_broadcast=True, is_noloop=False)
    tracking.prefixes = [b"user:"]
    bench.keys.begin(7, bench.clients[A], tracking)
    bench.world.shards[A].hub.housekeep()
    assert bench.change(b"user:1", b"job:1") == {A: [b"user:1"]}
    bench.world.fabric.break_link((A, bench.leader.place))
    bench.world.fabric.break_link((bench.leader.place, A))
    bench.wait(1)
    assert bench.change(b"user:2") == {A: [b"user:2"]}
    bench.keys.end(7, bench.clients[A])
    bench.world.shards[A].hub.housekeep()
    assert bench.change(b"user:3") == {}


def test_all_changes_arrive_while_a_script_reads():
    bench = GatewayBench()
    bench.keys.begin_read(7)
    bench.world.shards[A].hub.housekeep()
    bench.change(b"c")
    bench.keys.end_read(7, [b"c", b"d"])
    bench.world.shards[A].hub.housekeep()
    assert bench.change(b"d", b"x") == {A: [b"d"]}
    assert bench.clients[A].pushed == [forget(b"c"), forget(b"d")]


@pytest.mark.parametrize("cause", ["link", "refusal", "slots"])
def test_all_keys_are_invalidated_if_the_leader_may_not_know_one(cause):
    bench = GatewayBench()
    shard, table = bench.world.shards[A], bench.world.tables[1]
    if cause == "link":
        bench.world.fabric.break_link((A, bench.leader.place))
        bench.world.fabric.break_link((bench.leader.place, A))
    elif cause == "refusal":
        shard.links.refusals = 1
        bench.keys.remember(7, [b"c"])
    else:
        shard.table = SlotTable(table.epoch + 1, table.ranges)
    bench.wait(1)
    assert {*bench.clients[A].pushed} == {FORGET_ALL}
    bench.keys.remember(7, [b"a", b"c"])
    assert bench.change(b"a", b"c")[A] == [b"a", b"c"]


@pytest.mark.parametrize("item", [[Item.BUCKETS, 1, [BUCKETS]], [Item.PREFIXES, [1]]])
def test_a_malformed_wish_is_refused(item):
    with pytest.raises(PayloadError):
        GatewayBench().leader.hub.receive(*A, [item])

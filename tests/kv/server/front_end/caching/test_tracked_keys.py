"""Which clients get an invalidation for which key."""

import re

from rafter_kv.server.front_end.caching.client_tracking import ClientTracking
from rafter_kv.server.front_end.caching.tracked_keys import TrackedKeys
from tests.kv.fake_front_end import Listener


def forget(*keys: bytes) -> bytes:
    listed = b"".join(b"$%d\r\n%b\r\n" % (len(key), key) for key in keys)
    return b">2\r\n$10\r\ninvalidate\r\n*%d\r\n%b" % (len(keys), listed)


class Bench:
    """Some clients that track keys, by id."""

    def __init__(self) -> None:
        self.counts: list[int] = []
        self.table = TrackedKeys(self.counts.append)
        self.clients: dict[int, Listener] = {}

    def client(self, client_id: int, *prefixes: bytes, protocol: int = 3) -> Listener:
        client = self.clients[client_id] = Listener(protocol)
        tracking = ClientTracking("", is_broadcast=bool(prefixes), is_noloop=True)
        tracking.prefixes = [*prefixes]
        self.table.begin(client_id, client, tracking)
        return client


def test_each_client_that_read_a_key_gets_one_invalidation() -> None:
    bench = Bench()
    one, other = bench.client(1), bench.client(2)
    bench.table.remember(1, [b"a", b"b"])
    bench.table.remember(2, [b"a"])
    bench.table.changed([b"a", b"c"])
    bench.table.changed([b"a", b"b"])
    assert one.pushed == [forget(b"a"), forget(b"b")]
    assert other.pushed == [forget(b"a")]


def test_closed_and_resp2_clients_get_no_invalidation() -> None:
    bench = Bench()
    gone, old = bench.client(1), bench.client(2, protocol=2)
    bench.table.remember(1, [b"a"])
    bench.table.remember(2, [b"a"])
    bench.table.end(1, gone)
    bench.table.end(1, gone)
    bench.table.changed([b"a"])
    bench.table.flushed()
    assert gone.pushed == old.pushed == []
    assert bench.counts == [1, 2, 1]


def test_broadcast_clients_get_invalidations_for_keys_that_they_never_read() -> None:
    bench = Bench()
    client, all_keys = bench.client(1, b"a", b"b"), bench.client(2, b"")
    bench.table.changed([b"b1", b"a1", b"a2", b"c1"])
    assert client.pushed == [forget(b"a1", b"a2"), forget(b"b1")]
    assert all_keys.pushed == [forget(b"b1", b"a1", b"a2", b"c1")]


def test_a_noloop_client_is_spared_its_own_changes_and_keeps_tracking():
    bench = Bench()
    client, other = bench.client(1), bench.client(2)
    bench.table.remember(1, [b"a", b"b"])
    bench.table.remember(2, [b"a"])
    bench.table.changed([b"a", b"b"], client.tracking.writer)
    assert (client.pushed, other.pushed) == ([], [forget(b"a")])
    bench.table.changed([b"a"], other.tracking.writer)
    assert client.pushed == [forget(b"a")]


def test_turning_tracking_off_forgets_the_keys():
    bench = Bench()
    client = bench.client(1)
    bench.table.remember(1, [b"a", b"b"])
    tracking = client.tracking
    bench.table.end(1, client)
    bench.table.begin(1, client, tracking)
    bench.table.changed([b"a"])
    bench.table.sweep()
    assert (client.pushed, bench.table.key_count) == ([], 0)


def test_a_key_that_another_client_changes_during_a_script_is_invalidated_after_it():
    bench = Bench()
    client = bench.client(1)
    bench.table.changed([b"before"])
    bench.table.begin_read(1)
    bench.table.changed([b"both", b"unread"])
    bench.table.changed([b"both", b"own"], client.tracking.writer)
    bench.table.end_read(1, [b"before", b"both", b"own"])
    assert client.pushed == [forget(b"both")]


def test_a_flush_invalidates_all_keys() -> None:
    bench = Bench()
    client = bench.client(1)
    bench.table.remember(1, [b"a"])
    bench.table.flushed()
    bench.table.changed([b"a"])
    assert client.pushed == [b">2\r\n$10\r\ninvalidate\r\n_\r\n"]


def test_tracked_keys_stay_within_their_bytes_and_are_counted_down_to_nothing():
    bench, keys = Bench(), [b"%04d" % number for number in range(1000)]
    bench.table.bytes_max = 100_000
    clients = [bench.client(number) for number in range(3)]
    for number in range(3):
        bench.table.remember(number, keys)
        assert 50_000 < bench.table.size_bytes <= 100_000
    bench.table.bytes_max = 10_000
    bench.table.sweep()
    assert 0 < bench.table.size_bytes <= 10_000
    bench.table.changed(keys[:-3], clients[2].tracking.writer)
    bench.table.end(0, clients[0])
    bench.table.sweep()
    bench.table.changed(keys)
    assert sorted(re.findall(rb"\n([0-9]{4})\r", b"".join(clients[2].pushed))) == keys
    assert (bench.table.size_bytes, bench.table.item_count, bench.table.key_count) == (0, 0, 0)


def test_the_oldest_keys_are_forgotten_when_there_are_too_many() -> None:
    bench = Bench()
    bench.table.keys_max = 2
    client = bench.client(1)
    bench.table.remember(1, [b"a", b"b", b"c", b"d"])
    assert client.pushed == [forget(b"a"), forget(b"b")]

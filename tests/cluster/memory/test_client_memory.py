"""Clients wait for the memory that they share, and those that do not free it are disconnected."""

import contextlib
import socket
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
import redis

from tests.cluster.kit import Node, running_cluster
from tests.cluster.resident import MIB, resident_bytes
from tests.cluster.workload import connect
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

VALUE = b"v" * 10_000
OK = b"+OK\r\n"


def fill_hash(client: Any, size_bytes: int) -> int:
    """Write the hash `big`, and return the length of the reply to HGETALL."""
    count = size_bytes // len(VALUE) // 100 * 100
    for first in range(0, count, 100):
        client.hset("big", mapping={b"%06d" % at: VALUE for at in range(first, first + 100)})
    return len(b"*%d\r\n" % (2 * count)) + count * (len(request(b"000000", VALUE)) - 4)


def skip_array(client: RawClient, length: int) -> None:
    assert (head := client.socket.recv(1)) == b"*", head + client.line()
    length -= 1
    while length:
        chunk = client.socket.recv(min(length, MIB))
        assert chunk
        length -= len(chunk)


@contextlib.contextmanager
def raw_clients(node: Node, count: int) -> Iterator[list[RawClient]]:
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(RawClient(node.client_port, 120)) for _ in range(count)]


@pytest.fixture(scope="module")
def node(module_path):
    with running_cluster(module_path, 1, groups=2) as cluster:
        yield cluster[1]


@pytest.fixture
def admin(node):
    with connect(node.client_port, seconds=60) as client:
        yield client
        names = "maxmemory", "maxmemory-clients", "tracking-table-max-keys"
        client.config_set(*[word for name in names for word in (name, "default")])
        client.flushall()
        wait_for(lambda: client.info()["mem_not_counted_for_evict"] < 4096, "all is released")
        client.config_resetstat()


@pytest.mark.parametrize("clients", [1, 30], ids=["a pipeline", "many clients"])
@pytest.mark.parametrize(
    ("nodes", "size_bytes", "limit_bytes"),
    [
        (1, 6 * MIB, 48 * MIB),
        pytest.param(1, 30 * MIB, 150 * MIB, marks=pytest.mark.long),
        pytest.param(3, 30 * MIB, 150 * MIB, marks=pytest.mark.long),
    ],
)
@pytest.mark.timeout(400)
def test_thirty_large_replies_all_arrive_within_the_memory_limit(
    tmp_path, clients, nodes, size_bytes, limit_bytes
):
    extra = {"node": f"maxmemory = {limit_bytes}", "client": "request_timeout_seconds = 60"}
    with running_cluster(tmp_path, nodes, groups=1, extra=extra) as cluster:
        empty = {node: resident_bytes(node) for node in cluster}
        node = cluster[wait_for(lambda: cluster.leader_of(1)) % nodes + 1]
        with connect(node.client_port, seconds=60) as client:
            length = fill_hash(client, size_bytes)

        def read(reader: RawClient) -> None:
            for _ in range(30 // clients):
                skip_array(reader, length)
            assert reader.command(b"PING") == b"+PONG\r\n"

        with raw_clients(node, clients) as readers, ThreadPoolExecutor(clients) as pool:
            for reader in readers:
                reader.send(request(b"HGETALL", b"big") * (30 // clients))
            wait_for(lambda: node.metric("rafter_replies_dropped_total"), "the budget is used up")
            list(pool.map(read, readers))
        for each in cluster:
            grown_bytes = resident_bytes(each, "VmHWM") - empty[each]
            assert grown_bytes <= limit_bytes * 4 // 3 + size_bytes, grown_bytes // MIB


def test_deferred_reads_keep_their_order_and_database(node, admin):
    admin.config_set("maxmemory-clients", "1mb")
    lists = {b"%d" % number: [b"%d" % number * 1000] * 1500 for number in range(6)}
    with redis.Redis(port=node.client_port, db=3, socket_timeout=60) as client:
        for key, values in lists.items():
            client.rpush(key, *values)
        pipeline = client.pipeline(transaction=False)
        for key in lists:
            pipeline.lrange(key, 0, -1).llen(key).echo(key)
        expected = [each for key, values in lists.items() for each in (values, 1500, key)]
        assert pipeline.execute() == expected
    assert admin.info("commandstats")["cmdstat_lrange"]["calls"] == 6


@pytest.mark.parametrize("is_atomic", [False, True])
def test_reads_beyond_the_budget_get_their_replies_before_a_later_write(node, admin, is_atomic):
    fill_hash(admin, 2 * MIB)
    admin.config_set("maxmemory-clients", "1mb")
    pipeline = admin.pipeline(transaction=is_atomic).hgetall("big").hgetall("big").delete("big")
    first, second, deleted = pipeline.execute()
    assert (len(first), len(second), deleted) == (200, 200, 1)


def test_a_pipeline_that_is_sent_whole_before_it_is_read_may_exceed_the_budget(node, admin):
    admin.config_set("maxmemory-clients", "1mb")
    pipeline = admin.pipeline(transaction=False)
    for _ in range(2000):
        pipeline.set("key", VALUE).get("key")
    assert pipeline.execute() == [True, VALUE] * 2000


def test_a_transaction_may_exceed_the_budget(node, admin):
    admin.config_set("maxmemory-clients", "1mb")
    pipeline = admin.pipeline()
    for _ in range(400):
        pipeline.set("key", VALUE)
    assert pipeline.execute() == [True] * 400


@pytest.mark.parametrize("count", [160, 1])
def test_a_message_for_many_slow_subscribers_counts_once(node, admin, count):
    with raw_clients(node, 20) as subscribers:
        for subscriber in subscribers:
            subscriber.socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
            subscriber.command(b"SUBSCRIBE", b"news")
        wait_for(lambda: node.metric("rafter_client_standing_bytes") > 8000, "they are counted")
        for _ in range(count):
            assert admin.publish("news", VALUE * (1600 // count)) == 20
        assert 4 * MIB < admin.info()["mem_clients_normal"] < 32 * MIB
        last = subscribers[-1]
        last.send(request(b"UNSUBSCRIBE"))
        for _ in range(count):
            assert last.reply() == request(b"message", b"news", VALUE * (1600 // count))
        assert b"unsubscribe" in last.reply()


def test_one_connection_may_have_a_hundred_thousand_subscriptions_on_a_small_node(node, admin):
    admin.config_set("maxmemory", "64mb")
    with RawClient(node.client_port, 120) as client:
        client.send(request(b"SUBSCRIBE", *[b"task-%d" % number for number in range(100_000)]))
        data = b""
        while not data.endswith(b":100000\r\n"):
            data = data[-16:] + (chunk := client.socket.recv(MIB))
            assert chunk[:1] == b"*" or len(data) > len(chunk) > 0, chunk
        assert admin.publish("task-99999", "done") == 1


def test_large_requests_wait_for_memory_and_are_all_executed(node, admin):
    admin.config_set("maxmemory-clients", "4mb")
    data = request(b"SET", b"key", bytes(2 * MIB))

    def write(writer: RawClient) -> bytes:
        writer.send(data[MIB:])
        return writer.reply()

    with raw_clients(node, 8) as writers, ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda writer: writer.send(data[:MIB]), writers))
        wait_for(lambda: admin.info()["mem_clients_normal"] > 3 * MIB, "the input is counted")
        assert list(pool.map(write, writers)) == [OK] * 8


@pytest.mark.parametrize(
    ("name", "word"),
    [
        (b"WATCH", b""),
        (b"SUBSCRIBE", b""),
        (b"CLIENT TRACKING ON BCAST PREFIX", b":"),
    ],
)
def test_standing_state_is_counted_and_refused_at_its_quota(node, admin, name, word):
    admin.config_set("maxmemory-clients", "1mb")
    with RawClient(node.client_port) as client:
        for number in range(50):
            reply = client.command(*name.split(), b"%040000d" % number + word)
            if reply.startswith(b"-"):
                break
        assert reply.startswith(b"-OOM the clients")
        assert number > 20
        assert MIB // 2 < admin.info()["mem_clients_normal"] < 2 * MIB
        assert admin.set("key", "others go on")


def test_a_stalled_client_is_disconnected_unless_it_is_protected(node, admin):
    admin.config_set("maxmemory-clients", "1mb")
    with raw_clients(node, 2) as (stalled, protected):
        assert protected.command(b"CLIENT", b"NO-EVICT", b"ON") == OK
        data = request(b"SET", b"key", bytes(2 * MIB))
        for client in (protected, stalled):
            client.send(data[:-10])
        wait_for(lambda: admin.info()["evicted_clients"], "a client is evicted")
        with pytest.raises((EOFError, ConnectionError)):
            stalled.reply()
        protected.send(data[-10:])
        assert protected.reply() == OK
    assert node.metric("rafter_clients_evicted_total") >= 1


@pytest.mark.parametrize(
    ("name", "value"), [("tracking-table-max-keys", "100"), ("maxmemory-clients", "200000")]
)
def test_tracked_keys_are_counted_and_invalidated_at_either_limit(node, admin, name, value):
    with RawClient(node.client_port) as client:
        client.command(b"HELLO", b"3")
        assert client.command(b"CLIENT", b"TRACKING", b"ON") == OK
        client.command(b"MGET", *[b"{t}%d" % number for number in range(1000)])
        info = admin.info()
        assert info["tracking_total_keys"] == info["tracking_total_items"] == 1000
        assert 200_000 < info["mem_tracking_table"] <= info["mem_not_counted_for_evict"]
        admin.config_set(name, value)
        assert admin.config_get(name) == {name: value}
        lines = client.reply().split()
        assert (lines[2], lines[5]) == (b"invalidate", b"{t}0")
        wait_for(lambda: 0 < admin.info()["tracking_total_keys"] < 250, "the table shrinks")


def test_the_budget_may_be_a_percentage_of_maxmemory(admin):
    admin.config_set("maxmemory", "1000m", "maxmemory-clients", "5%")
    assert admin.config_get("maxmemory-clients") == {"maxmemory-clients": "5%"}
    wait_for(lambda: admin.info()["maxmemory_clients"] == 50_000_000, "the budget is published")
    with pytest.raises(redis.ResponseError, match="less or equal to 100"):
        admin.config_set("maxmemory-clients", "101%")


def test_set_with_get_does_not_pile_up_replies_for_a_client_that_does_not_read(node, admin):
    admin.set("key", bytes(MIB))
    admin.config_set("maxmemory-clients", "4mb")
    with RawClient(node.client_port) as client:
        client.send(request(b"SET", b"key", b"", b"NX", b"get") * 150 + request(b"INCR", b"end"))
        wait_for(lambda: admin.info()["evicted_clients"], "it is disconnected")
    assert admin.get("end") is None


def test_a_stalled_subscriber_costs_clients_with_small_backlogs_nothing(node, admin):
    admin.config_set("maxmemory-clients", "8mb")
    with raw_clients(node, 2) as (small, subscriber):
        small.command(b"MULTI")
        small.command(b"SET", b"key", VALUE * 10)
        subscriber.command(b"SUBSCRIBE", b"news")
        for _ in range(180):
            admin.publish("news", VALUE * 10)
        wait_for(lambda: admin.info()["evicted_clients"], "the subscriber is disconnected")
        assert small.command(b"EXEC") == b"*1\r\n" + OK

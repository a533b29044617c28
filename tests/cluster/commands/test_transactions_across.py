"""Transactions whose keys are in several groups, against real nodes."""

import random
import threading
import time
from pathlib import Path
from typing import Any

import pytest
import redis
from redis.exceptions import ClusterDownError

from tests.cluster.kit import Cluster, running_cluster
from tests.cluster.workload import connect
from tests.support.scale import scaled
from tests.support.waiting import wait_for

ACCOUNTS = 12
START = 100
CLIENTS = 4
TRANSFERS = scaled(30, 100)


def test_a_pipeline_of_redis_py_may_use_any_keys(cluster: Cluster) -> None:
    for node in cluster:
        client: Any = redis.Redis("127.0.0.1", node.client_port, db=9)  # where nobody else writes
        pipeline = client.pipeline()
        for number in range(10):
            pipeline.set(f"key:{number}", number).rpush(f"list:{number}", number)
        pipeline.mget([f"key:{number}" for number in range(10)]).incr("key:3").dbsize()
        pipeline.delete(*[f"{name}:{number}" for name in ("key", "list") for number in range(10)])
        *_, values, three, count, deleted = pipeline.execute()
        assert values == [b"%d" % number for number in range(10)]
        assert (three, count, deleted) == (4, 20, 20)
        client.close()


@pytest.mark.slow
def test_large_values_travel_between_groups_and_long_replies_come_back(cluster: Cluster) -> None:
    members = [b"%0100d" % number for number in range(10_000)]
    client: Any = redis.Redis("127.0.0.1", cluster[1].client_port, db=10)
    with client:
        client.sadd("{a}", *members)
        assert client.rename("{a}", "{b}")
        assert client.sunion("{a}", "{b}") == {*members}
        assert client.sort("{b}", alpha=True, store="{a}") == len(members)
        assert client.blmpop(1, 1, "{a}", direction="LEFT", count=5000) == [b"{a}", members[:5000]]
        both = client.pipeline().lrange("{a}", 0, -1).smembers("{b}").delete("{a}", "{b}")
        assert both.execute() == [members[5000:], {*members}, 2]


def accounts_of(client: Any) -> list[int]:
    """Read all accounts at one moment."""
    pipeline = client.pipeline()
    for number in range(ACCOUNTS):
        pipeline.get(f"account:{number}")
    return [int(value) for value in pipeline.execute()]


def wait_for_more(counter: list[int], count: int, what: str) -> None:
    """Wait for a counter to grow by over `count`. Only a standstill fails, not a low rate."""
    goal = counter[0] + count
    while (seen := counter[0]) <= goal:
        wait_for(lambda: counter[0] > seen, what)


@pytest.mark.slow
def test_no_money_is_lost_or_made_while_a_node_dies(
    tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    is_over = threading.Event()
    request.addfinalizer(is_over.set)
    moved, sums, strange = [0], [0], list[str]()

    def work(port: int, seed: int) -> None:
        generator = random.Random(seed)
        client: Any = None
        while not is_over.is_set():
            try:
                client = client or connect(port)
                if generator.random() < 0.3:
                    total = sum(accounts_of(client))
                    sums[0] += 1
                    if total != ACCOUNTS * START:
                        strange.append(f"a sum of {total}")
                    continue
                one, other = generator.sample(range(ACCOUNTS), 2)
                pipeline = client.pipeline()
                pipeline.decrby(f"account:{one}", 7).incrby(f"account:{other}", 7).execute()
                moved[0] += 1
            except (redis.ConnectionError, redis.TimeoutError):
                client = None
                time.sleep(0.05)
            except ClusterDownError:
                continue  # redis-py removes this error's code from its text
            except redis.ResponseError as error:
                if not str(error).startswith(("TIMEOUT", "BUSY")):
                    strange.append(str(error))

    with running_cluster(tmp_path, 3, groups=8) as cluster:
        client: Any = connect(cluster[1].client_port)
        for number in range(ACCOUNTS):
            client.set(f"account:{number}", START)
        threads = [
            threading.Thread(target=work, args=(cluster[1 + seed % 2].client_port, seed))
            for seed in range(CLIENTS)
        ]
        for thread in threads:
            thread.start()
        wait_for_more(moved, TRANSFERS, "money moves")
        cluster[3].kill()
        wait_for_more(moved, TRANSFERS, "money moves without the node")
        cluster[3].start()
        cluster[3].wait_ready()
        wait_for_more(moved, TRANSFERS, "money moves with the node")
        wait_for(lambda: sums[0] > 10, "sums are checked")
        is_over.set()
        for thread in threads:
            thread.join()
        assert sum(accounts_of(client)) == ACCOUNTS * START
        assert not strange
        client.close()


def test_cross_group_commands_behave_as_on_one_server(cluster: Cluster) -> None:
    client: Any = connect(next(iter(cluster)).client_port)
    assert client.mset({f"m:{number}": number for number in range(8)})
    assert not client.msetnx({"m:1": 9, "m:new": 9})
    assert client.msetnx({"m:8": 8, "m:9": 9})
    assert client.mget([f"m:{number}" for number in range(10)]) == [
        b"%d" % number for number in range(10)
    ]
    client.expire("m:1", 1000)
    assert client.rename("m:1", "renamed")
    assert (client.get("renamed"), client.exists("m:1")) == (b"1", 0)
    assert 990 < client.ttl("renamed") <= 1000
    client.rpush("from", "a", "b", "c")
    assert client.lmove("from", "to", "LEFT", "RIGHT") == b"a"
    assert client.rpoplpush("from", "to") == b"c"
    assert (client.lrange("from", 0, -1), client.lrange("to", 0, -1)) == ([b"b"], [b"c", b"a"])
    client.sadd("s1", "a", "b")
    client.sadd("s2", "b", "c")
    assert client.sunionstore("union", "s1", "s2") == 3
    assert client.sinter("s1", "s2") == {b"b"}
    assert client.smove("s1", "s2", "a")
    assert client.smembers("s2") == {b"a", b"b", b"c"}
    client.pfadd("p1", "a", "b")
    client.pfadd("p2", "b", "c")
    assert client.pfcount("p1", "p2") == 3
    assert client.copy("union", "copied")
    pipeline = client.pipeline()
    pipeline.set("x", 1).rename("x", "y").incr("y").get("x").scard("copied")
    assert pipeline.execute() == [True, True, 2, None, 3]
    client.flushall()
    client.close()


def start_and_let_block(thread: threading.Thread, client: Any) -> None:
    # Shards publish their counters with a delay, so a client of the last test may still count.
    wait_for(lambda: not client.info("clients")["blocked_clients"], "no client is blocked")
    thread.start()
    wait_for(lambda: client.info("clients")["blocked_clients"], "the client is blocked")


def test_an_element_moves_between_groups_to_a_blocked_client(cluster: Cluster) -> None:
    port = next(iter(cluster)).client_port
    client: Any = connect(port)
    found: list[Any] = []
    waiter = threading.Thread(target=lambda: found.append(connect(port).blmove("q1", "q2", 20)))
    start_and_let_block(waiter, client)
    wait_for(lambda: client.info("clients")["total_blocking_keys"] == 1, "one key is waited for")
    client.rpush("q1", "job")
    waiter.join()
    assert found == [b"job"]
    assert client.lrange("q2", 0, -1) == [b"job"]
    client.delete("q2")
    client.close()


def test_a_reader_waits_for_streams_in_several_groups(cluster: Cluster) -> None:
    port = next(iter(cluster)).client_port
    client: Any = connect(port)
    streams: Any = {f"stream:{number}": "$" for number in range(6)}
    found: list[Any] = []
    reader = threading.Thread(target=lambda: found.append(connect(port).xread(streams, block=0)))
    start_and_let_block(reader, client)
    client.xadd("stream:4", {"a": 1}, id="7-0")
    reader.join()
    assert found == [[[b"stream:4", [(b"7-0", {b"a": b"1"})]]]]
    client.delete("stream:4")
    client.close()


def test_a_script_deletes_what_matches_a_pattern_in_all_groups(cluster: Cluster) -> None:
    client: Any = connect(next(iter(cluster)).client_port)
    client.mset({f"old:{number}": number for number in range(40)})
    client.set("new", 1)
    script = "return redis.call('del', unpack(redis.call('keys', ARGV[1])))"
    assert client.eval(script, 0, "old:*") == 40
    assert client.keys() == [b"new"]
    client.rpush("ids", 1, 2)
    client.mset({"weight:1": 2, "weight:2": 1})
    assert client.sort("ids", by="weight:*") == [b"2", b"1"]
    client.flushall()
    client.close()


def test_scripts_may_use_any_keys_declared_or_not(cluster: Cluster) -> None:
    client: Any = connect(next(iter(cluster)).client_port)
    total = "local t = 0 for _, k in ipairs(KEYS) do t = t + redis.call('incr', k) end return t"
    assert client.eval(total, 3, "s:1", "s:2", "s:3") == 3
    builds = (
        "redis.call('set', KEYS[1], 'begun') "
        "for i = 1, 3 do redis.call('rpush', ARGV[1] .. i, i) end "
        "return redis.call('get', KEYS[1])"
    )
    assert client.eval(builds, 1, "job", "built:") == b"begun"
    assert [client.lrange(f"built:{number}", 0, -1) for number in (1, 2, 3)] == [
        [b"1"], [b"2"], [b"3"]
    ]  # fmt: skip
    assert client.eval("return redis.call('get', 's:2')", 0) == b"1"
    script = client.register_script(total)
    assert script(keys=["s:1", "s:2", "s:3"]) == 6
    pipeline = client.pipeline()
    pipeline.set("s:1", 9)
    script(keys=["s:1", "s:2"], client=pipeline)
    pipeline.get("s:1")
    assert pipeline.execute() == [True, 13, b"10"]
    client.flushall()
    client.close()


def test_script_messages_are_delivered_once_wherever_the_script_runs(cluster: Cluster) -> None:
    client: Any = connect(next(iter(cluster)).client_port)
    subscriber = client.pubsub(ignore_subscribe_messages=True)
    subscriber.subscribe("news")
    subscriber.get_message(timeout=5)
    script = "redis.call('set', ARGV[1], 1) return redis.call('publish', 'news', ARGV[1])"
    for name in ("a", "b", "c"):
        client.eval(script, 1, "k", name)
    client.publish("news", "end")
    heard: list[bytes] = []
    while not heard or heard[-1] != b"end":
        message = subscriber.get_message(timeout=10)
        if message is not None:
            heard.append(message["data"])
    assert heard == [b"a", b"b", b"c", b"end"]
    subscriber.close()
    client.flushall()
    client.close()

"""MULTI, EXEC and WATCH with redis-py, against real nodes."""

import threading
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.cluster import workload
from tests.cluster.kit import Cluster, running_cluster
from tests.support.scale import scaled
from tests.support.waiting import wait_for

CLIENTS = 8
ROUNDS = scaled(8, 25)


def connect(port: int, protocol: int = 2) -> Any:
    """Return a client; what redis-py says about the types of pipelines is wrong."""
    return workload.connect(port, protocol)


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_pipeline_of_redis_py_is_a_transaction(cluster: Cluster, protocol: int) -> None:
    for node in cluster:
        client = connect(node.client_port, protocol)
        pipeline = client.pipeline()
        pipeline.set("{t}balance", 10).incrby("{t}balance", 5).get("{t}balance")
        pipeline.hset("{t}h", mapping={"a": "1"}).hgetall("{t}h").ping().mget("{t}balance", "{t}x")
        pipeline.delete("{t}balance", "{t}h").exists("{t}balance")
        assert pipeline.execute() == [
            True, 15, b"15", 1, {b"a": b"1"}, True, [b"15", None], 2, 0
        ]  # fmt: skip
        client.close()


def test_a_large_transaction_is_executed_whole(cluster: Cluster) -> None:
    """Its entry is applied in slices, and its reply is sent in pieces."""
    client = connect(next(iter(cluster)).client_port)
    pipeline = client.pipeline()
    for number in range(5000):
        pipeline.rpush("{large}list", number)
    pipeline.sadd("{large}set", *range(5000)).lrange("{large}list", 0, -1).smembers("{large}set")
    pipeline.set("{large}value", bytes(1 << 20))
    for _ in range(3):
        pipeline.get("{large}value")
    pipeline.delete("{large}list", "{large}set", "{large}value")
    *lengths, added, items, members, is_set, v1, v2, v3, deleted = pipeline.execute()
    assert lengths == [*range(1, 5001)]
    assert (added, is_set, deleted) == (5000, True, 3)
    assert items == [b"%d" % number for number in range(5000)]
    assert members == {b"%d" % number for number in range(5000)}
    assert {v1, v2, v3} == {bytes(1 << 20)}
    # The same of reads alone.
    client.rpush("{large}list", *range(5000))
    pipeline = client.pipeline()
    pipeline.lrange("{large}list", 0, -1).llen("{large}list")
    assert pipeline.execute() == [[b"%d" % number for number in range(5000)], 5000]
    client.delete("{large}list")
    client.close()


@pytest.mark.slow
def test_clients_that_watch_a_counter_lose_no_increment(cluster: Cluster) -> None:
    ports = [node.client_port for node in cluster]

    def count(port: int) -> None:
        client = connect(port)

        def step(pipeline: Any) -> None:
            number = int(pipeline.get("counter") or 0)
            pipeline.multi()
            pipeline.set("counter", number + 1)

        for _ in range(ROUNDS):
            client.transaction(step, "counter")
        client.close()

    threads = [
        threading.Thread(target=count, args=(ports[number % len(ports)],))
        for number in range(CLIENTS)
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    client = connect(ports[0])
    assert client.getdel("counter") == b"%d" % (CLIENTS * ROUNDS)
    client.close()


def test_a_watched_key_that_expires_has_changed(cluster: Cluster) -> None:
    client = connect(next(iter(cluster)).client_port)
    pipeline = client.pipeline()

    def is_watched_in_time(life_ms: int) -> bool:
        pipeline.reset()
        client.set("{e}lease", "mine", px=life_ms)
        pipeline.watch("{e}lease")
        return bool(pipeline.get("{e}lease") == b"mine")

    assert any(map(is_watched_in_time, (100, 1000, 10_000)))
    wait_for(lambda: not client.exists("{e}lease"), "the key expires")
    pipeline.multi()
    pipeline.set("{e}work", "done")
    with pytest.raises(redis.WatchError):
        pipeline.execute()
    assert client.exists("{e}work") == 0
    client.close()


@pytest.mark.slow
def test_increments_apply_once_during_leader_changes(tmp_path: Path) -> None:
    """Only -TIMEOUT leaves an increment in doubt."""
    with running_cluster(tmp_path, 3, groups=1) as cluster:
        client = connect(cluster[1].client_port)
        for done in range(1, 121):
            if done % 30 == 15:
                leader = cluster.leader_of(1)
                client.execute_command("RAFTER.LEAD", 1, leader % 3 + 1)

            def step(pipeline: Any) -> None:
                found = int(pipeline.llen("steps"))
                pipeline.multi()
                pipeline.rpush("steps", found).incr("count").lrange("steps", -1, -1)

            length, count, last = client.transaction(step, "steps")
            assert (length, count, last) == (done, done, [b"%d" % (done - 1)])
        client.close()

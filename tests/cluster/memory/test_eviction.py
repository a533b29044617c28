"""Eviction and the expiry of hash fields on real nodes, of which only one has a memory limit."""

import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.cluster.kit import Cluster, running_cluster
from tests.cluster.resident import resident_bytes
from tests.cluster.status import cli_passes
from tests.cluster.workload import connect
from tests.support.tools import need
from tests.support.waiting import wait_for

MAX_BYTES = 8 << 20
VALUE = bytes(10_000)


@pytest.fixture(scope="module")
def cluster(module_path: Path) -> Iterator[Cluster]:
    small = {3: {"node": f'maxmemory = "{MAX_BYTES}"'}}
    with running_cluster(module_path, 3, groups=3, extra_of_node=small) as it:
        yield it


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Any]:
    with connect(cluster[1].client_port) as connection:
        connection.flushall()
        yield connection


def write(client: Any, first: int, life_seconds: int | None = None) -> None:
    """Write half a megabyte."""
    pipeline = client.pipeline(transaction=False)
    for number in range(first, first + 50):
        pipeline.set(f"{{{first}}}{number}", VALUE, ex=life_seconds)
    pipeline.execute()


def test_fields_expire_in_scripts_and_transactions_and_across_groups(client: Any) -> None:
    script = (
        "for _, k in ipairs(KEYS) do redis.call('HSETEX', k, 'EX', 99, 'FIELDS', 1, 'f', 1) end"
    )
    client.eval(script, 4, *"abcd")
    deadline = client.hpexpiretime("a", "f")
    for source, target in ("ab", "bc", "cd"):
        client.rename(source, target)
    assert client.hpexpiretime("d", "f") == deadline != [-1]
    with client.pipeline() as watching:
        client.pipeline().hset("d", "g", 1).hpexpire("d", 1000, "f").execute()
        watching.watch("d")
        was_there = client.hexists("d", "f")
        wait_for(lambda: client.hlen("d") == 1, "the field expires")
        watching.multi()
        if was_there:
            with pytest.raises(redis.WatchError):
                watching.hlen("d").execute()
    client.hpexpire("d", 50, "g")
    wait_for(lambda: client.dbsize() == 0, "the hash goes without a further write")


@pytest.mark.long
def test_ten_times_maxmemory_is_written_without_an_error(cluster: Cluster, client: Any) -> None:
    client.config_set("maxmemory-policy", "allkeys-lru")
    client.set("hot", VALUE)
    before, count, grown = resident_bytes(cluster[3]), 10 * MAX_BYTES // len(VALUE) // 50 * 50, 0
    for first in range(0, count, 50):
        write(client, first)
        time.sleep(0.03)  # the overshoot depends on the rate of writes, and the limit is tiny
        assert client.strlen("hot")
        grown = max(grown, resident_bytes(cluster[3]) - before)
    assert grown < 4 * MAX_BYTES
    wait_for(lambda: client.dbsize() * len(VALUE) < MAX_BYTES, "the data fits")

    def evicted() -> float:
        return sum(node.metric("rafter_evicted_keys_total") for node in cluster)

    wait_for(lambda: evicted() + client.dbsize() == count + 1, "each key is accounted for")
    assert client.dbsize() * len(VALUE) > MAX_BYTES // 3
    assert cli_passes(cluster, "check")


def test_idle_time_is_tracked_without_eviction_up_to_a_number_of_keys(tmp_path: Path) -> None:
    limit = {1: {"node": "idle_time_keys_max = 2"}}
    with (
        running_cluster(tmp_path, 1, groups=1, extra_of_node=limit) as single,
        connect(single[1].client_port) as client,
    ):

        def idle(key: str) -> Any:
            return client.pipeline(False).object("idletime", key).execute(raise_on_error=False)[0]

        client.mset({"cold": 1, "hot": 1})
        wait_for(lambda: idle("cold") in range(2, 99), "the key is idle")
        client.get("hot")
        assert idle("hot") < idle("cold")
        client.set("third", 1)
        wait_for(lambda: "idle_time_keys_max" in str(idle("cold")), "tracking ends")


def test_redis_cli_finds_the_hot_key(cluster: Cluster, client: Any) -> None:
    client.config_set("maxmemory-policy", "allkeys-lfu")
    client.mset({"{a}hot": 1, "{a}cold": 1})

    def is_hot() -> bool:
        reading = client.pipeline(transaction=False).get("{a}hot").object("freq", "{a}hot")
        return reading.execute(raise_on_error=False)[1] in range(6, 256)

    wait_for(is_hot, "uses are counted")
    command = [need("redis-cli"), "-p", str(cluster[2].client_port), "--hotkeys"]
    output = subprocess.run(command, capture_output=True, timeout=60, check=True).stdout
    assert b"{a}hot" in output.split(b"hot key found with counter")[1]


def test_a_volatile_policy_refuses_writes_when_no_key_has_a_deadline(client: Any) -> None:
    client.config_set("maxmemory-policy", "volatile-ttl", "notify-keyspace-events", "Ee")
    starts = [50]

    def is_refused() -> bool:
        try:
            write(client, starts[-1])
        except redis.OutOfMemoryError:
            return True
        starts.append(starts[-1] + 50)
        return False

    with client.pubsub(ignore_subscribe_messages=True) as listener:
        listener.subscribe("__keyevent@0__:evicted")
        write(client, 0, life_seconds=999)
        wait_for(is_refused, "memory is full", 60)
        assert wait_for(listener.get_message, "an event")["data"].startswith(b"{0}")
    # Eviction stops once there is room, so the writes have to go on.
    wait_for(lambda: is_refused() and not client.keys("{0}*"), "the keys with deadlines are gone")
    assert client.dbsize() >= starts[-1] - 50
    client.config_set("maxmemory-policy", "allkeys-random")
    wait_for(lambda: not is_refused(), "another policy makes room")

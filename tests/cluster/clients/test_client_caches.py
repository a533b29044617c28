"""Client-side caching, with a client that honours invalidations."""

from __future__ import annotations

import random
import threading
from functools import partial

import pytest
import redis
from redis.cache import CacheConfig

from tests.cluster.exact_clients import CachingClient
from tests.cluster.kit import HOST, Cluster
from tests.cluster.workload import connect
from tests.support.scale import scaled
from tests.support.waiting import wait_for

KEYS = [b"cached %d" % number for number in range(20)]
WRITES = scaled(100, 300)


def test_redis_py_reads_from_its_cache_until_another_node_writes(three_nodes: Cluster) -> None:
    port = three_nodes[1].client_port
    with (
        redis.Redis(HOST, port, protocol=3, cache_config=CacheConfig()) as caching,
        connect(three_nodes[2].client_port) as writer,
        connect(port) as observer,
    ):
        number = caching.client_id()

        def is_cached(value: bytes) -> object:
            caching.ping()
            is_current = caching.get("cached by redis-py") == value
            return is_current and observer.client_list(client_id=[number])[0]["cmd"] == "ping"

        for value in (b"old", b"new"):
            writer.set("cached by redis-py", value)
            wait_for(partial(is_cached, value), "the value is read without a command")


@pytest.mark.slow
def test_a_cache_never_keeps_an_old_value(cluster: Cluster) -> None:
    """Readers on all shards, while others write on all nodes."""
    nodes = list(cluster)
    ports = [
        node.client_port + 1 + shard for node in nodes for shard in range(len(node.shard_pids()))
    ]
    readers = [CachingClient(port) for port in ports]
    generator = random.Random(7)

    def write(port: int, seed: int) -> None:
        chance, client = random.Random(seed), connect(port)
        for number in range(WRITES):
            client.set(chance.choice(KEYS), f"{seed}-{number}")

    writers = [threading.Thread(target=write, args=(node.client_port, node.node)) for node in nodes]
    for writer in writers:
        writer.start()
    while any(writer.is_alive() for writer in writers):
        for reader in readers:
            reader.get(generator.choice(KEYS))
            reader.listen()
    for writer in writers:
        writer.join()
    client = connect(nodes[0].client_port)
    values = {key: client.get(key) for key in KEYS}

    def is_right(reader: CachingClient) -> bool:
        reader.listen()
        return all(reader.get(key).split(b"\r\n")[1] == values[key] for key in KEYS)

    for reader in readers:
        wait_for(partial(is_right, reader), "the cache has the last values")
        assert reader.hits
        reader.connection.socket.close()


def test_a_client_does_not_read_its_own_old_value_from_its_cache(three_nodes: Cluster) -> None:
    port = three_nodes[1].client_port
    with redis.Redis(HOST, port, protocol=3, cache_config=CacheConfig()) as caching:
        for value in (b"1", b"2", b"3"):
            for key in KEYS:
                caching.set(key, value)
                caching.ping()  # the invalidation may be in the packet after the reply
                assert caching.get(key) == value
        caching.delete(*KEYS)

"""Caches do not stay stale at a node without a replica, or with a hung disk."""

import asyncio

import pytest

from tests.sim.plans import CLIENT_PORT
from tests.sim.scripted import ask, let_pass, scripted


def cache(cluster, node):
    """Have a client cache `key`; return what it receives from then on."""
    received = bytearray()

    async def talk():
        reader, writer = await asyncio.open_connection(cluster.nodes[node].host, CLIENT_PORT)
        writer.write(b"HELLO 3\r\nCLIENT TRACKING ON\r\nGET key\r\nPING\r\n")
        while data := await reader.read(4096):
            received.extend(data)

    cluster._make_loop(f"of cache {node}").create_task(talk())
    let_pass(cluster, 0.3)
    assert received.endswith(b"+PONG\r\n")
    assert b"+OK" in received
    received.clear()
    return received


def test_each_of_five_nodes_invalidates_the_key_and_nothing_else():
    with scripted(nodes=5, shards=2, replication=3) as cluster:
        let_pass(cluster, 3)
        caches = [cache(cluster, node) for node in cluster.nodes]
        let_pass(cluster, 3)
        ask(cluster, 1, "SET other 1", "SET key 1")
        let_pass(cluster, 0.02)
        assert caches == [b">2\r\n$10\r\ninvalidate\r\n*1\r\n$3\r\nkey\r\n"] * 5


@pytest.mark.parametrize("is_leader", [False, True])
def test_a_node_with_a_hung_disk_invalidates_within_the_stated_time(is_leader):
    with scripted() as cluster:
        [(leader, _)] = cluster._leader(1)
        sick = leader if is_leader else leader % 3 + 1
        received = cache(cluster, sick)
        cluster.nodes[sick].disk.is_hung = True
        assert any(ask(cluster, sick % 3 + 1, "SET key 1") == ["OK"] for _ in range(3))
        let_pass(cluster, 2.2)
        assert b"invalidate" in received

"""Unmodified redis-py subscribers and publishers, on different nodes and shards."""

from __future__ import annotations

import asyncio
import itertools
import os
import signal
import socket
import threading
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest
import redis
import redis.asyncio
from redis.client import PubSub
from redis.cluster import ClusterPubSub, RedisCluster

from rafter_core.features import FEATURE_LEVEL_MIN
from rafterd.multiraft.placement import shard_of_group
from tests.cluster.kit import HOST, Cluster, running_cluster
from tests.cluster.releases import RELEASES, packages_of
from tests.cluster.status import wait_until_connected
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

SECONDS_MAX = 10.0
TCP_ESTABLISHED = "01"


def shard_ports(cluster: Cluster) -> list[int]:
    """Return the ports on which one shard alone listens, of all shards of all nodes."""
    return [
        node.client_port + 1 + shard for node in cluster for shard in range(len(node.shard_pids()))
    ]


def take(subscriber: PubSub) -> dict[str, Any]:
    """Return the next message, which is on its way."""
    message: dict[str, Any] | None = subscriber.get_message(timeout=SECONDS_MAX)
    assert message is not None, "nothing came"
    return message


def take_sharded(subscriber: ClusterPubSub) -> dict[str, Any]:
    """Return the next message from any of the shards that a cluster client listens to."""

    def next_message() -> dict[str, Any] | None:
        message: dict[str, Any] | None = subscriber.get_sharded_message(timeout=0.01)
        return message

    return wait_for(next_message, "a message", SECONDS_MAX)


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_message_is_delivered_wherever_it_is_published(cluster: Cluster, protocol: int) -> None:
    ports = shard_ports(cluster)
    with ExitStack() as stack:
        clients = [stack.enter_context(closing(connect(port, protocol))) for port in ports]
        subscribers = [stack.enter_context(closing(client.pubsub())) for client in clients]
        for subscriber in subscribers:
            subscriber.subscribe("news")
            subscriber.psubscribe("n?ws")
            assert [take(subscriber)["type"] for _ in range(2)] == ["subscribe", "psubscribe"]
        sent = [f"{port}-{number}".encode() for port in ports for number in range(3)]
        for client, text in zip(itertools.cycle(clients), sent, strict=False):
            assert client.publish("news", text) == 2 * len(ports)
        for subscriber in subscribers:
            heard = [take(subscriber) for _ in range(2 * len(sent))]
            for kind in ("message", "pmessage"):
                assert [each["data"] for each in heard if each["type"] == kind] == sent
        assert clients[0].pubsub_numsub("news") == [(b"news", len(ports))]
        assert clients[-1].pubsub_channels("new*") == [b"news"]
        assert clients[0].pubsub_numpat() == 1


@pytest.mark.slow
def test_messages_after_the_confirmation_are_delivered(cluster: Cluster) -> None:
    """Each channel is new, so each subscription has to be announced first."""
    ports = shard_ports(cluster)
    with ExitStack() as stack:
        clients = [stack.enter_context(closing(connect(port))) for port in ports]
        subscribers = [stack.enter_context(closing(client.pubsub())) for client in clients]
        for number in range(200):
            subscriber = subscribers[number % len(ports)]
            subscriber.subscribe(f"new {number}")
            assert take(subscriber)["type"] == "subscribe"
            assert clients[(number // len(ports)) % len(ports)].publish(f"new {number}", "x") == 1
            assert take(subscriber)["data"] == b"x"


def test_asyncio_subscribers_receive_one_clients_messages_in_order(cluster: Cluster) -> None:
    nodes = list(cluster)

    async def listen() -> list[bytes]:
        async with (
            redis.asyncio.Redis(host=HOST, port=nodes[0].client_port) as publisher,
            redis.asyncio.Redis(host=HOST, port=nodes[-1].client_port) as client,
            client.pubsub() as subscriber,
        ):
            await subscriber.subscribe("numbers")
            first = await anext(subscriber.listen())
            assert first["type"] == "subscribe"
            async with publisher.pipeline(transaction=False) as pipeline:
                for number in range(1000):
                    pipeline.publish("numbers", number)
                assert await pipeline.execute() == [1] * 1000
            return [(await anext(subscriber.listen()))["data"] for _ in range(1000)]

    assert asyncio.run(listen()) == [b"%d" % number for number in range(1000)]


def test_cluster_clients_use_shard_channels(cluster: Cluster) -> None:
    client = RedisCluster(host=HOST, port=next(iter(cluster)).client_port)
    with closing(client), closing(client.pubsub()) as subscriber:
        for number in range(20):
            subscriber.ssubscribe(f"shard {number}")
            assert take_sharded(subscriber)["type"] == "ssubscribe"
            assert client.spublish(f"shard {number}", "x") == 1
            assert take_sharded(subscriber)["channel"] == f"shard {number}".encode()


@pytest.mark.slow
def test_subscriptions_survive_the_loss_of_a_node(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, shards=1, groups=3) as cluster, ExitStack() as stack:
        wait_until_connected(cluster)
        clients = {
            node.node: stack.enter_context(closing(connect(node.client_port))) for node in cluster
        }
        subscribers = {}
        for node, client in clients.items():
            subscribers[node] = stack.enter_context(closing(client.pubsub()))
            subscribers[node].subscribe("news")
            assert take(subscribers[node])["type"] == "subscribe"
        assert clients[1].publish("news", "all") == 3
        cluster[3].kill()
        wait_for(lambda: clients[1].publish("news", "two") == 2, "the lost node is not counted")
        assert take(subscribers[2])["data"] == b"all"
        assert take(subscribers[2])["data"] == b"two"
        cluster[3].start()
        cluster[3].wait_ready()
        wait_until_connected(cluster)
        subscriber = stack.enter_context(closing(connect(cluster[3].client_port).pubsub()))
        subscriber.subscribe("news")
        assert take(subscriber)["type"] == "subscribe"
        assert clients[2].publish("news", "again") == 3
        assert take(subscriber)["data"] == b"again"


def test_keyspace_events_reach_every_node_once(tmp_path: Path) -> None:
    extra = {"client": 'notify_keyspace_events = "E$x"'}
    with (
        running_cluster(tmp_path, 3, shards=2, groups=5, extra=extra) as cluster,
        ExitStack() as stack,
    ):
        clients = [stack.enter_context(closing(connect(node.client_port))) for node in cluster]
        assert clients[0].config_get("notify*") == {"notify-keyspace-events": "$xE"}
        subscribers = [stack.enter_context(closing(client.pubsub())) for client in clients]
        for subscriber in subscribers:
            subscriber.psubscribe("__key*__:*")
            assert take(subscriber)["type"] == "psubscribe"
        keys = {b"%d" % number for number in range(50)}
        for key in keys:
            clients[1].set(key, "x", px=100)
        for subscriber in subscribers:
            heard = [take(subscriber) for _ in range(2 * len(keys))]
            for event in (b"set", b"expired"):
                told = [each["data"] for each in heard if each["channel"].endswith(event)]
                assert sorted(told) == sorted(keys)
            assert subscriber.get_message(timeout=0.01) is None


def subscribe(stack: ExitStack, port: int, channel: str) -> PubSub:
    """Return a subscriber whose subscription is confirmed."""
    client = stack.enter_context(closing(connect(port)))
    subscriber: PubSub = stack.enter_context(closing(client.pubsub()))
    subscriber.subscribe(channel)
    assert take(subscriber)["type"] == "subscribe"
    return subscriber


def test_publish_in_a_script_counts_a_listener_on_any_shard(cluster: Cluster) -> None:
    script = "return redis.call('publish', ARGV[1], KEYS[1])"
    with ExitStack() as stack:
        client: Any = stack.enter_context(closing(connect(cluster[1].client_port)))

        def counts(channel: str) -> set[int]:
            return {client.eval(script, 1, key, channel) for key in "abcdef"}

        wait_for(lambda: counts("nobody's") == {0}, "earlier patterns are withdrawn")
        for port in shard_ports(cluster):
            subscriber = subscribe(stack, port, f"at {port}")
            assert counts(f"at {port}") == {1}
            assert {take(subscriber)["data"].decode() for _ in range(6)} == {*"abcdef"}


def wait_until_all_hear(ports: list[int], count: int) -> None:
    def all_are_known(port: int) -> bool:
        with connect(port) as client:
            return bool(client.pubsub_numsub("news") == [(b"news", count)])

    def all_hear(port: int) -> bool:
        with connect(port) as client:
            return bool(client.publish("news", "x") == count)

    # A message that cannot reach a subscriber yet would disconnect it.
    wait_for(lambda: all(map(all_are_known, ports)), f"each shard counts {count} subscribers")
    wait_for(lambda: all(map(all_hear, ports)), f"each shard reaches {count} subscribers")


def count_connections(cluster: Cluster) -> int:
    """Return how many connections the peer ports have accepted, according to the kernel."""
    ports = {port for node in cluster for port in range(node.peer_port, node.http_port)}
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    # The kernel may repeat rows while other sockets open.
    pairs = {(row[1], row[2]) for row in rows if row[3] == TCP_ESTABLISHED}
    return sum(int(local[-4:], 16) in ports for local, _ in pairs)


@pytest.mark.slow
def test_subscribers_add_no_connections_between_nodes(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 2, shards=4, groups=1) as cluster, ExitStack() as stack:
        ports = shard_ports(cluster)
        for port in ports:
            subscribe(stack, port, "news")
        wait_until_all_hear(ports, len(ports))
        assert count_connections(cluster) <= 2 * (3 * 4 - 2)
        subscribe(stack, ports[-1], "last")
        os.kill(cluster[2].shard_pids()[-1], signal.SIGKILL)
        with connect(ports[3]) as partner:  # a message in a broken link would close subscribers
            wait_for(lambda: partner.publish("last", "x") == 0, "the link is down")
        wait_until_all_hear(ports[:4], len(ports) - 1)


@pytest.mark.long
def test_messages_and_invalidations_arrive_throughout_an_upgrade(tmp_path: Path) -> None:
    old = packages_of(RELEASES[FEATURE_LEVEL_MIN])
    cluster = Cluster(tmp_path, 3, shards=2, groups=3, shards_of_node={2: 3})
    with ExitStack() as stack:
        stack.callback(cluster.stop)
        cluster.start(old)
        ports = shard_ports(cluster)
        for port in ports:
            subscribe(stack, port, "news")
        for node in cluster:
            node.terminate()
            node.start()
            node.wait_ready()
            for port in ports:
                if node.client_port < port < node.peer_port:
                    subscribe(stack, port, "news")
            wait_until_all_hear(ports, len(ports))
            for port in ports:
                check_invalidations(port, node.client_port)
        wait_for(lambda: all(node.has_all_commands() for node in cluster), "the level rises")
        wait_until_all_hear(ports, len(ports))


def check_invalidations(port: int, writer_port: int) -> None:
    """A broadcast client is told of a key of each group by name."""
    with connect(writer_port) as writer, socket.create_connection((HOST, port), 10) as cache:
        cache.sendall(b"HELLO 3\r\nCLIENT TRACKING ON BCAST\r\n")
        lines: set[bytes] = set()

        def has_all_keys() -> bool:
            for key in "abc":
                writer.set(key, 1)
            cache.sendall(b"PING\r\n")
            lines.update(cache.recv(1 << 16).split())
            return lines >= {b"a", b"b", b"c"}

        wait_for(has_all_keys, f"port {port} gets invalidations")


@pytest.mark.slow
def test_no_message_overtakes_that_of_a_script_at_a_busy_inlet(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 2, shards=3, groups=1, replication=1) as cluster:
        leader = cluster[wait_for(lambda: cluster.leader_of(1))]
        other, inlet = cluster[3 - leader.node], shard_of_group(1, 3)
        free = (inlet + 1) % 3
        for node in cluster:
            with ExitStack() as stack:
                subscriber = subscribe(stack, other.client_port + 1 + free, f"of {node.node}")
                client = stack.enter_context(connect(node.client_port + 1 + free))
                script = client.register_script("redis.call('publish', ARGV[1], 'first')")
                script(args=["nobody's"])
                pid = other.shard_pids()[inlet]
                os.kill(pid, signal.SIGSTOP)
                threading.Timer(0.2, os.kill, (pid, signal.SIGCONT)).start()
                script(args=[f"of {node.node}"])
                client.publish(f"of {node.node}", "second")
                assert [take(subscriber)["data"] for _ in range(2)] == [b"first", b"second"]

"""Failovers and standstills of a scripted cluster, and clients that close in the middle of them."""

import asyncio
import contextlib

from tests.nemesis.clients import Connection
from tests.sim.plans import CLIENT_PORT, host_of
from tests.sim.scripted import ask, let_pass

OUTAGE_SECONDS = 1.2
FAR, NEAR = b"b", b"a"
"""Of two groups, FAR is in the first, which loses its leader."""
SHORT_SECONDS, LONG_SECONDS = 2.0, 7.0
"""Standstills: after the long one, a node disconnects its clients."""


def push(key, job=b"job"):
    return (b"RPUSH", key, job)


def leader_of(cluster, group):
    return next(node for node, each in cluster.live_replicas(group).items() if each.is_leader)


@contextlib.contextmanager
def failover(cluster, *, is_silent=False, group=1):
    """Leave a group without a leader during the block. Yields a node that keeps running."""
    lost = leader_of(cluster, group)
    others = [node for node in cluster.live_replicas(group) if node != lost]
    others.sort(key=lambda node: node != leader_of(cluster, len(cluster._groups()) + 1 - group))
    outsiders = [node for node in cluster.nodes if node != lost and node not in others]
    for loop in cluster.nodes[others[1]].loops:
        loop.pause(60.0)
    if is_silent:
        for loop in cluster.nodes[lost].loops:
            loop.pause(60.0)
    else:
        cluster.nodes[lost].is_kept_down = True
        cluster.nodes[lost].kill()
    let_pass(cluster, 0.05)
    yield (outsiders or others)[0]
    let_pass(cluster, OUTAGE_SECONDS)
    for loop in cluster.nodes[others[1]].loops:
        loop.resume()
    let_pass(cluster, 6.0)


def talk_to(cluster, node, talk):
    """Begin `talk` on a new connection, which is closed afterwards. Returns its task."""

    async def run():
        address = cluster.nodes[node].host, CLIENT_PORT
        with contextlib.closing(await Connection.open(address)) as connection:
            return await talk(connection)

    return cluster._make_loop("client").create_task(run())


def lengths(cluster, node):
    return [int(each) for each in ask(cluster, node, "LLEN b", "LLEN a")]


class Client(asyncio.Protocol):
    def __init__(self, cluster, node):
        self.received, self.is_closed = b"", False
        self._loop = loop = cluster._make_loop("of a client")
        loop.create_task(loop.create_connection(lambda: self, host_of(node), CLIENT_PORT))
        let_pass(cluster, 0.05)

    def connection_made(self, transport):
        self._transport = transport

    def data_received(self, data):
        self.received += data

    def connection_lost(self, _error):
        self.is_closed = True

    def send(self, line):
        self._loop.enter(lambda: self._transport.write(line.encode() + b"\r\n"))

    def close(self):
        self._loop.enter(self._transport.close)


def freeze(cluster, node, seconds):
    for loop in (cluster.nodes | cluster.gateways)[node].loops:
        loop.pause(seconds)


def roles(cluster, is_leader):
    """Return the node to freeze, and another."""
    [(leader, _)] = cluster._leader(1)
    frozen = leader if is_leader else leader % 3 + 1
    return frozen, frozen % 3 + 1

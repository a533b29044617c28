"""Three nodes split their group and merge it again, while clients check every reply."""

from __future__ import annotations

import re
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.cluster.exact_clients import (
    PLAIN_WORKLOADS,
    STILL_DATABASES,
    Clients,
    Steps,
    cluster_client,
    fill_still,
    names,
    read_still,
)
from tests.cluster.kit import Cluster, Node, running_cluster
from tests.cluster.modes import CLUSTER_MODE_LINE
from tests.cluster.resharding import reshard
from tests.support.scale import scaled
from tests.support.waiting import wait_for

THINK_SECONDS = 0.03


@contextmanager
def working(workloads: list[Steps]) -> Iterator[Callable[[], None]]:
    """Run each workload in a thread. Yields a function that raises the error of a failed one."""
    is_over = threading.Event()

    def work(steps: Steps) -> None:
        while not is_over.wait(THINK_SECONDS):
            next(steps)
        next(steps)

    def check() -> None:
        for future in futures:
            if future.done():
                future.result()

    for steps in workloads:
        next(steps)
    with ThreadPoolExecutor(len(workloads)) as pool:
        futures = [pool.submit(work, steps) for steps in workloads]
        try:
            yield check
        finally:
            is_over.set()
    check()


class Listener:
    """Subscribes to the events of a database that nobody writes to.

    A lost leader may have had events to publish, which disconnects all their subscribers. If
    `is_excused` says so, it subscribes again. Otherwise it must keep its connection.
    """

    def __init__(self, clients: Clients, is_excused: Callable[[], bool]) -> None:
        self._connection, self._writer = clients.raw(), clients.open(STILL_DATABASES[0])
        self._prefix = b"__keyspace@%d__:" % STILL_DATABASES[0]
        self._is_excused = is_excused
        self._subscribe()

    def _subscribe(self) -> None:
        self._connection.send_command("PSUBSCRIBE", self._prefix + b"*")
        assert self._connection.read_response()[0] == b"psubscribe"

    def _reconnect(self) -> None:
        assert self._is_excused(), "the subscriber was disconnected, although no leader was lost"
        self._connection.disconnect()
        self._subscribe()

    def check_silence(self) -> None:
        try:
            assert not self._connection.can_read(), self._connection.read_response()
        except redis.ConnectionError:
            self._reconnect()

    def hears_a_write_first(self) -> bool:
        """Return False if the connection was lost instead."""
        self._writer.set("last", 1)
        try:
            assert self._connection.read_response()[2:] == [self._prefix + b"last", b"set"]
        except redis.ConnectionError:
            self._reconnect()
            return False
        return True


@contextmanager
def idle_clients(clients: Clients) -> Iterator[None]:
    """Check that clients which wait throughout are served in order."""
    client, reader, streams = clients.open(), clients.raw(), names("idle stream", 4)
    reader.send_command("XREAD BLOCK 0 STREAMS", *streams, *"$$$$")
    line = [clients.raw() for _ in range(3)]
    for blocked, waiter in enumerate(line, 2):
        waiter.send_command("BLPOP", *names("idle", 4), 0)
        wait_for(partial(has_blocked, client, blocked), "the client is blocked")
    yield
    for item, waiter in zip(names("idle", 3), line, strict=True):
        client.rpush(item, item)
        assert waiter.read_response() == [item, item]
    entry = client.xadd(streams[1], {"f": "v"})
    assert reader.read_response() == [[streams[1], [[entry, [b"f", b"v"]]]]]


def has_lost_a_leader(cluster: Cluster) -> bool:
    """On a busy machine, this happens without a kill too."""
    return any(node.metric("rafter_raft_leaders_lost_total") for node in cluster)


def has_blocked(client: Any, count: int) -> bool:
    return bool(client.info("clients")["blocked_clients"] == count)


@pytest.mark.timeout(300)
@pytest.mark.parametrize("has_kills", [False, True], ids=["calm", "kills"])
def test_clients_get_exact_replies(tmp_path: Path, has_kills: bool) -> None:
    extra = {"client": f'notify_keyspace_events = "KA"\n{CLUSTER_MODE_LINE}'}
    with (
        running_cluster(tmp_path, 3, groups=1, shards_of_node={2: 2}, extra=extra) as cluster,
        ExitStack() as stack,
    ):
        wait_for(lambda: cluster.leader_of(1) == 2, "the preferred node leads")
        # A client of a killed node could not know its last outcome; the nemesis has those.
        nodes = [cluster[3]] if has_kills else [*cluster]
        victims = [node for node in cluster if node not in nodes]
        clients = [stack.enter_context(Clients(node.client_port)) for node in nodes]
        still = [clients[0].open(database) for database in STILL_DATABASES]
        for client in still:
            fill_still(client)
        before = [*map(read_still, still)]
        kinds = PLAIN_WORKLOADS if has_kills else [*PLAIN_WORKLOADS, cluster_client]
        workloads = [kind(clients[at % len(clients)]) for at, kind in enumerate(kinds)]
        listener = Listener(clients[-1], lambda: has_kills or has_lost_a_leader(cluster))
        with idle_clients(clients[-1]), working(workloads) as check_workloads:

            def check() -> None:
                check_workloads()
                listener.check_silence()

            for groups in scaled([2, 1], [8, 3, 1]):
                reshard(cluster, still[0], groups, victims, check)
                assert [*map(read_still, still)] == before
        wait_for(listener.hears_a_write_first, "the subscriber gets an event")
        assert not re.findall(r".*(?:Traceback|bad frame).*", "".join(map(Node.log, cluster)))

"""A firewall lets all peer ports through but one."""

from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import fetch_status
from rafter_kv.client.connection import Endpoint
from rafter_kv.tools.cli.diagnosis import problems_of
from tests.cluster.backups import cli
from tests.cluster.kit import HOST, Cluster
from tests.faults.cluster import PROXY_HOST
from tests.faults.proxy import Proxy
from tests.support.waiting import wait_for


def problems_at(port: int) -> list[str]:
    with Client([Endpoint(HOST, port)], timeout_seconds=30) as client:
        return problems_of(fetch_status(client))


@pytest.mark.parametrize("shard", [pytest.param(0, marks=pytest.mark.long), 2])
def test_every_shard_names_a_closed_port_until_it_is_opened(tmp_path: Path, shard: int) -> None:
    """Shard 2 has no replica, and node 1 has no shard of that number."""
    cluster = Cluster(tmp_path, 2, groups=1, shards_of_node={2: 3}, peer_host=PROXY_HOST)
    first, second = cluster
    closed = second.peer_port + shard
    expected = f"peer port {closed} of node 2 cannot be reached from node 1"

    def is_named(port: int) -> bool:
        problems = problems_at(port)
        # Without its first port, a node also counts as down.
        return (problems if shard else problems[:1]) == [expected]

    with ExitStack() as stack:
        for port in {first.peer_port, *range(second.peer_port, second.peer_port + 3)} - {closed}:
            stack.enter_context(Proxy((HOST, port), host=PROXY_HOST, port=port))
        stack.callback(cluster.stop)
        for node in cluster:
            node.start()
        wait_for(lambda: first.metric("rafter_peer_ports_closed"), "the port is missed", 60)
        for port in (first.client_port, *range(second.client_port + 1, second.client_port + 4)):
            wait_for(partial(is_named, port), f"the shard at {port} names the port")
        done = cli(cluster, "health")
        assert (done.returncode, done.stdout.decode().splitlines()[0]) == (1, expected)
        stack.enter_context(Proxy((HOST, closed), host=PROXY_HOST, port=closed))
        wait_for(lambda: not problems_at(first.client_port), "the cluster is healthy")

"""A new cluster waits for all its members, so that empty nodes never found a second one."""

import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from rafterd.config.loading import load_config
from rafterd.supervisor.pods import answering_probes
from tests.cluster import growing
from tests.cluster.kit import HOST, PORTS_PER_NODE, Cluster, Node
from tests.support.ports import free_ports
from tests.support.waiting import wait_for

NO_RETRY = Retry(NoBackoff(), 0)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    made = Cluster(tmp_path, groups=1)
    try:
        yield made
    finally:
        made.stop()


def client_of(node: Node) -> redis.Redis:
    return redis.Redis(HOST, node.client_port, retry=NO_RETRY, socket_timeout=30)


def reports(node: Node, reason: str) -> bool:
    return reason in node.http("/readyz")[1]


def expect_waiting(node: Node, reason: str) -> None:
    """The log, /readyz and the error of a client give the reason."""
    wait_for(partial(reports, node, reason), f"/readyz says {reason}")
    wait_for(lambda: reason in node.log(), f"the log says {reason}")
    wait_for(node.accepts_clients, "it accepts clients")
    with client_of(node) as client, pytest.raises(redis.exceptions.ClusterDownError, match=reason):
        client.set("lock", "bob", nx=True)
    assert node.http("/livez")[0] == 200


def test_a_majority_without_disks_waits_and_a_majority_with_disks_serves(cluster: Cluster) -> None:
    cluster.start()
    with client_of(cluster[1]) as client:
        client.set("lock", "ann")
    cluster.stop()
    empty = cluster[1], cluster[2]
    for node in empty:
        node.data_directory.rename(node.data_directory.with_suffix(".disk"))
        node.start()

    # The node with data refuses them, and is gone again.
    cluster[3].start()
    wait_for(lambda: all("node takes no part" in node.log() for node in empty), "their refusal")
    cluster[3].kill()
    cluster[1].kill()
    cluster[1].start()
    expect_waiting(cluster[1], "needs all its initial members: waiting for node 3")
    assert cluster[1].metric("rafter_raft_term") == 0

    cluster.stop()
    for node in empty:
        shutil.rmtree(node.data_directory)
        node.data_directory.with_suffix(".disk").rename(node.data_directory)
        node.start()
    cluster[1].wait_ready()
    with client_of(cluster[1]) as client:
        assert client.get("lock") == b"ann"


def test_empty_initial_members_found_nothing_beside_a_node_that_joined_later(
    cluster: Cluster, tmp_path: Path
) -> None:
    cluster.start()
    growing.join(cluster, tmp_path)
    initial = [cluster[node] for node in (1, 2, 3)]
    for node in initial:
        node.kill()
    reason = "node 4 belongs to an existing cluster"
    for node in initial:  # on loopback a node leaves no extra time for such calls
        shutil.rmtree(node.data_directory)
        node.start()
        wait_for(partial(reports, node, reason), "node 4 calls")
    cluster[4].kill()
    expect_waiting(cluster[1], reason)
    assert cluster[1].metric("rafter_raft_term") == 0


@pytest.fixture
def pods(tmp_path: Path) -> Iterator[list[Node]]:
    """Yield three pods that share their ports. Only pod 0 is at HOST."""
    port = free_ports(PORTS_PER_NODE)
    made = [growing.plain_node(number, tmp_path, port) for number in (1, 2, 3)]
    for ordinal, pod in enumerate(made):
        text = pod.config_path.read_text().replace(HOST, f"127.0.0.{ordinal + 1}")
        text = text.replace("[peer]", f'[peer]\nannounce_host = "db-{ordinal}.test"')
        pod.config_path.write_text(f"{text}[cluster]\npods = 3\n")
        pod.module = "tests.cluster.pod_node"
    try:
        yield made
    finally:
        for pod in made:
            pod.kill()


def test_pods_acknowledge_no_write_before_all_have_a_replica(pods: list[Node]) -> None:
    first, second, last = pods
    second.start()
    last.start()
    wait_for(lambda: all("empty pod waits" in pod.log() for pod in (second, last)), "they wait")
    # It answers that it is empty, but never joins.
    last.kill()
    with answering_probes(load_config(last.config_path).config):
        first.start()
        wait_for(lambda: "creating a cluster" in first.log(), "pod 0 creates the cluster")
    reason = "needs all its pods: waiting for pod 2"
    expect_waiting(first, reason)
    wait_for(lambda: reason in second.log() and "node serves" in second.log(), "pod 1 has joined")
    with redis.Redis("127.0.0.2", second.client_port, retry=NO_RETRY) as client:
        connection = client.connection_pool.get_connection()
        connection.send_command("MULTI")
        assert connection.read_response() == b"OK"
        connection.send_command("SET", "lock", "bob")
        with pytest.raises(redis.exceptions.ClusterDownError, match=reason):
            connection.read_response()

    last.start()
    first.wait_ready(growing.SECONDS)
    with client_of(first) as client:
        client.set("lock", "ann")
    first.kill()
    with redis.Redis("127.0.0.2", second.client_port) as client:
        assert wait_for(lambda: value_of(client, "lock"), "the others serve") == b"ann"

    # Scaling up holds back no pod that restarts meanwhile.
    first.start(arguments=["--set", "cluster.pods=5"])
    first.wait_ready()


def test_a_cluster_of_one_pod_serves_while_it_grows(pods: list[Node]) -> None:
    first, second, _ = pods
    first.start(arguments=["--set", "cluster.pods=1"])
    first.wait_ready()
    with client_of(first) as client:
        client.set("lock", "ann")
    first.kill()

    # It is scaled to three pods, of which the last does not start.
    first.start()
    first.wait_ready()
    second.start()
    with redis.Redis("127.0.0.2", second.client_port, retry=NO_RETRY) as client:
        assert wait_for(lambda: value_of(client, "lock"), "the new pod serves") == b"ann"


def value_of(client: redis.Redis, key: str) -> object:
    try:
        return client.get(key)
    except redis.RedisError:
        return None

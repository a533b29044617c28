"""Status and cluster clients on five nodes with three replicas per group."""

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from redis.cluster import RedisCluster

from tests.cluster.kit import HOST, Cluster, Node, running_cluster
from tests.cluster.modes import CLUSTER_MODE
from tests.cluster.workload import connect
from tests.programs.environment import PROGRAMS
from tests.support.scale import scaled
from tests.support.waiting import wait_for

NODE_MODULES = PROGRAMS / "node_modules"
GROUPS = 10
KEYS = scaled(50, 200)
RUN_SECONDS_MAX = 60


@pytest.fixture(scope="module")
def five_nodes(module_path: Path) -> Iterator[Cluster]:
    with running_cluster(
        module_path, 5, groups=GROUPS, replication=3, extra=CLUSTER_MODE
    ) as cluster:
        yield cluster


def leading_ports(node: Node) -> list[int]:
    """Return the port that stands for each group, as a node shows it to cluster clients."""
    with connect(node.client_port, 2) as client:
        client.set_response_callback("CLUSTER SLOTS", lambda reply, **_: reply)
        return [entry[2][1] for entry in sorted(client.execute_command("CLUSTER SLOTS"))]


def knows_leaders(client: RedisCluster, node: Node) -> bool:
    """Whether a client that asks for the slots again goes to the leaders, more than one."""
    client.nodes_manager.initialize()
    known = client.get_primaries()
    ports = {primary.port for primary in known}
    return len(ports) > 1 and ports == set(leading_ports(node))


def is_settled(cluster: Cluster) -> bool:
    """Whether every running node names the leader of every group, and says that all is well."""
    running = [node for node in cluster if node.is_running]
    leaders = [cluster.leader_of(group) for group in range(1, GROUPS + 1)]
    if not all(leaders):
        return False
    expected = [cluster[leader].client_port + 1 for leader in leaders]
    for node in running:
        with connect(node.client_port, 2) as client:
            if client.cluster("INFO")["cluster_state"] != "ok":
                return False
        if leading_ports(node) != expected:
            return False
    return True


def test_every_node_learns_every_leader_and_each_change(five_nodes: Cluster) -> None:
    wait_for(lambda: is_settled(five_nodes), "all nodes know all leaders")
    ended = wait_for(lambda: five_nodes.leader_of(1), "group 1 has a leader")
    five_nodes[ended].kill()
    wait_for(lambda: is_settled(five_nodes), "all nodes know who leads in its place")
    five_nodes[ended].start()
    five_nodes[ended].wait_ready()
    wait_for(lambda: is_settled(five_nodes), "a node that comes back is told")


def test_the_cluster_client_of_redis_py_goes_to_all_leaders(five_nodes: Cluster) -> None:
    wait_for(lambda: is_settled(five_nodes), "all nodes know all leaders")
    for node in five_nodes:
        client = RedisCluster(host=HOST, port=node.client_port)
        try:
            keys = [f"redis-py:{node.node}:{number}" for number in range(KEYS)]
            assert all(client.set(key, key) for key in keys)
            assert [client.get(key) for key in keys] == [key.encode() for key in keys]
            wait_for(lambda: knows_leaders(client, node), "the client knows all leaders")  # noqa: B023
        finally:
            client.close()


def test_the_cluster_client_of_ioredis_connects_and_goes_to_all_leaders(
    five_nodes: Cluster,
) -> None:
    program = shutil.which("node")
    if program is None:
        pytest.skip("node is not installed")
    if not (NODE_MODULES / "ioredis").exists():
        pytest.skip("ioredis is not installed: make programs")
    wait_for(lambda: is_settled(five_nodes), "all nodes know all leaders")
    script = Path(__file__).with_name("ioredis_session.js")

    def is_run_under_same_leaders(node: Node) -> bool:
        # Groups go back to a node some seconds after its restart.
        ports = leading_ports(node)
        done = subprocess.run(
            [program, str(script), str(node.client_port), str(KEYS)],
            env={**os.environ, "NODE_PATH": str(NODE_MODULES)},
            capture_output=True, text=True, timeout=RUN_SECONDS_MAX, check=False,
        )  # fmt: skip
        assert done.returncode == 0, done.stderr
        seen = json.loads(done.stdout)
        assert (seen["written"], seen["read"]) == (KEYS, KEYS)
        if leading_ports(node) != ports:
            return False
        assert seen["primaries"] == sorted(set(ports))
        return True

    for node in five_nodes:
        wait_for(partial(is_run_under_same_leaders, node), "no group moves", RUN_SECONDS_MAX)

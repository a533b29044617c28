"""One node grows to three and five, and back, while clients write. Nothing fails or gets lost."""

from __future__ import annotations

import re
import shutil
from pathlib import Path

import pytest
import redis

from tests.cluster.counting import Counting
from tests.cluster.filling import SNAPSHOT_OPTIONS, fill
from tests.cluster.growing import (
    SECONDS,
    cli,
    join,
    launch,
    peer_of,
    settled,
    status,
    status_and_complaint,
)
from tests.cluster.kit import PORTS_PER_NODE, Cluster, Node, running_cluster
from tests.cluster.states import stop_and_compare
from tests.cluster.workload import missing_writes
from tests.support.ports import free_ports
from tests.support.waiting import wait_for


def restart(*nodes: Node) -> None:
    """Kill nodes at once, and start them again."""
    for node in nodes:
        node.kill()
    for node in nodes:
        node.start()
    for node in nodes:
        node.wait_ready(SECONDS)


@pytest.mark.long
@pytest.mark.timeout(300)
def test_one_node_grows_to_three_and_five_and_back_under_load(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, groups=4) as cluster:
        counting = Counting(lambda: [cluster[1]])
        with counting.running():
            join(cluster, tmp_path)
            join(cluster, tmp_path, shards=2)
            cli(cluster, "replicas", "3")
            wait_for(lambda: settled(cluster, 1, 2, 3), "three nodes share the groups", SECONDS)
            join(cluster, tmp_path)
            join(cluster, tmp_path)
            wait_for(lambda: settled(cluster, 1, 2, 3, 4, 5), "so do five", SECONDS)
            cli(cluster, "node", "drain", "2")
            assert all(2 not in group["members"] for group in status(cluster)["groups"])
            # The last replica that it gave away may have to go on to a node that has fewer.
            wait_for(lambda: settled(cluster, 1, 3, 4, 5), "the others share them", SECONDS)
            for node in (2, 3):
                cli(cluster, "node", "remove", str(node))
                assert cluster[node].terminate() == 0
            wait_for(lambda: settled(cluster, 1, 4, 5), "three are left", SECONDS)
        assert counting.miscounts(cluster[5]) == []
        # All members now are others than the founders but one; they start again by themselves.
        restart(cluster[1], cluster[4], cluster[5])
        for node in (1, 4, 5):
            assert counting.miscounts(cluster[node]) == []
        with counting.running():
            cli(cluster, "replicas", "1")
            for node in (4, 5):
                cli(cluster, "node", "remove", str(node))
                assert cluster[node].terminate() == 0
        assert counting.miscounts(cluster[1]) == []
        assert counting.errors == []


def has_nodes(cluster: Cluster, count: int) -> bool:
    """Whether the status is healthy and lists this many nodes."""
    found, complaint = status_and_complaint(cluster)
    return complaint is None and len(found["nodes"]) == count


def add_with_kills(cluster: Cluster, directory: Path, victim: int) -> None:
    """Add a node. A member dies once it is invited, and the new node once it is let in."""
    port = free_ports(PORTS_PER_NODE)
    lines = cli(cluster, "node", "add", peer_of(port))
    restart(cluster[victim])
    added = launch(cluster, directory, port, lines)
    wait_for(added.accepts_clients, "the new node has the cluster's map", SECONDS)
    restart(added)


def kill_until_settled(cluster: Cluster, victims: tuple[int, ...], *nodes: int) -> None:
    """Kill one node after the other, each when a replica moves or all have arrived at `nodes`."""

    def is_moving() -> bool:
        found, _ = status_and_complaint(cluster)
        return any(group["moving"] for group in found["groups"])

    for victim in victims:
        wait_for(lambda: is_moving() or settled(cluster, *nodes), "a replica moves", SECONDS)
        restart(cluster[victim])
    wait_for(lambda: settled(cluster, *nodes), f"nodes {nodes} share the groups", SECONDS)


@pytest.mark.long
@pytest.mark.timeout(600)
def test_one_node_grows_to_three_and_five_and_shrinks_with_kills_at_every_step(
    tmp_path: Path,
) -> None:
    with running_cluster(tmp_path, 1, groups=4, extra=SNAPSHOT_OPTIONS) as cluster:
        written = fill(cluster[1].client_port, 600, 4000)
        members = [1]
        counting = Counting(lambda: [cluster[node] for node in members])
        with counting.running():
            for node in (2, 3, 4, 5):
                add_with_kills(cluster, tmp_path, victim=node - 1)
                members.append(node)
                kill_until_settled(cluster, (1,), *members)
                if node == 3:
                    cli(cluster, "replicas", "3", "--no-wait")
                    kill_until_settled(cluster, (2, 1), *members)
                counting.wait_for_more()
            for node, other in (2, 4), (3, 1):
                members.remove(node)
                cli(cluster, "node", "drain", str(node), "--no-wait")
                kill_until_settled(cluster, (node, other), *members)
                cli(cluster, "node", "remove", str(node), "--no-wait")
                restart(cluster[5])
                wait_for(lambda: has_nodes(cluster, len(members)), "it has left")
                assert cluster[node].terminate() == 0
                counting.wait_for_more()
        found, _ = status_and_complaint(cluster)  # a group may be going back to its first leader
        assert [len(group["members"]) for group in found["groups"]] == [3] * 4
        assert counting.miscounts(cluster[4]) == []
        assert missing_writes(cluster[5].client_port, written) == []
        assert stop_and_compare(*(cluster[node] for node in members)) == []


@pytest.mark.timeout(300)
def test_a_replica_move_survives_kills_of_every_participant(tmp_path: Path) -> None:
    """Each node is killed in turn while node 3 is drained, and once while it is removed."""
    with running_cluster(tmp_path, 3, groups=4) as cluster:
        with redis.Redis(port=cluster[1].client_port, socket_timeout=20) as client:
            for number in range(200):
                client.set(f"key {number}", bytes(10_000))
        join(cluster, tmp_path)
        wait_for(lambda: settled(cluster, 1, 2, 3, 4), "four nodes share the groups", SECONDS)
        cli(cluster, "node", "drain", "3", "--no-wait")
        for node in (4, 3, 2, 1):
            restart(cluster[node])
        cli(cluster, "node", "remove", "3")
        assert settled(cluster, 1, 2, 4)
        wait_for(lambda: 'node="3"' not in cluster[1].http("/metrics")[1], "no metrics of node 3")
        assert 'rafter_links_up{node="4"' in cluster[1].http("/metrics")[1]
        assert cluster[3].terminate() == 0
        with redis.Redis(port=cluster[4].client_port, socket_timeout=20) as client:
            assert all(client.strlen(f"key {number}") == 10_000 for number in range(200))


@pytest.mark.long
@pytest.mark.timeout(300)
def test_the_first_node_can_rejoin_with_a_token_after_losing_its_disk(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, groups=2) as cluster:
        first = cluster[1]
        join(cluster, tmp_path)
        join(cluster, tmp_path)
        cli(cluster, "replicas", "3")
        with redis.Redis(port=first.client_port) as client:
            client.set("key", "value")
        section = cli(cluster, "node", "token", "1")
        config = first.config_path.read_text()
        first.config_path.write_text(re.sub(r"\[cluster\]\n([^\[].*\n?)*", section, config))
        assert first.terminate() == 0
        first.start()
        first.wait_ready()
        first.kill()
        shutil.rmtree(first.data_directory)
        first.start()
        wait_for(lambda: "node takes no part" in first.log(), "it is told that it was emptied")
        with redis.Redis(port=first.client_port) as client, pytest.raises(redis.RedisError):
            client.set("key", "of a cluster of its own")
        cli(cluster, "node", "replace", "1", node=2)
        first.wait_ready()
        with redis.Redis(port=first.client_port) as client:
            assert client.get("key") == b"value"

"""Commands that go to several groups, of which not all can answer or each is led elsewhere."""

from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
import redis
from redis.cluster import RedisCluster

from rafter_kv.slots import group_by_slot, slot_of
from tests.cluster.kit import HOST, Cluster, Node, running_cluster
from tests.cluster.modes import CLUSTER_MODE
from tests.cluster.status import cli_passes
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

GROUPS = 5
KEYS = [f"several:{number}" for number in range(300)]
_table = group_by_slot(GROUPS)


@pytest.fixture
def two_nodes(tmp_path: Path) -> Iterator[Cluster]:
    """Two nodes of two shards, and one replica of each group: fewer replicas than nodes."""
    with running_cluster(
        tmp_path, 2, shards=2, groups=GROUPS, replication=1, extra=CLUSTER_MODE
    ) as cluster:
        yield cluster


def test_scanning_every_primary_returns_every_key_once(two_nodes: Cluster) -> None:
    """Earlier tests asked cluster clients for single keys, and the node's port for all."""
    for node in two_nodes:
        client = RedisCluster(host=HOST, port=node.client_port)
        try:
            assert len(client.get_primaries()) > 1
            for key in KEYS:
                client.set(key, "v")
            expected = sorted(key.encode() for key in KEYS)
            assert sorted(client.scan_iter(count=7)) == expected
            assert sorted(client.keys(target_nodes=client.PRIMARIES)) == expected
            client.set("{tag}", "v")
            assert [*client.scan_iter("{tag}*")] == [b"{tag}"]
            client.delete("{tag}")
            assert client.dbsize(target_nodes=client.PRIMARIES) == len(KEYS)
            for whole in two_nodes:
                with connect(whole.client_port) as plain:
                    assert sorted(plain.scan_iter(count=7)) == expected
                    assert sorted(plain.keys()) == expected
                    assert plain.dbsize() == len(KEYS)
            assert client.flushall()
            assert client.dbsize(target_nodes=client.PRIMARIES) == 0
        finally:
            client.close()


def misses_a_node(node: Node) -> bool:
    with connect(node.client_port) as client:
        return ",fail" in str(client.cluster("NODES"))


def test_a_cluster_client_misses_no_key_while_groups_change_hands(tmp_path: Path) -> None:
    """redis-py does not ask a shard again that has answered, whatever that takes over meanwhile."""
    # With leases the election waits for its timeout, so it falls into the scan.
    extra = {**CLUSTER_MODE, "raft": 'read_mode = "lease"'}
    with running_cluster(tmp_path, 3, groups=GROUPS, extra=extra) as cluster:
        front, lost, other = cluster
        client = RedisCluster(host=HOST, port=front.client_port)
        for key in KEYS:
            client.set(key, "v")
        lost.kill()
        for node in (front, other):
            wait_for(partial(misses_a_node, node), f"node {node.node} notices")
        assert sorted(client.scan_iter()) == sorted(key.encode() for key in KEYS)
        client.close()


def test_replicas_list_all_keys_and_a_dead_one_is_marked_as_failed(tmp_path: Path) -> None:
    keys = sorted(key.encode() for key in KEYS)
    with running_cluster(tmp_path, 3, groups=1, extra=CLUSTER_MODE) as cluster:
        leader = cluster[wait_for(lambda: cluster.leader_of(1))]
        with RedisCluster(host=HOST, port=leader.client_port) as client:
            client.mset_nonatomic(dict.fromkeys(keys, "v"))
            assert len(client.get_replicas()) == 2
            for replica in client.get_replicas():
                assert sorted(client.scan_iter(target_nodes=replica)) == keys
                assert sorted(client.keys(target_nodes=replica)) == keys
                assert client.dbsize(target_nodes=replica) == len(keys)
        lost = cluster[leader.node % 3 + 1]
        lost.kill()
        address = f"{HOST}:{lost.client_port + 1}"
        with connect(leader.client_port) as plain:
            wait_for(lambda: plain.cluster("NODES")[address]["flags"] == "slave,fail")


def test_after_a_migration_only_its_source_and_target_list_a_tag(tmp_path: Path) -> None:
    tag = next(tag for n in range(99) if group_by_slot(4)[slot_of(tag := b"{%d}" % n)] == 1)
    with running_cluster(tmp_path, 1, shards=4, groups=4, extra=CLUSTER_MODE) as cluster:
        port = cluster[1].client_port
        with connect(port) as client:
            client.set(tag, "v")
            client.execute_command("RAFTER.RESHARD", "MOVE", 2, slot_of(tag))

        def count(shard: int, command: str) -> int:
            with connect(port + 1 + shard) as of_shard:
                return len([*getattr(of_shard, command)(tag + b"*")])

        wait_for(lambda: [count(shard, "keys") for shard in range(4)] == [0, 0, 1, 0])
        assert [count(shard, "scan_iter") for shard in range(4)] == [0, 1, 1, 0]


def lead(cluster: Cluster, group: int, node: Node) -> None:
    """Move a leader, and wait until all nodes list it."""

    def is_listed(asked: Node) -> bool:
        with connect(asked.client_port) as client:
            slots = client.execute_command("CLUSTER", "SLOTS")
        return int(slots[group - 1][2][1]) == node.client_port + 1

    move = partial(cli_passes, cluster, "leader", "move", str(group), str(node.node))
    wait_for(lambda: move() and all(map(is_listed, cluster)))


def test_after_a_leader_change_scan_misses_nothing_and_keys_repeats_nothing(tmp_path: Path) -> None:
    keys = sorted(key.encode() for key in [*KEYS, "{a}"])
    with running_cluster(tmp_path, 3, shards=1, groups=2, extra=CLUSTER_MODE) as cluster:
        former, successor, _ = cluster
        with connect(former.client_port) as client:
            client.mset(dict.fromkeys(keys, "v"))
        for group, node in (1, former), (2, former), (2, successor):
            lead(cluster, group, node)
        for is_restarted in (False, True):
            if is_restarted:
                former.kill()
                former.start()
                former.wait_ready()
                lead(cluster, 1, former)
                lead(cluster, 2, successor)
            with connect(former.client_port + 1) as old, connect(successor.client_port + 1) as new:
                assert sorted(old.scan_iter()) == keys
                assert sorted(old.keys() + new.keys()) == keys
                assert old.keys("{a}*") + new.keys("{a}*") == [b"{a}"]


@pytest.mark.parametrize("asked", [1, 2])
def test_a_node_that_was_listed_before_the_election_scans_all_keys(
    tmp_path: Path, asked: int
) -> None:
    """Two of four nodes elect nobody. Later the client asks only the primary that it was told."""
    cluster = Cluster(tmp_path, 4, shards=1, groups=2, replication=4, extra=CLUSTER_MODE)
    try:
        for node in cluster[1], cluster[2]:
            node.start()
            wait_for(node.accepts_clients)
        with connect(cluster[asked].client_port) as client:
            slots = partial(client.execute_command, "CLUSTER", "SLOTS")
            wait_for(lambda: {each[2][1] for each in slots()} == {cluster[1].client_port + 1})
        cluster[3].start()
        cluster[4].start()
        for group in 1, 2:
            cluster[group].wait_ready()
            lead(cluster, group, cluster[group])
        with connect(cluster[2].client_port) as client:
            assert all(client.set(key, "v") for key in KEYS)
        with connect(cluster[1].client_port + 1) as client:
            assert {*client.scan_iter()} == {key.encode() for key in KEYS}
    finally:
        cluster.stop()


def test_a_new_node_scans_only_its_own_keys_although_its_first_start_was_refused(
    tmp_path: Path,
) -> None:
    cluster = Cluster(tmp_path, 3, shards=1, groups=2, extra=CLUSTER_MODE)
    try:
        late = cluster[1]
        late.start({"RAFTERD_CLIENT__REQUIREPASS_FILE": str(tmp_path / "missing")})
        wait_for(lambda: not late.is_running)
        assert "requirepass_file" in late.log_tail()
        cluster.start()
        lead(cluster, 1, late)
        with connect(late.client_port) as client:
            assert all(client.set(key, "v") for key in KEYS)
        groups = group_by_slot(2)
        own = {key for key in map(str.encode, KEYS) if groups[slot_of(key)] == 1}
        with connect(late.client_port + 1) as client:
            assert {*client.scan_iter()} == own
    finally:
        cluster.stop()


@pytest.mark.parametrize("is_log_empty", [False, True])
def test_a_node_that_was_listed_before_the_election_scans_all_keys_after_a_restart(
    tmp_path: Path, is_log_empty: bool
) -> None:
    """The groups that other nodes lead are still in their first term."""
    cluster = Cluster(tmp_path, 3, shards=1, groups=3, extra=CLUSTER_MODE)
    first, *others = cluster
    try:
        first.start()
        wait_for(first.accepts_clients)
        with connect(first.client_port) as client:
            slots = client.execute_command("CLUSTER", "SLOTS")
            assert {each[2][1] for each in slots} == {first.client_port + 1}
        if is_log_empty:
            first.terminate()
            first.start()
        for node in others:
            node.start()
        for node in cluster:
            node.wait_ready()
        with connect(first.client_port) as client:
            assert all(client.set(key, "v") for key in KEYS)
        if not is_log_empty:
            first.terminate()
            first.start()
            first.wait_ready()
        with connect(first.client_port + 1) as client:
            assert {*client.scan_iter()} == {key.encode() for key in KEYS}
    finally:
        cluster.stop()


@pytest.mark.long
def test_a_write_that_half_of_the_groups_cannot_execute_changes_nothing(
    two_nodes: Cluster,
) -> None:
    front, lost = two_nodes
    client = connect(front.client_port)
    leaders = {group: two_nodes.leader_of(group) for group in range(1, GROUPS + 1)}
    here = [key for key in KEYS if leaders[_table[slot_of(key.encode())]] == front.node]
    there = [key for key in KEYS if leaders[_table[slot_of(key.encode())]] == lost.node]
    for key in KEYS:
        client.set(key, "v")
    lost.kill()
    for command in (["DEL", *here, *there], ["FLUSHALL"]):
        with pytest.raises(redis.RedisError, match="nothing was executed"):
            client.execute_command(*command)
    assert client.exists(*here) == len(here)
    client.close()

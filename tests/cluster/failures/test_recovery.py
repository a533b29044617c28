"""Recovery from permanent quorum loss: one node continues, and the others rejoin empty."""

import contextlib
import os
import random
import re
import shutil
import signal
import threading
import time
from pathlib import Path

import pytest
import redis

from tests.cluster import growing
from tests.cluster.counting import Counting
from tests.cluster.filling import SNAPSHOT_OPTIONS, fill, fill_all
from tests.cluster.kit import Cluster, Node, running_cluster
from tests.cluster.recovering import join_again, recover
from tests.cluster.states import stop_and_compare
from tests.cluster.workload import Workload, connect, missing_writes
from tests.kv.tools.cli.kit import run as run_cli
from tests.support import warm
from tests.support.waiting import wait_for

KEYS = [f"key{number}" for number in range(40)]


def keys_in_log(node: Node) -> set[str]:
    """Return the keys of a `Workload` that are anywhere in the log of a stopped node."""
    logs = [path.read_bytes() for path in node.data_directory.glob("shards-*/*/wal/*.log")]
    return {key.decode() for data in logs for key in re.findall(rb"w\d+:\d+", data)}


def has_three_replicas(cluster: Cluster) -> bool:
    """Whether every group has its replicas again, also those that one node had taken over."""
    found, complaint = growing.status_and_complaint(cluster)
    return complaint is None and all(
        len(group["members"]) == 3 and not group["moving"] for group in found["groups"]
    )


def shut_out(node: Node) -> bool:
    """Whether a node that was given up says what its operator has to do."""
    return "move its data directory away and start it again, empty" in node.log()


def test_the_last_of_three_nodes_recovers_and_two_empty_nodes_join_it(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, shards=2, groups=4, extra=SNAPSHOT_OPTIONS) as cluster:
        last, lost = cluster[1], [cluster[2], cluster[3]]
        with Workload([node.client_port for node in cluster], writers=6, pipeline=4) as workload:
            wait_for(lambda: workload.acknowledged_count > 500, "writes are acknowledged")
            for node in (*lost, last):
                node.kill()
        for node in lost:
            shutil.rmtree(node.data_directory)
        kept = keys_in_log(last)
        written = {key: value for key, value in workload.acknowledged().items() if key in kept}
        assert len(written) > 250

        done = recover(last, "--yes")
        assert done.returncode == 0, done.stderr
        last.start()
        last.wait_ready()
        assert missing_writes(last.client_port, written) == []
        written |= fill(last.client_port, 100, 10, "alone")
        health = run_cli(last.endpoint, "health").stdout
        assert b"does not survive the loss of node 1" in health
        assert b"no quorum" not in health

        counting = Counting(lambda: [last])
        with counting.running():
            join_again(last, lost)
        last.kill()
        assert missing_writes(lost[0].client_port, written) == []
        assert counting.miscounts(lost[0]) == []
        written |= fill(lost[0].client_port, 100, 10, "without-it")
        assert missing_writes(lost[1].client_port, written) == []
        last.start()
        last.wait_ready()
        assert stop_and_compare(*cluster) == []


@pytest.mark.long
def test_one_of_two_survivors_recovers_and_the_other_rejoins_empty(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 5, groups=5, replication=3, extra=SNAPSHOT_OPTIONS) as cluster:
        first, other = cluster[1], cluster[5]
        fill(first.client_port, 200, 10)
        for node in (cluster[2], cluster[3], cluster[4]):
            node.kill()
            shutil.rmtree(node.data_directory)
        first.kill()
        refused = recover(first, "--yes")
        assert refused.returncode == 1
        assert b"Node 5 answers" in refused.stdout
        other.kill()
        assert recover(other, "--dry-run").returncode == 0
        refused = recover(first, "--yes")
        assert refused.returncode == 1
        assert refused.stdout.count(b"has no data here, and begins empty") == 2
        assert recover(first, "--yes", "--force").returncode == 0
        first.start()
        first.wait_ready()
        # All slots are served, also those of the two groups that were not here.
        written = fill(first.client_port, 200, 10)

        other.start()
        wait_for(lambda: shut_out(other), "it is told that it may hold another history")
        other.kill()
        shutil.rmtree(other.data_directory)
        counting = Counting(lambda: [first])
        with counting.running():
            join_again(first, [cluster[2], cluster[3], cluster[4], other])
            wait_for(lambda: has_three_replicas(cluster), "the groups are spread again", 60)
        first.kill()
        for node in (cluster[2], other):
            assert missing_writes(node.client_port, written) == []
            assert counting.miscounts(node) == []
        first.start()
        first.wait_ready()
        assert stop_and_compare(*cluster) == []


@pytest.mark.long
def test_lost_nodes_that_return_with_their_data_do_not_form_a_cluster(
    tmp_path: Path,
) -> None:
    with running_cluster(tmp_path, 3, groups=2, extra=SNAPSHOT_OPTIONS) as cluster:
        last, lost = cluster[1], [cluster[2], cluster[3]]
        written = fill_all(cluster)
        for node in cluster:
            node.kill()
        assert recover(last, "--yes").returncode == 0
        last.start()
        last.wait_ready()
        for node in lost:
            node.start()
        for node in lost:
            wait_for(lambda node=node: shut_out(node), f"node {node.node} is told")  # type: ignore[misc]
            with connect(node.client_port) as client, pytest.raises(redis.RedisError):
                client.set("of-another", "history")
        last.kill()  # they cannot be told any more, and still keep out
        with connect(lost[0].client_port) as client, pytest.raises(redis.RedisError):
            client.set("of-another", "history")
        last.start()
        last.wait_ready()
        assert missing_writes(last.client_port, written) == []


class Transactions(threading.Thread):
    """A client that writes keys of several groups at once, until it is asked to stop."""

    def __init__(self, port: int, number: int) -> None:
        super().__init__(daemon=True)
        self.stop = threading.Event()
        self._port = port
        self._generator = random.Random(number)

    def run(self) -> None:
        while not self.stop.wait(0.1):
            with contextlib.suppress(redis.RedisError), connect(self._port) as client:
                while True:
                    client.mset(dict.fromkeys(self._generator.sample(KEYS, 3), "t"))


@pytest.mark.long
def test_recovery_resolves_partial_transactions_and_unlocks_their_keys(
    tmp_path: Path,
) -> None:
    with running_cluster(tmp_path, 3, shards=2, groups=6, extra=SNAPSHOT_OPTIONS) as cluster:
        last, other = cluster[1], cluster[2]
        clients = [Transactions(other.client_port, number) for number in range(8)]
        for client in clients:
            client.start()
        wait_for(lambda: other.metric("rafter_raft_applied_index") > 300, "transactions are made")
        # Half of the groups stay behind the others here.
        os.kill(last.shard_pids()[0], signal.SIGSTOP)
        behind = other.metric("rafter_raft_applied_index") + 100
        wait_for(lambda: other.metric("rafter_raft_applied_index") > behind, "others go on")
        for node in cluster:
            node.kill()
        for client in clients:
            client.stop.set()
            client.join()
        assert recover(last, "--yes").returncode == 0
        last.start()
        last.wait_ready()
        wait_for(lambda: last.metric("rafter_transactions_holding") == 0, "all are ended", 10)
        with connect(last.client_port) as connection:
            assert connection.mset(dict.fromkeys(KEYS, "x"))
            assert set(connection.mget(KEYS)) == {b"x"}


@pytest.mark.long
def test_a_recovery_that_is_killed_again_and_again_can_be_repeated(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, shards=2, groups=8, extra=SNAPSHOT_OPTIONS) as cluster:
        last = cluster[2]
        written = fill_all(cluster)
        for node in cluster:
            node.kill()
        kills = 0
        for milliseconds in range(0, 400, 20):
            process = warm.start(
                "rafterd.main", "recover", "--config", str(last.config_path), "--yes"
            )
            time.sleep(milliseconds / 1000)
            if process.poll() is None:
                process.send_signal(signal.SIGKILL)
            kills += process.wait() < 0
        assert kills
        assert recover(last, "--yes").returncode == 0
        last.start()
        last.wait_ready()
        assert missing_writes(last.client_port, written) == []

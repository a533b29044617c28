"""A rolling upgrade from the last version that knows only strings, with that version's own code."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
import redis

from rafter_core.features import FEATURE_LEVEL
from rafter_kv.data.commands.declare import LEVEL_0_COMMANDS
from tests.cluster.filling import SNAPSHOT_OPTIONS, fill
from tests.cluster.growing import join, settled
from tests.cluster.kit import Cluster, Node
from tests.cluster.releases import (
    INSTALLED,
    LEVEL_0_COMMIT,
    level_of,
    packages_of,
    with_data_of,
)
from tests.cluster.workload import Workload, connect, missing_writes
from tests.support.waiting import wait_for

GROUPS = 3


@pytest.fixture(scope="module")
def old_version(module_path: Path) -> Path:
    return packages_of(LEVEL_0_COMMIT, module_path)


def test_the_old_version_applies_the_commands_of_level_0_and_no_others(old_version: Path) -> None:
    program = "from rafter_kv.data_commands import DATA_COMMANDS; print(*DATA_COMMANDS)"
    command = [sys.executable, "-c", program]
    environment = {**os.environ, "PYTHONPATH": str(old_version)}
    done = subprocess.run(
        command, env=environment, cwd=old_version, capture_output=True, check=True
    )
    assert set(re.findall(r"b'(\w+)'", done.stdout.decode())) == LEVEL_0_COMMANDS


def hash_set(node: Node) -> object:
    """Set a field of a hash at a node; return the reply, or the error."""
    client = connect(node.client_port)
    try:
        return client.execute_command("HSET", "hash", f"field-{node.node}", "1")
    except redis.ResponseError as error:
        return str(error)
    finally:
        client.close()


def are_logs_cut(*nodes: Node) -> bool:
    """Write the same keys again, and tell whether these nodes have cut the logs of all groups."""
    fill(nodes[0].client_port, 150, 1000)
    return all(node.metric("rafter_snapshots_taken_total") >= 3 * GROUPS for node in nodes)


@pytest.mark.long
def test_the_level_is_raised_when_the_last_of_three_old_nodes_is_upgraded_under_load(
    tmp_path: Path, old_version: Path
) -> None:
    cluster = Cluster(tmp_path, 3, shards=2, groups=GROUPS, extra=SNAPSHOT_OPTIONS)
    before_upgrade = tmp_path / "before-upgrade"
    try:
        for node in cluster:
            node.start(packages=old_version)
        for node in cluster:
            node.wait_ready()
            assert "rafter_feature_level" not in node.http("/metrics")[1], "it is an old one"
        ports = [node.client_port for node in cluster]
        with Workload(ports, writers=3, rest_seconds=0.005) as workload:
            for node in cluster:
                count = workload.acknowledged_count
                wait_for(lambda count=count: workload.has_more_than(count + 50), "writes")  # type: ignore[misc]
                upgraded = [other for other in cluster if other.node < node.node]
                assert [level_of(other) for other in upgraded] == [0] * len(upgraded)
                refusal = "'hset' needs feature level 1, the cluster is at 0: upgrade and start all"
                assert all(refusal in str(hash_set(other)) for other in upgraded)
                assert node.terminate() == 0
                if node is cluster[3]:
                    # An old node is brought up to date by new ones, from their snapshots.
                    wait_for(lambda: are_logs_cut(cluster[1], cluster[2]), "the logs are cut")
                    node.start(packages=old_version)
                    node.wait_ready()
                    wait_for(lambda: node.metric(INSTALLED) > 0, "a snapshot is installed")  # noqa: B023
                    assert node.terminate() == 0
                    shutil.copytree(node.data_directory, before_upgrade)
                node.start()
                node.wait_ready()
            for node in cluster:
                assert hash_set(node) == 1, "no client is refused any more"
                assert level_of(node) == FEATURE_LEVEL
            join(cluster, tmp_path)
            wait_for(lambda: settled(cluster, 1, 2, 3, 4), "a fourth node has its share", 60.0)
            count = workload.acknowledged_count
            wait_for(lambda: workload.has_more_than(count + 50), "writes")
        written = workload.acknowledged()
        for node in cluster:
            assert missing_writes(node.client_port, written) == []

        # The way back is closed: with what it had before, an old node is told why.
        last = cluster[3]
        assert last.terminate() == 0
        kept = last.data_directory.rename(tmp_path / "kept")
        before_upgrade.rename(last.data_directory)
        last.start(packages=old_version)
        reason = "node 3 runs a version of rafter that is too old: it knows feature level 0"
        wait_for(lambda: f'reason="{reason}' in cluster[1].log(), "node 1 refuses it")
        wait_for(lambda: f"refused by the peer: {reason}" in last.log(), "node 3 says why")
        client = connect(cluster[1].client_port)
        assert client.set("without-3", "1")
        client.close()
        last.kill()
        shutil.rmtree(last.data_directory)
        kept.rename(last.data_directory)
        last.start()
        last.wait_ready()
        assert missing_writes(last.client_port, written | {"without-3": "1"}) == []
    finally:
        cluster.stop()


@pytest.mark.quick
def test_a_single_old_node_with_data_has_the_level_from_its_first_start(
    tmp_path: Path, old_version: Path
) -> None:
    cluster = Cluster(tmp_path, 1, shards=2, groups=3)
    (node,) = cluster
    try:
        node.start(packages=old_version)
        node.wait_ready()
        client = connect(node.client_port)
        assert client.set("string", "1")
        client.close()
        assert node.terminate() == 0
        for _ in range(2):
            node.start()
            node.wait_ready()
            wait_for(lambda: level_of(node) == FEATURE_LEVEL, "the level is raised")
            assert missing_writes(node.client_port, {"string": "1"}) == []
            node.kill()
    finally:
        cluster.stop()


@pytest.mark.parametrize("follower", [1, 2])
def test_an_old_node_gets_long_values_whole_from_a_new_one(
    tmp_path: Path, old_version: Path, follower: int
) -> None:
    patient = {"raft": 'first_leader = "none"\nelection_timeout_ticks = 1000'}
    options = {follower: patient, 3 - follower: {"raft": 'first_leader = "self"'}}
    cluster = Cluster(tmp_path, 2, groups=1, extra_of_node=options)
    try:
        for node, packages in zip(cluster, (old_version, None), strict=True):
            node.start(packages=packages)
        for node in cluster:
            node.wait_ready()
        assert wait_for(lambda: cluster.leader_of(1), "group 1 has a leader") == 3 - follower
        value = b"v" * (2 << 20)
        with connect(cluster[follower].client_port) as client:
            assert client.set("k", value)
            assert client.append("k", "x") == len(value) + 1
            assert client.get("k") == value + b"x"
    finally:
        cluster.stop()


@pytest.mark.quick
def test_old_data_with_a_long_batch_in_one_entry_opens(tmp_path: Path) -> None:
    """The snapshot has the first hash, the list and a long result; the log has the rest."""
    cluster = with_data_of("2fb380e", tmp_path)
    try:
        cluster.start()
        with connect(cluster[1].client_port) as client:
            fields = {b"%d" % number: b"value" for number in range(2500)}
            assert client.hgetall("{a}hash") == client.hgetall("{b}hash") == fields
            assert client.lrange("{a}list", 0, -1) == [b"same"] * 3000
            assert client.get("{a}text") == b"x" * (3 << 19)
    finally:
        cluster.stop()


@pytest.mark.quick
def test_old_data_without_sorted_set_encodings_opens(tmp_path: Path) -> None:
    """The snapshot has the sets of {a}; the log has those of {b}, and a RENAME between groups."""
    cluster = with_data_of("0cb0c60", tmp_path)
    small, large = ("{a}small", "{b}small"), ("{a}large", "{b}large")
    try:
        cluster.start()
        with connect(cluster[1].client_port) as client:
            for keys, member, expected in (
                (small, "zero", (2, "0.0", b"listpack")),
                (large, "zero", (201, "-0.0", b"skiplist")),
                (("{a}long", "{a}moved"), "x" * 65, (1, "-0.0", b"skiplist")),
            ):
                for key in keys:
                    score = str(client.zscore(key, member))
                    assert (client.zcard(key), score, client.object("encoding", key)) == expected
    finally:
        cluster.stop()


@pytest.mark.quick
def test_old_data_without_deleted_stream_chunk_ends_opens(tmp_path: Path) -> None:
    """The snapshot has the stream of {a}, and the log that of {b}."""
    cluster = with_data_of("4c3add6", tmp_path)
    entries = [(b"%d-0" % number, {b"f": b"v"}) for number in range(1, 150) if number != 100]
    try:
        cluster.start()
        with connect(cluster[1].client_port) as client:
            assert client.xrange("{a}stream") == client.xrange("{b}stream") == entries
    finally:
        cluster.stop()

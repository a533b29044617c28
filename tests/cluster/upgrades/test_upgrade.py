"""Upgrades from old versions, which cannot run beside this one, and the data that they stored."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import redis

from rafter_core.features import FEATURE_LEVEL, FEATURE_LEVEL_MIN
from rafter_kv.data.commands.declare import LEVEL_0_COMMANDS
from tests.cluster.kit import Cluster, Node
from tests.cluster.releases import (
    LEVEL_0_COMMIT,
    RELEASES,
    level_of,
    packages_of,
    with_data_of,
)
from tests.cluster.workload import connect, missing_writes
from tests.support.waiting import wait_for


@pytest.fixture(scope="module")
def old_version() -> Path:
    return packages_of(LEVEL_0_COMMIT)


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


@pytest.mark.long
@pytest.mark.parametrize(
    "commit", [LEVEL_0_COMMIT, RELEASES[6], RELEASES[7]], ids=["preview", "0.6.0", "0.8.0"]
)
def test_a_majority_serves_the_data_of_old_nodes_and_tells_the_last_one_what_to_do(
    tmp_path: Path, commit: str
) -> None:
    old, cluster = packages_of(commit), Cluster(tmp_path, 3, groups=3)
    first, second, last = cluster
    written = {f"key {number}": "1" for number in range(20)}
    try:
        for node in cluster:
            node.start(packages=old)
        for node in cluster:
            node.wait_ready()
        with connect(first.client_port) as client:
            assert all(client.set(key, value) for key, value in written.items())
        for node in first, second:
            assert node.terminate() == 0
        first.start()
        reason = "node 3 runs rafter 0.8.0 or earlier, which cannot work with node 1: upgrade all"
        wait_for(lambda: f'reason="{reason}' in first.log(), "node 1 refuses it")
        wait_for(lambda: f"refused by the peer: {reason}" in last.log(), "node 3 says why")
        assert not first.is_ready()
        second.start()
        for node in first, second:
            node.wait_ready()
            assert (level_of(node), hash_set(node)) == (FEATURE_LEVEL_MIN, 1)
        last.kill()
        last.start()
        last.wait_ready()
        wait_for(last.has_all_commands, "the level rises")
        assert missing_writes(last.client_port, written) == []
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

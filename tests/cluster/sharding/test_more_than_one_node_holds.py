"""Real nodes with more data than any one of them can hold, as their clients see them."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from random import Random
from typing import Any

import pytest
import redis

from rafter_kv.tools.importing.importer import ImportCounts, Importer
from tests.cluster.growing import cli, peer_of, plain_node
from tests.cluster.kit import PORTS_PER_NODE, Cluster, running_cluster
from tests.cluster.status import cli_passes, status
from tests.cluster.workload import connect
from tests.kv.tools.importing.imports import client_of, entry
from tests.support.ports import free_ports
from tests.support.waiting import wait_for

LIMIT_BYTES = 64 << 20
VALUE_BYTES = 10_000
KEYS = LIMIT_BYTES * 5 // 4 // VALUE_BYTES
PIPELINES = [range(KEYS)[first : first + 20] for first in range(0, KEYS, 20)]
SECONDS = 120


@contextmanager
def six_nodes(directory: Path) -> Iterator[Cluster]:
    """Run them in three zones, with the default settings for sharding."""
    zones = {node: {"node": f'zone = "{zone}"'} for node, zone in enumerate("abcabc", 1)}
    extra = {
        "node": f"maxmemory = {LIMIT_BYTES}",
        "cluster": "away_seconds = 5",
        "raft": "election_timeout_ticks = 30",
    }
    with running_cluster(directory, 6, groups=0, extra=extra, extra_of_node=zones) as cluster:
        wait_until_safe(cluster)
        yield cluster


def value_of(number: int) -> bytes:
    return Random(number).randbytes(VALUE_BYTES)


def wait_until_safe(cluster: Cluster) -> None:
    wait_for(lambda: cli_passes(cluster, "health", "--survive", "zone"), "redundancy", SECONDS)


def load(cluster: Cluster) -> None:
    """Write all keys in pipelines, without any retry."""
    with connect(cluster[1].client_port, seconds=SECONDS) as client:
        for numbers in PIPELINES:
            pipeline = client.pipeline(transaction=False)
            for number in numbers:
                pipeline.set(f"key:{number}", value_of(number))
            pipeline.execute()


def assert_writable(cluster: Cluster) -> None:
    """Writes may have to wait for an election, but none lacks memory."""

    def write() -> bool:
        try:
            with connect(cluster[1].client_port) as client:
                return all(client.set(f"small:{number}", number) for number in range(30))
        except redis.OutOfMemoryError as error:
            pytest.fail(str(error))
        except redis.RedisError:
            return False

    wait_for(write, "writes", SECONDS)
    for node in cluster:
        if node.is_running:
            with connect(node.client_port) as client:
                assert client.info("memory")["used_memory"] < LIMIT_BYTES


def assert_complete(cluster: Cluster) -> None:
    assert_writable(cluster)
    with connect(cluster[1].client_port, seconds=SECONDS) as client:
        assert client.dbsize() == KEYS + 30
        for numbers in PIPELINES:
            assert client.mget(f"key:{number}" for number in numbers) == [*map(value_of, numbers)]


def add_node(cluster: Cluster, directory: Path, zone: str) -> None:
    port = free_ports(PORTS_PER_NODE)
    node = cluster.nodes[7] = plain_node(
        7, directory, port, cli(cluster, "node", "add", peer_of(port))
    )
    text = node.config_path.read_text().replace("[cluster]", "[cluster]\naway_seconds = 5")
    text = text.replace("[node]", f'[node]\nzone = "{zone}"\nmaxmemory = {LIMIT_BYTES}')
    node.config_path.write_text(f"{text}[raft]\nelection_timeout_ticks = 30\n")
    node.start()
    node.wait_ready(SECONDS)


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(900)
def test_data_outlives_a_lost_node_growth_restarts_and_a_restore(tmp_path: Path) -> None:
    backup = str(tmp_path / "backup")
    with six_nodes(tmp_path / "first") as cluster:
        load(cluster)
        wait_until_safe(cluster)
        (advice,) = json.loads(cli(cluster, "health", "-o", "json"))["warnings"]
        assert "node 1, 2, 3, 4, 5, 6 could not be rebuilt" in advice

        cluster.nodes.pop(6).kill()
        # The log only says when repair has been tried.
        wait_for(lambda: any("fits nowhere" in node.log() for node in cluster), "repair", SECONDS)
        assert_complete(cluster)

        add_node(cluster, tmp_path / "first", "c")
        cli(cluster, "node", "remove", "6")
        for node in cluster:
            wait_until_safe(cluster)
            assert node.terminate() == 0
            node.start()
            node.wait_ready(SECONDS)
            assert_writable(cluster)
        assert_complete(cluster)
        cli(cluster, "backup", backup)

    with six_nodes(tmp_path / "second") as cluster:
        cli(cluster, "restore", backup)
        assert_complete(cluster)
        wait_until_safe(cluster)


def test_an_import_uses_the_nodes_that_have_no_replica_yet(tmp_path: Path) -> None:
    limit_bytes = 16 << 20
    keys, extra = 2 * limit_bytes // VALUE_BYTES, {"node": f"maxmemory = {limit_bytes}"}
    with running_cluster(tmp_path, 3, groups=0, replication=1, extra=extra) as cluster:
        with Importer(lambda _: client_of(cluster[1].client_port), replace=True) as importer:
            for number in range(keys):
                importer.add(entry(b"%d" % number, value_of(number)), 0)
            importer.finish()
        assert importer.outcome == ImportCounts(imported=keys)

        def is_spread() -> bool:
            rows: list[Any] = [*status(cluster[1]).values()]
            return all(
                limit_bytes / 2 < row[b"data_bytes"] < row[b"memory_limit_bytes"] for row in rows
            )

        wait_for(is_spread, "all nodes report their share", SECONDS)


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(300)
def test_pipelines_that_outrun_a_migration_are_slowed_instead_of_refused(tmp_path: Path) -> None:
    extra = {"node": f"maxmemory = {192 << 20}", "raft": "election_timeout_ticks = 30"}
    with running_cluster(tmp_path, 3, groups=0, replication=2, extra=extra) as cluster:

        def write(writer: int) -> int:
            written = 0
            with connect(cluster[1].client_port, seconds=SECONDS) as client:
                for batch in range(26):
                    pipeline = client.pipeline(transaction=False)
                    for number in range(10):
                        pipeline.set(f"{writer}:{batch}:{number}", 10 * value_of(number))
                    written += sum(pipeline.execute())
            return written

        with ThreadPoolExecutor(8) as pool:
            assert [*pool.map(write, range(8))] == [260] * 8


@pytest.mark.long
def test_a_node_of_a_full_cache_can_be_drained(tmp_path: Path) -> None:
    extra = {"node": f"maxmemory = {8 << 20}"}
    with (
        running_cluster(tmp_path, 2, groups=2, replication=1, extra=extra) as cluster,
        connect(cluster[1].client_port, seconds=SECONDS) as client,
    ):
        client.config_set("maxmemory-policy", "allkeys-lru")
        for number in range(140):
            client.set(f"key:{number}", 10 * value_of(number))
        cli(cluster, "node", "drain", "2")
        wait_for(lambda: client.info("memory")["used_memory"] < 8 << 20, "eviction", SECONDS)
        assert client.dbsize()

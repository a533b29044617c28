"""An upgrade whose feature level is held can be taken back, until it is finalized."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import pytest
import redis

from rafter_core.features import FEATURE_LEVEL, FEATURE_LEVEL_MIN
from rafterd.config.describe import to_toml
from rafterd.config.loading import load_config
from tests.cluster import growing
from tests.cluster.backups import Archive, cli, content, fill
from tests.cluster.kit import PORTS_PER_NODE, Cluster, Node
from tests.cluster.releases import INSTALLED, RELEASES, level_of, next_release, packages_of
from tests.cluster.resharding import cli_json, reshard
from tests.cluster.workload import PATIENT, Workload, connect, missing_writes
from tests.support.ports import free_ports
from tests.support.waiting import wait_for

HOLD = {"RAFTERD_HOLD_UPGRADE": "true"}
PREVIOUS = FEATURE_LEVEL_MIN
NEXT = FEATURE_LEVEL + 1
ADVICE = "rafter-cli upgrade finalize"
SECONDS = 120.0
TAKEN = "rafter_snapshots_taken_total"


@contextmanager
def held(
    directory: Path, nodes: int, packages: Path | None = None, *, is_next: bool = False
) -> Iterator[Cluster]:
    """Found a cluster with the last release, or with the variable and this or the next version."""
    extra = PATIENT | {"snapshot": "log_bytes = 200000"}
    cluster = Cluster(directory, nodes, groups=2, shards_of_node={1: 2}, extra=extra)
    try:
        for node in cluster:
            node.start(HOLD if is_next or not packages else {}, packages)
        for node in cluster:
            node.wait_ready(SECONDS)
        level = FEATURE_LEVEL if is_next else PREVIOUS
        wait_for(lambda: levels(cluster) == {level}, "the cluster has its level")
        yield cluster
    finally:
        cluster.stop()


def levels(cluster: Cluster) -> set[float]:
    return {level_of(node) for node in cluster if node.is_running}


def client_of(node: Node) -> Any:
    return closing(connect(node.client_port, seconds=SECONDS))


def restart(node: Node, packages: Path | None = None) -> None:
    if node.is_running:
        assert node.terminate() == 0
    node.start(HOLD, packages)
    node.wait_ready(SECONDS)


@pytest.mark.quick
def test_a_held_cluster_says_how_to_finalize_and_then_stays_finalized(tmp_path: Path) -> None:
    new = next_release(tmp_path / "next")
    with held(tmp_path, 1, new, is_next=True) as cluster:
        node = cluster[1]
        with client_of(node) as client:
            with pytest.raises(redis.ResponseError, match="not allowed from script"):
                client.eval("return redis.call('RAFTER.FINALIZE')", 0)
            client.execute_command("ACL SETUSER", "app", "+@all", "-@admin")
            assert b"no permissions" in client.acl_dryrun("app", "RAFTER.FINALIZE")
        report = cli(cluster, "status")
        assert report.returncode == 0
        assert f"held at {FEATURE_LEVEL} by node 1".encode() in report.stdout
        assert ADVICE.encode() in report.stdout
        assert node.metric("rafter_upgrade_held") == 1
        assert cli_json(cluster, "upgrade", "finalize") == {"feature_level": NEXT}
        restart(node, new)
        wait_for(lambda: levels(cluster) == {NEXT}, "it stays finalized")
        assert cli_json(cluster, "status")["upgrade_held_by"] == []
        assert node.metric("rafter_upgrade_held") == 0
        assert "is ignored" not in node.log()


@pytest.mark.long
@pytest.mark.timeout(600)
def test_nodes_that_are_replaced_or_added_without_the_setting_end_no_hold(tmp_path: Path) -> None:
    new = next_release(tmp_path / "next")
    with held(tmp_path, 3, new, is_next=True) as cluster:
        cluster[3].kill()
        refusal = b"first upgrade, start or remove node 3"
        wait_for(lambda: refusal in cli(cluster, "upgrade", "finalize").stderr, "it is refused")
        shutil.rmtree(cluster[3].data_directory)
        cli_json(cluster, "node", "replace", "3")
        cluster[3].start(packages=new)
        cluster[3].wait_ready(SECONDS)
        port = free_ports(PORTS_PER_NODE)
        lines = growing.cli(cluster, "node", "add", growing.peer_of(port))
        added = cluster.nodes[4] = growing.plain_node(4, tmp_path, port, lines)
        added.start(packages=new)
        added.wait_ready(SECONDS)
        wait_for(lambda: added.metric("rafter_upgrade_held") == 1, "the new node knows it")
        wait_for(lambda: cli(cluster, "health").returncode == 0, "all is well", SECONDS)
        assert cli_json(cluster, "status")["upgrade_held_by"] == [1, 2]
        assert levels(cluster) == {FEATURE_LEVEL}
        cli_json(cluster, "upgrade", "finalize")
        assert levels(cluster) == {NEXT}


@pytest.mark.long
def test_one_upgraded_node_ends_a_hold_below_the_lowest_level(tmp_path: Path) -> None:
    old = packages_of(RELEASES[FEATURE_LEVEL_MIN])
    cluster = Cluster(tmp_path, 3, groups=1)
    try:
        for node in cluster:
            node.start(HOLD, old)
        for node in cluster:
            node.wait_ready(SECONDS)
        wait_for(lambda: levels(cluster) == {FEATURE_LEVEL_MIN - 1}, "the release holds its level")
        with client_of(cluster[1]) as client:
            script = store_all_kinds(client)
        expected = all_kinds(cluster[1], script)
        restart(cluster[3])
        wait_for(lambda: levels(cluster) == {FEATURE_LEVEL_MIN}, "all nodes have the level")
        assert all_kinds(cluster[3], script) == expected
        cli_json(cluster, "check")
        restart(cluster[3], old)
        assert all_kinds(cluster[3], script) == expected
    finally:
        cluster.stop()


def test_the_previous_release_accepts_the_sample_and_the_shown_defaults(tmp_path: Path) -> None:
    old, shown = packages_of(RELEASES[PREVIOUS]), tmp_path / "shown.toml"
    shown.write_text(to_toml(*load_config()))
    variables = {**os.environ, **HOLD, "PYTHONPATH": str(old)}
    for path in (Path(__file__).parents[3] / "deploy" / "rafterd.toml", shown):
        command = [sys.executable, "-m", "rafterd", "config", "show", "--config", str(path)]
        done = subprocess.run(command, env=variables, cwd=old, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr


def old_cli(old: Path, cluster: Cluster, *arguments: str | Path) -> None:
    variables = {**os.environ, "PYTHONPATH": str(old), "RAFTERCLI_ENDPOINTS": cluster.endpoints}
    command = [sys.executable, "-m", "rafter_kv.cli", *arguments]
    done = subprocess.run(command, env=variables, cwd=old, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr


def store_all_kinds(client: Any) -> str:
    """Store keys and group state, and return the name of a script."""
    fill(client)
    client.execute_command("JSON.SET", "json", "$", '{"a":"%s"}' % ("x" * 5000))
    client.execute_command("FT.CREATE", "index", "PREFIX", 1, "doc:", "SCHEMA", "t", "TEXT")
    client.hset("doc:1", "t", "hello")
    client.function_load("#!lua name=lib\nredis.register_function('f', function() return 1 end)")
    script = client.script_load("return redis.call('MSET', 'a', 1, 'b', 2, 'c', 3)")
    client.evalsha(script, 0)
    return str(script)


def all_kinds(node: Node, script: str) -> list[object]:
    with client_of(node) as client:
        lines = ["JSON.GET json", "FT.SEARCH index hello", "FCALL f 0", "MGET a b c"]
        replies = [client.execute_command(*line.split()) for line in lines]
        return [content(client), client.script_exists(script), *replies]


def cut_logs(node: Node) -> None:
    """Write until a replica that is down needs snapshots."""
    enough = node.metric(TAKEN) + 12
    with client_of(node) as client:

        def write() -> bool:
            client.mset({f"ballast:{number}": os.urandom(30_000) for number in range(30)})
            return node.metric(TAKEN) >= enough

        wait_for(write, "the logs are cut", SECONDS)


def roll(cluster: Cluster, load: Workload, nodes: list[int], packages: Path | None = None) -> None:
    for node in nodes:
        if cluster[node].is_running:
            assert cli(cluster, "node", "wait-safe-to-stop", str(node)).returncode == 0
        restart(cluster[node], packages)
        wait_for_writes(load)
        assert levels(cluster) == {PREVIOUS}


def wait_for_writes(load: Workload) -> None:
    count = load.acknowledged_count
    wait_for(lambda: load.has_more_than(count + 30), "writes succeed", SECONDS)


@pytest.mark.long
@pytest.mark.timeout(1200)
def test_a_cluster_goes_back_and_forward_again_under_load_and_loses_nothing(tmp_path: Path) -> None:
    old, backup = packages_of(RELEASES[PREVIOUS]), tmp_path / "held.backup"
    with held(tmp_path / "cluster", 3, old) as cluster:
        archive = Archive(cluster, tmp_path)
        with Workload([node.client_port for node in cluster], 3, rest_seconds=0.1) as load:
            roll(cluster, load, [1, 2])
            if PREVIOUS < FEATURE_LEVEL:
                assert b"cannot finalize" in cli(cluster, "upgrade", "finalize").stderr
            roll(cluster, load, [3])
            with client_of(cluster[1]) as client, archive.service():
                archive.moment(client)
                script = store_all_kinds(client)
                client.execute_command("ACL SETUSER", "app", "on", ">secret", "~*", "+@read")
                client.config_set("slowlog-max-len", 77)
                reshard(cluster, client, 3, [], lambda: None)
                moment = archive.moment(client)
            expected = all_kinds(cluster[1], script)
            cli_json(cluster, "backup", backup)

            cluster[3].kill()
            cut_logs(cluster[1])
            roll(cluster, load, [3], old)
            wait_for(lambda: cluster[3].metric(INSTALLED) > 0, "it has a snapshot of a newer node")
            cli_json(cluster, "check")
            roll(cluster, load, [2, 1], old)
            versions = {row["feature_level"] for row in cli_json(cluster, "status")["nodes"]}
            assert versions == {PREVIOUS}
            assert all_kinds(cluster[1], script) == expected
            with client_of(cluster[2]) as client:
                assert client.config_get("slowlog-max-len") == {"slowlog-max-len": "77"}
                assert client.auth("secret", "app")

            roll(cluster, load, [1, 2, 3])
            cli_json(cluster, "upgrade", "finalize")
            assert levels(cluster) == {FEATURE_LEVEL}
            wait_for_writes(load)
        cli_json(cluster, "check")
        assert all_kinds(cluster[3], script) == expected
        for node in cluster:
            assert missing_writes(node.client_port, load.acknowledged()) == []
            assert not [line for line in node.log().splitlines() if "damaged" in line]

    for source in ([backup], [archive.path, "--to", moment]):
        with held(tmp_path / f"restored-{len(source)}", 1, old) as cluster:
            old_cli(old, cluster, "restore", *source)
            assert all_kinds(cluster[1], script) == expected
    with held(tmp_path / "rebuilt", 1) as cluster:
        cli_json(cluster, "restore", backup)
        restart(cluster[1], old)
        assert all_kinds(cluster[1], script) == expected

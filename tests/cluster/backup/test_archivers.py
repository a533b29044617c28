"""Several archivers beside real nodes, and what the cluster reports of them."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest
import redis

from rafter_kv.tools.archive.archive_lease import name_of
from rafter_kv.tools.backup.file_store import LocalFolder
from tests.cluster.backups import active_pid, archiver, cli
from tests.cluster.growing import join, status
from tests.cluster.kit import Cluster, running_cluster
from tests.cluster.recovering import recover
from tests.cluster.releases import packages_of
from tests.cluster.workload import connect
from tests.kv.tools.cli.logged_cluster import opened
from tests.support.waiting import wait_for

VERSION_0_3_0 = "b84c94de"


def wait_until_archived(client: Any, folder: Path) -> None:
    now_ms = time.time() * 1000
    client.incr("count")
    wait_for(lambda: opened(folder).newest_chunk_ms >= now_ms, "it is archived")


def test_a_paused_archiver_is_replaced_and_a_missing_one_is_reported(tmp_path: Path) -> None:
    folder, options = tmp_path / "archive", ("--every", "0.1", "--lease", "1", "--age-max", "1")
    with running_cluster(tmp_path, 1, groups=1) as cluster:
        node, client = cluster[1], connect(cluster[1].client_port)
        assert "rafter_archive_age_seconds 0.0\n" in node.http("/metrics")[1]
        with (
            closing(client),
            archiver(cluster, folder, *options) as one,
            archiver(cluster, folder, *options) as other,
        ):
            wait_until_archived(client, folder)
            paused = {one.pid: one, other.pid: other}[
                wait_for(lambda: active_pid(cluster), "a lease")
            ]
            paused.send_signal(signal.SIGSTOP)
            wait_for(lambda: active_pid(cluster) not in (0, paused.pid), "the other takes over")
            wait_until_archived(client, folder)
            paused.send_signal(signal.SIGCONT)
            wait_until_archived(client, folder)
        wait_for(lambda: active_pid(cluster) == 0, "the lease expires")
        assert cli(cluster, "backup", "verify", str(folder)).returncode == 0
        assert len(opened(folder).copies) == 1

        wait_for(lambda: node.metric("rafter_archive_late"), "the archive is late")
        assert node.metric("rafter_archive_age_seconds") >= 1
        health = cli(cluster, "health")
        assert health.returncode == 1
        problem = health.stdout.decode().splitlines()[0]
        assert " is late: restorable up to " in problem
        assert f"{folder}: late, restorable up to ".encode() in cli(cluster, "status").stdout
        wait_for(lambda: "is late" in node.http("/status.json")[1], "the page shows it")
        assert str(folder) not in node.http("/status.json")[1]
        assert cli(cluster, "archive", "--forget", problem.split()[1]).returncode == 0
        assert cli(cluster, "health").returncode == 0
        assert node.metric("rafter_archive_late") == node.metric("rafter_archive_age_seconds") == 0


@pytest.mark.long
def test_a_burst_between_two_runs_needs_no_full_copy_unless_it_exceeds_the_bound(
    tmp_path: Path,
) -> None:
    (folder := tmp_path / "archive").mkdir()
    extra = {"snapshot": "log_bytes = 100000", "node": 'archive_log_bytes = "4mb"'}
    with running_cluster(tmp_path, 1, groups=1, extra=extra) as cluster:
        node, client = cluster[1], connect(cluster[1].client_port)

        def write_until(name: str, value: float) -> None:
            wait_for(lambda: client.set("key", "x" * 100_000) and node.metric(name) >= value, name)

        with closing(client):
            cli(cluster, "archive", "--once", str(folder))
            write_until("rafter_snapshots_taken_total", 5)
            wait_for(lambda: node.metric("rafter_archive_log_bytes"), "log is kept")
            cli(cluster, "archive", "--once", str(folder))
            assert [*map(len, opened(folder).points().values())] == [2]
            wait_for(lambda: not node.metric("rafter_archive_log_bytes"), "it is compacted")
            write_until("rafter_snapshots_taken_total", 50)
            wait_for(lambda: "unarchived log dropped" in node.log(), "the bound applies")
            assert b"new full copy" in cli(cluster, "archive", "--once", str(folder)).stderr
            assert [*map(len, opened(folder).points().values())] == [2, 1]


@pytest.mark.long
@pytest.mark.timeout(300)
def test_an_archive_of_version_0_3_0_is_continued_after_the_upgrade(
    tmp_path: Path,
) -> None:
    (folder := tmp_path / "archive").mkdir()
    old = packages_of(VERSION_0_3_0)
    cluster = Cluster(tmp_path, 1, groups=2)
    node = cluster[1]
    try:
        node.start(packages=old)
        node.wait_ready()
        wait_for(lambda: node.metric("rafter_feature_level") == 3, "level 3")
        with closing(connect(node.client_port)) as client:
            client.incr("count")
            subprocess.run(
                [sys.executable, "-m", "rafter_kv.cli", "archive", "--once", str(folder)],
                env={**os.environ, "PYTHONPATH": str(old), "RAFTERCLI_ENDPOINTS": node.endpoint},
                cwd=old,
                check=True,
            )
        node.kill()
        cluster.start()
        with closing(connect(node.client_port)) as client:
            client.incr("count")
            done = cli(cluster, "archive", "--once", str(folder))
            assert (done.returncode, done.stderr) == (0, b"")
            (points,) = opened(folder).points().values()
            for count, point_ms in enumerate(points, 1):
                cli(cluster, "restore", str(folder), "--replace", "--to", str(point_ms / 1000))
                assert client.get("count") == b"%d" % count
            assert count == 2
    finally:
        cluster.stop()


def test_a_node_that_returns_gets_a_snapshot_and_not_the_log_of_a_late_archive(
    tmp_path: Path,
) -> None:
    (folder := tmp_path / "archive").mkdir()
    with running_cluster(tmp_path, groups=1, extra={"snapshot": "log_bytes = 100000"}) as cluster:
        assert cli(cluster, "archive", "--once", str(folder)).returncode == 0
        absent, others = cluster[3], (cluster[1], cluster[2])
        absent.terminate()
        with closing(connect(cluster[1].client_port)) as client:

            def is_kept() -> bool:
                with suppress(redis.RedisError):
                    client.set("key", "x" * 100_000)
                return all(node.metric("rafter_archive_log_bytes") > 500_000 for node in others)

            wait_for(is_kept, "the log is kept for the archive")
        absent.start()
        absent.wait_ready()
        wait_for(lambda: absent.metric("rafter_snapshots_installed_total"), "it gets a snapshot")
        done = cli(cluster, "archive", "--once", str(folder))
        assert (done.returncode, len(opened(folder).copies)) == (0, 1), done.stderr


def test_a_recovered_node_archives_only_after_a_take_over(tmp_path: Path) -> None:
    (folder := tmp_path / "archive").mkdir()
    with running_cluster(tmp_path, groups=1) as cluster:
        node = cluster[1]
        assert cli(cluster, "archive", "--once", str(folder)).returncode == 0
        lineage = status(cluster)["lineage"]
        cluster.stop()
        assert recover(node, "--yes").returncode == 0
        node.start()
        node.wait_ready()
        wait_for(node.has_all_commands, "it knows its feature level")
        files, name = {*folder.iterdir()}, str(name_of(LocalFolder(str(folder))))
        for option in ("--once", "--full"):
            done = cli(cluster, "archive", option, str(folder))
            assert (done.returncode, b"this one was recovered" in done.stderr) == (1, True)
            assert cli(cluster, "archive", "--forget", name).returncode == 0
            assert name.encode() not in cli(cluster, "status").stdout
        assert {*folder.iterdir()} == files
        for option in ("--take-over", "--once"):
            assert cli(cluster, "archive", option, str(folder)).returncode == 0
        assert cli(cluster, "restore", str(folder)).returncode == 0
        assert status(cluster)["lineage"] not in ("", lineage)


@pytest.mark.long
def test_a_cluster_knows_its_folders_after_all_its_nodes_were_exchanged(tmp_path: Path) -> None:
    for folder in (archive := tmp_path / "archive", backups := tmp_path / "backups"):
        folder.mkdir()

    def save() -> None:
        for words in (("archive", "--once", archive), ("backup", "--keep", "1", backups)):
            done = cli(cluster, *map(str, words))
            assert done.returncode == 0, done.stderr

    with running_cluster(tmp_path, 1, groups=1) as cluster:
        save()
        join(cluster, tmp_path)
        assert cli(cluster, "node", "remove", "1").returncode == 0
        cluster[1].terminate()
        save()
        assert len([*backups.iterdir()]) == 1


def test_a_clone_from_before_the_archive_began_has_to_take_it_over(tmp_path: Path) -> None:
    for folder in (original := tmp_path / "original", own := tmp_path / "own"):
        folder.mkdir()
    with running_cluster(tmp_path, groups=1) as cluster:
        node = cluster[1]
        # Version 1 only marks the cluster as new.
        wait_for(lambda: node.metric("rafter_settings_version") > 1, "the cluster has settings")
        node.terminate()
        shutil.copytree(node.data_directory, tmp_path / "clone")
        node.start()
        node.wait_ready()
        assert cli(cluster, "archive", "--once", str(original)).returncode == 0
        cluster.stop()
        shutil.rmtree(node.data_directory)
        (tmp_path / "clone").rename(node.data_directory)
        assert recover(node, "--yes").returncode == 0
        node.start()
        node.wait_ready()
        wait_for(node.has_all_commands, "it knows its feature level")
        files = {*original.iterdir()}
        done = cli(cluster, "archive", "--once", str(original))
        assert (done.returncode, b"this one was recovered" in done.stderr) == (1, True)
        assert {*original.iterdir()} == files
        for option, folder in (("--full", own), ("--once", own), ("--take-over", original)):
            assert cli(cluster, "archive", option, str(folder)).returncode == 0


def test_a_lease_is_renewed_without_logging_the_users_again(tmp_path: Path) -> None:
    (folder := tmp_path / "archive").mkdir()
    with running_cluster(tmp_path, 1, groups=1) as cluster:
        node = cluster[1]
        with closing(connect(node.client_port)) as client:
            client.execute_command("ACL", "SETUSER", "wide", "~" + "needle" * 10, "~" + "x" * 5000)

        def logged() -> int:
            logs = node.data_directory.glob("shards-*/*/wal/*.log")
            return sum(path.read_bytes().count(b"needle" * 10) for path in logs)

        # The first record adds a field to the document, and so changes its first byte.
        assert cli(cluster, "archive", "--once", str(folder)).returncode == 0
        before = logged()
        assert cli(cluster, "archive", "--once", str(folder)).returncode == 0
        assert logged() == before > 0

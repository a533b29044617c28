"""Backups, archives and `rafterd recover` on real nodes whose slots are migrating."""

from __future__ import annotations

import re
import shutil
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from rafter_kv.slots import slot_of
from rafter_kv.tools.archive.archive_check import open_restore_point
from rafter_kv.tools.backup.backup_entries import snapshot_content
from tests.cluster.backups import Archive
from tests.cluster.filling import SNAPSHOT_OPTIONS, fill_all
from tests.cluster.kit import running_cluster
from tests.cluster.recovering import join_again, recover
from tests.cluster.resharding import cli_json, reshard_state, wait_for_level_2
from tests.cluster.workload import connect, missing_writes
from tests.kv.tools.cli.logged_cluster import opened
from tests.support import warm
from tests.support.waiting import wait_for


def wait_for_the_end(client: Any) -> None:
    wait_for(lambda: not reshard_state(client)[b"running"], "the resharding ends", 60)
    assert not reshard_state(client)[b"error"]


def test_backups_and_restore_points_have_every_key_once(tmp_path: Path) -> None:
    with running_cluster(tmp_path / "nodes", 1, shards=2, groups=1) as cluster:
        wait_for_level_2(cluster)
        written, archive = fill_all(cluster), Archive(cluster, tmp_path)
        client: Any = connect(cluster[1].client_port)
        with closing(client):
            cli_json(cluster, "archive", "--once", archive.path)
            with archive.service():
                for goal in ([4], ["MOVE", 3, "0-16383"], [2]):
                    client.execute_command("RAFTER.RESHARD", *goal)
                    assert cli_json(cluster, "backup", tmp_path / "backup")["keys"] == len(written)
                    wait_for_the_end(client)
            cli_json(cluster, "archive", "--once", archive.path)
            folder = opened(archive.path)
            for point_ms in folder.chunks:
                with open_restore_point(folder, point_ms) as point:
                    found = [
                        e for image in point.groups() for e in snapshot_content(image.chunks, 0)
                    ]
                keys = [each.key.decode() for each in found if not isinstance(each, list)]
                assert sorted(keys) == sorted(written)
            client.flushall()
            cli_json(cluster, "archive", "--once", archive.path)
        (flush,) = cli_json(cluster, "backup", "verify", archive.path)["flushes"]
        cli_json(cluster, "restore", archive.path, "--to", str(flush["before_ms"] / 1000))
        assert missing_writes(cluster[1].client_port, written) == []


@pytest.mark.long
def test_a_node_that_is_recovered_during_a_migration_reshards_again(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, groups=1, extra=SNAPSHOT_OPTIONS) as cluster:
        wait_for_level_2(cluster)
        written = fill_all(cluster)
        last, lost = cluster[1], [cluster[2], cluster[3]]
        client: Any = connect(last.client_port)
        with closing(client):
            client.execute_command("RAFTER.RESHARD", 4)
            wait_for(lambda: reshard_state(client)[b"completed"], "some slots have moved", 60)
        for node in lost:
            node.kill()
            shutil.rmtree(node.data_directory)
        last.terminate()
        done = recover(last, "--yes", "--force")
        assert done.returncode == 0, done.stderr
        # This node may have been a follower that lagged in a target, and not in its source.
        for ranges in re.findall(rb"Slots (.*) have ", done.stdout):
            for low, high in re.findall(rb"(\d+) to (\d+)", ranges):
                slots = range(int(low), int(high) + 1)
                written = {k: v for k, v in written.items() if slot_of(k.encode()) not in slots}
        assert len(written) >= 100, done.stdout
        snapshots = last.data_directory.glob("snapshots/*/*/manifest")
        for tool, path in (("wal", last.data_directory), ("snapshot", max(snapshots))):
            checked = warm.run("rafterd.main", tool, "verify", str(path))
            assert checked.returncode == 0, checked.stdout + checked.stderr
        last.start()
        last.wait_ready()
        assert missing_writes(last.client_port, written) == [], done.stdout
        join_again(last, lost)
        client = connect(lost[0].client_port)
        with closing(client):
            assert not reshard_state(client)[b"running"]
            keys = client.keys()
            client.execute_command("RAFTER.RESHARD", 1)
            wait_for_the_end(client)
            assert client.dbsize() == len(keys) == len({*keys})
        assert missing_writes(lost[1].client_port, written) == []

"""`rafter-cli backup` and `restore`: whole clusters, while clients write and nodes die."""

import json
import os
from contextlib import ExitStack, closing
from itertools import chain
from pathlib import Path
from typing import Any

import pytest

from rafter_kv.client.client import Client
from rafter_kv.client.connection import Endpoint, Unavailable
from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.tools.backup.backup_entries import snapshot_content
from rafter_kv.tools.backup.backup_file import BackupReader
from rafter_kv.tools.backup.backup_source import BackupSource
from tests.cluster.backups import ACCOUNTS, START, cli, content, fill, money_moves
from tests.cluster.kit import HOST, Cluster, running_cluster
from tests.cluster.states import stop_and_compare
from tests.cluster.workload import connect
from tests.support.scale import scaled
from tests.support.waiting import wait_for

BACKUPS = scaled(1, 3)


def strings_of(path: Path) -> dict[bytes, bytes]:
    """Return the strings in database 0 of a backup."""
    found = {}
    with path.open("rb") as file:
        for image in BackupReader(file).groups():
            for entry in snapshot_content(image.chunks, image.ahead_ms):
                if isinstance(entry, Entry) and isinstance(entry.value, bytes):
                    found[entry.key] = entry.value
    return found


@pytest.mark.timeout(300)
def test_a_backup_is_consistent_and_restores_into_a_different_topology(
    tmp_path: Path,
) -> None:
    path = tmp_path / "backup"
    with running_cluster(tmp_path / "old", 3, groups=5) as cluster:
        client: Any = connect(cluster[1].client_port)
        with closing(client):
            fill(client)
            for number in range(ACCOUNTS):
                client.set(f"account:{number}", START)
            client.function_load(
                "#!lua name=l\nredis.register_function('f', function() return 7 end)"
            )
            script = client.script_load("return 8")
            expected = content(client)
        with money_moves(cluster):
            for _ in range(BACKUPS):
                done = cli(cluster, "backup", str(path))
                assert done.returncode == 0, done.stderr
                found = strings_of(path)
                accounts = [int(found[b"account:%d" % number]) for number in range(ACCOUNTS)]
                assert sum(accounts) == ACCOUNTS * START
                for seed in range(4):
                    first, then = (
                        int(found[b"%b:%d" % (name, seed)]) for name in (b"first", b"then")
                    )
                    assert then <= first <= then + 1
        assert stop_and_compare(*cluster) == []
    assert {*os.listdir(tmp_path)} == {"backup", "old"}
    with running_cluster(tmp_path / "new", 1, groups=3) as cluster:
        done = cli(cluster, "restore", str(path), "-o", "json")
        assert done.returncode == 0, done.stderr
        verified = cli(cluster, "backup", "verify", str(path), "-o", "json")
        assert json.loads(done.stdout)["restored"] == json.loads(verified.stdout)["keys"]
        client = connect(cluster[1].client_port)
        with closing(client):
            assert content(client) == expected
            assert client.fcall("f", 0) == 7
            assert client.evalsha(script, 0) == 8
            values = client.mget([f"account:{number}" for number in range(ACCOUNTS)])
            assert sum(map(int, values)) == ACCOUNTS * START
        again = cli(cluster, "restore", str(path))
        assert again.returncode == 1
        assert b"the cluster is not empty" in again.stderr


def test_backups_run_one_at_a_time(three_nodes: Cluster, tmp_path: Path) -> None:
    path = tmp_path / "backup"
    with ExitStack() as stack:
        client = stack.enter_context(Client([Endpoint(HOST, three_nodes[1].client_port)]))
        source = stack.enter_context(BackupSource(client))
        source.prepare()
        refused = cli(three_nodes, "backup", str(path))
        assert refused.returncode == 1
        assert b"BUSY Another backup of this cluster is in progress" in refused.stderr
        assert not path.exists()
    done = cli(three_nodes, "backup", str(path))
    assert done.returncode == 0, done.stderr


def test_a_node_crash_during_a_backup_fails_only_the_backup(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, groups=3) as cluster:
        leader = wait_for(lambda: cluster.leader_of(1), "group 1 has a leader")
        survivor = Endpoint(HOST, cluster[leader % 3 + 1].client_port)
        with Client([survivor]) as client, BackupSource(client) as source:
            source.prepare()
            cluster[leader].kill()
            cluster[leader].start()
            cluster[leader].wait_ready()
            images = (source.chunks(group) for group in source.groups)
            with pytest.raises(Unavailable, match="run the backup again"):
                list(chain.from_iterable(images))
        done = cli(cluster, "backup", str(tmp_path / "backup"))
        assert done.returncode == 0, done.stderr

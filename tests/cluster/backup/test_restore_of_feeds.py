"""Restoring a backup with a large change feed into a node with less memory."""

from __future__ import annotations

import os
import re
from contextlib import closing
from pathlib import Path
from typing import Any

from tests.cluster.backups import cli
from tests.cluster.kit import running_cluster
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

KEYS, CHANGES = 50, 600


def empty_and_limit(client: Any) -> None:
    client.flushall()
    client.config_set("maxmemory", "6mb")
    wait_for(lambda: client.info("memory")["used_memory"] < 3 << 20, "the node has measured that")


def test_the_stream_gives_way_to_the_keys(tmp_path: Path) -> None:
    backup = str(tmp_path / "backup")
    with running_cluster(tmp_path, 1, groups=1) as cluster:
        client: Any = connect(cluster[1].client_port)
        with closing(client):
            client.execute_command("RAFTER.FEED", "CREATE", "changes", "MATCH", "key:*", "VALUES")
            pipeline = client.pipeline(transaction=False)
            for number in range(CHANGES):
                pipeline.set(f"key:{number % KEYS}", os.urandom(20_000))
            pipeline.execute()
            wait_for(lambda: client.xlen("changes") == CHANGES, "the changes are delivered")
            newest = client.xrevrange("changes", count=1)
            assert cli(cluster, "backup", backup).returncode == 0
            client.execute_command("RAFTER.FEED", "DROP", "changes")
            empty_and_limit(client)

            done = cli(cluster, "restore", backup)
            assert done.returncode == 0, done.stderr
            assert client.dbsize() == KEYS + 1
            kept = re.search(rf"it has the newest (\d+) of {CHANGES} entries", done.stderr.decode())
            assert kept, done.stderr
            assert 1 <= client.xlen("changes") <= int(kept[1]) < CHANGES / 2
            assert client.xrevrange("changes", count=1) == newest
            client.set("key:0", "new")
            wait_for(lambda: client.xrevrange("changes", count=1) != newest, "the feed runs")


def test_a_stream_with_noevict_is_restored_whole_or_the_restore_fails(tmp_path: Path) -> None:
    backup = str(tmp_path / "backup")
    with running_cluster(tmp_path, 1, groups=1) as cluster:
        client: Any = connect(cluster[1].client_port)
        with closing(client):
            client.execute_command("RAFTER.FEED", "CREATE", "outbox", "VALUES", "NOEVICT")
            pipeline = client.pipeline(transaction=False)
            for number in range(CHANGES):
                pipeline.set(f"key:{number % KEYS}", os.urandom(20_000))
            pipeline.execute()
            wait_for(lambda: client.xlen("outbox") == CHANGES, "the changes are delivered")
            assert cli(cluster, "backup", backup).returncode == 0
            client.execute_command("RAFTER.FEED", "DROP", "outbox")
            empty_and_limit(client)

            done = cli(cluster, "restore", backup)
            if done.returncode:
                assert b"raise maxmemory" in done.stderr
                client.config_set("maxmemory", 0)
                assert cli(cluster, "restore", backup, "--continue").returncode == 0
            assert (client.xlen("outbox"), client.dbsize()) == (CHANGES, KEYS + 1)

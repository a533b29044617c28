"""Imports and restores into a cluster that evicts, and the settings in backups."""

from pathlib import Path

import pytest

from tests.cluster.kit import HOST, running_cluster
from tests.cluster.workload import connect
from tests.kv.tools.cli.kit import run
from tests.kv.tools.importing.imports import AT_ONCE
from tests.support.redis_server import running_redis


@pytest.mark.long
def test_no_way_in_succeeds_after_evictions(tmp_path: Path) -> None:
    with (
        running_redis(tmp_path, *AT_ONCE) as source,
        running_cluster(tmp_path, 1, shards=1, groups=2) as cluster,
        connect(cluster[1].client_port) as client,
    ):
        source.run([*([b"SET", b"%d" % n, bytes(40_000)] for n in range(500)), [b"SAVE"]])
        dump, backup = str(tmp_path / "dump.rdb"), str(tmp_path / "backup")
        client.config_set("maxmemory", "1gb", "maxmemory-policy", "allkeys-lru")
        assert run(cluster.endpoints, "import", dump).returncode == 0
        assert run(cluster.endpoints, "backup", backup).returncode == 0
        client.config_set("maxmemory", "20mb")
        follow = "import", "--follow", f"redis://{HOST}:{source.port}"
        for command in (("import", dump), ("restore", backup), follow):
            client.flushall()
            done = run(cluster.endpoints, *command)
            assert (done.returncode, done.stdout) == (1, b"")
            assert b"maxmemory" in done.stderr
            if command[0] == "restore":  # which keeps other clients out
                assert run(cluster.endpoints, "restore", "--abandon").returncode == 0


def test_backups_and_archives_carry_the_values_of_config_set(tmp_path: Path) -> None:
    values = {"maxmemory-samples": "9", "save": "60 1", "notify-keyspace-events": ""}
    backup, archive = tmp_path / "backup", tmp_path / "archive"
    archive.mkdir()
    with (
        running_cluster(tmp_path, 1, shards=1, groups=1) as cluster,
        connect(cluster[1].client_port) as client,
    ):
        for name, value in values.items():
            client.config_set(name, value)
            assert run(cluster.endpoints, "archive", "--once", str(archive)).returncode == 0
        assert run(cluster.endpoints, "backup", str(backup)).returncode == 0
        for path in map(str, (backup, archive)):
            client.config_set("maxmemory-samples", 3, "save", "", "notify-keyspace-events", "KA")
            assert b"--settings" in run(cluster.endpoints, "restore", path).stderr
            assert client.config_get("save") == {"save": ""}
            assert b"3 settings" in run(cluster.endpoints, "restore", "--settings", path).stderr
            assert client.config_get(*values) == values

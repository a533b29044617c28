"""Restore and import of many short keys: together where the user may, otherwise one by one."""

from __future__ import annotations

import json
from contextlib import closing
from pathlib import Path
from typing import Any

from tests.cluster.backups import cli, content
from tests.cluster.kit import running_cluster
from tests.cluster.workload import connect

KEYS = 500


def test_short_keys_reach_all_groups_with_or_without_the_permission(tmp_path: Path) -> None:
    backup, dump = str(tmp_path / "backup"), str(tmp_path / "dump.rdb")
    with running_cluster(tmp_path, 1, groups=3) as cluster:
        client: Any = connect(cluster[1].client_port)
        with closing(client):
            pipeline = client.pipeline(transaction=False)
            for number in range(KEYS // 5):
                pipeline.set(f"small:{number}:string", number, ex=9000 if number % 2 else None)
                pipeline.hset(f"small:{number}:hash", mapping={"a": number, "b": "x"})
                pipeline.rpush(f"small:{number}:list", number, "x", number)
                pipeline.sadd(f"small:{number}:set", number, "x")
                pipeline.zadd(f"small:{number}:zset", {"a": number, "b": 0.5})
                pipeline.expire(f"small:{number}:zset", 9000)
            pipeline.execute()
            expected = content(client)
            assert len(expected) == KEYS
            assert cli(cluster, "backup", backup).returncode == 0
            assert cli(cluster, "export", dump).returncode == 0

            def restores() -> int:
                return int(client.info("commandstats").get("cmdstat_restore", {}).get("calls", 0))

            for command in (("restore", backup), ("import", dump)):
                client.flushall()
                done = cli(cluster, *command)
                assert done.returncode == 0, done.stderr
                assert content(client) == expected
            assert restores() == 0

            client.set("small:7:string", "other")
            client.delete("small:8:hash")
            counts = json.loads(cli(cluster, "import", dump, "-o", "json").stdout)
            assert (counts["imported"], counts["existing"], counts["failed"]) == (1, KEYS - 2, 1)

            rules = ("on", ">secret", "~*", "+@all", "-rafter.load", "-rafter.loadnx")
            client.execute_command("ACL", "SETUSER", "limited", *rules)
            (tmp_path / "password").write_text("secret")
            user = ("--user", "limited", "--password-file", str(tmp_path / "password"))
            done = cli(cluster, *user, "restore", "--replace", backup)
            assert done.returncode == 0, done.stderr
            assert content(client) == expected
            assert restores() > 0

"""`rafter-cli backup drill` with real backups and a real temporary node."""

from __future__ import annotations

import json
import os
import socket
import subprocess
import tomllib
from contextlib import ExitStack, closing, suppress
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from rafter_core.features import DRILLS_LEVEL
from rafter_kv.data.state.databases import Databases
from rafter_kv.tools.archive.retention import dated_name
from rafter_kv.tools.backup.backup_file import BackupWriter, Header, Totals
from rafter_kv.tools.cli import temporary_node
from tests.cluster.backups import cli, fill
from tests.cluster.kit import running_cluster
from tests.cluster.workload import connect
from tests.kv.data.state.kit import run
from tests.kv.tools.backup.backups import LINES, image
from tests.support import warm
from tests.support.waiting import wait_for


def drill(directory: Path, *arguments: str) -> subprocess.CompletedProcess[bytes]:
    """Run a drill, and check that it leaves nothing behind."""
    temporary = directory / "temporary"
    temporary.mkdir()
    # The node must not inherit the settings of a real one.
    surroundings = {**os.environ, "TMPDIR": str(temporary), "RAFTERD_NODE__MAXMEMORY": "1"}
    done = warm.run(
        "rafter_kv.cli", "backup", "drill", *arguments, "-o", "json", environment=surroundings
    )
    temporary.rmdir()
    return done


@pytest.mark.quick
def test_the_newest_backup_is_restored_and_compared_with_what_it_records(tmp_path: Path) -> None:
    databases = Databases()
    for line in LINES:
        run(databases.first, line)
    (tmp_path / dated_name(0)).write_bytes(b"older")
    with (tmp_path / dated_name(1000)).open("wb") as file:
        writer = BackupWriter(file, Header(1000, 1, "0.3.0"))
        writer.begin_group(1, 0)
        for chunk in image(databases):
            writer.add(chunk)
        writer.finish(Totals(7))
    done = drill(tmp_path, str(tmp_path))
    assert done.returncode == 1
    record = json.loads(done.stdout)
    assert (record["keys"], record["differences"]) == (6, ["it has 6 keys, and records 7"])
    assert 0 < record["restore_seconds"] < record["seconds"]


@pytest.mark.long
@pytest.mark.timeout(300)
def test_backups_and_archives_of_a_cluster_pass_and_damaged_ones_fail(tmp_path: Path) -> None:
    backup, archive = tmp_path / "backup", tmp_path / "archive"
    archive.mkdir()
    with running_cluster(tmp_path, 1, groups=2) as cluster:
        client: Any = connect(cluster[1].client_port)
        with closing(client):
            assert cli(cluster, "archive", "--once", str(archive)).returncode == 0
            client.execute_command("RAFTER.FEED", "CREATE", "changes", "MATCH", "small:*")
            client.execute_command("FT.CREATE", "index", "SCHEMA", "field", "TAG")
            fill(client)
            client.set("brief", 1, px=1500)
            client.hexpire("small:hash", 1, b"%0100d" % 0)
            client.script_load("return 1")
            client.function_load("#!lua name=lib\nredis.register_function('f', function() end)")
            assert cli(cluster, "backup", str(backup)).returncode == 0
            assert cli(cluster, "archive", "--once", str(archive)).returncode == 0
            client.flushall()
            client.xread({"changes": 0}, block=60_000)
            restored = cli(cluster, "restore", str(archive), "--match", "small:set")
            assert restored.returncode == 0, "the feed's report of the flush is no obstacle"
    for path, part_mib in product((backup, archive), ("0", "256")):
        done = drill(tmp_path, str(path), "--part-mib", part_mib)
        assert done.returncode == 0, done.stderr
        assert json.loads(done.stdout)["keys"] == 18
    backup.write_bytes(backup.read_bytes()[:-1])
    assert b"is truncated" in drill(tmp_path, str(backup)).stderr


def test_an_old_backup_fails_the_drill_and_the_cluster_knows_until_one_passes(
    tmp_path: Path,
) -> None:
    backup = str(tmp_path / "backup")
    with running_cluster(tmp_path, 1, groups=1) as cluster:
        node = cluster[1]
        wait_for(lambda: node.metric("rafter_feature_level") >= DRILLS_LEVEL, "the level")
        assert cli(cluster, "backup", backup).returncode == 0
        done = cli(cluster, "backup", "drill", backup, "--record", "--age-max", "0.001")
        assert (done.returncode, b"more than --age-max" in done.stderr) == (1, True)
        wait_for(lambda: node.metric("rafter_drill_failed"), "the failure is recorded")
        assert cli(cluster, "health").stdout.startswith(b"the last restore drill failed\n")
        done = cli(cluster, "backup", "drill", backup, "--record", "--age-max", "3600")
        assert done.returncode == 0, done.stderr
        wait_for(lambda: node.metric("rafter_last_drill_timestamp_seconds"), "it is recorded")
        assert b"last drill that passed: " in cli(cluster, "health").stdout
        assert not node.metric("rafter_drill_failed")


def test_other_programs_cannot_take_the_ports_of_the_node_while_it_starts(monkeypatch) -> None:
    started = temporary_node._started

    def started_beside_connections(directory):
        settings = tomllib.loads((directory / "rafterd.toml").read_text())
        for section in "client", "peer", "http":
            host, port = settings[section]["listen"].split(":")
            for number in int(port), int(port) + 1:
                with suppress(OSError):
                    others.enter_context(socket.socket()).bind((host, number))
        return started(directory)

    monkeypatch.setattr(temporary_node, "_started", started_beside_connections)
    with (
        ExitStack() as others,
        temporary_node.temporary_node() as client_of,
        client_of(0) as client,
    ):
        assert client.call("DBSIZE") == 0


def test_the_node_starts_where_socket_options_count_only_before_bind(monkeypatch) -> None:
    set_option = socket.socket.setsockopt

    def set_option_like_gvisor(self, level, option, value):
        if (level, option) != (socket.SOL_SOCKET, socket.SO_REUSEADDR) or not self.getsockname()[1]:
            set_option(self, level, option, value)

    monkeypatch.setattr(socket.socket, "setsockopt", set_option_like_gvisor)
    with temporary_node.temporary_node() as client_of, client_of(0) as client:
        assert client.call("DBSIZE") == 0


def test_a_folder_of_backups_is_verified_restored_and_drilled_part_by_part(tmp_path: Path) -> None:
    folder = tmp_path / "backups"
    folder.mkdir()
    with running_cluster(tmp_path, 1, groups=3) as cluster:
        client: Any = connect(cluster[1].client_port)
        with closing(client):
            client.execute_command("FT.CREATE", "index", "SCHEMA", "field", "TAG")
            client.execute_command("RAFTER.FEED", "CREATE", "changes")
            for key in "abc":  # one in each group
                client.set(key, os.urandom(600_000), ex=3600)
            assert cli(cluster, "backup", "--keep", "2", str(folder)).returncode == 0
            (file,) = folder.iterdir()
            client.flushall()
            for words in (("backup", "verify"), ("restore",)):
                done = cli(cluster, *words, str(folder))
                assert (done.returncode, bytes(file) in done.stderr) == (0, True), done.stderr
            assert client.exists(*"abc") == 3
    done = drill(tmp_path, str(folder), "--part-mib", "1")
    assert done.returncode == 0, done.stderr
    record = json.loads(done.stdout)
    assert (record["source"], record["keys"], record["parts"]) == (str(file), 3, 2)

"""A restore keeps other clients out until it is finished or abandoned."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
import redis

from rafter_kv.client.client import Client
from rafter_kv.client.connection import Endpoint
from rafter_kv.data.state.databases import Databases
from rafter_kv.tools.backup.backup_file import BackupWriter, Header, Totals
from rafter_kv.tools.importing.import_check import DATABASES
from rafter_kv.version import RESTORE_CLIENT_NAME
from tests.cluster.backups import cli
from tests.cluster.kit import Cluster, running_cluster
from tests.cluster.workload import connect
from tests.kv.data.state.kit import run
from tests.kv.tools.backup.backups import image
from tests.support import warm
from tests.support.waiting import wait_for

KEYS = 1200
REFUSED = (
    "GET a", "SET a b", "DBSIZE", "FLUSHALL", "EVAL x 0", "FUNCTION FLUSH", "XINFO STREAM a",
    "MEMORY USAGE a", "RAFTER.FEED LIST", "SYNC",
)  # fmt: skip


def write_backup(path: Path, moment_ms: int = 1_700_000_000_123) -> str:
    """Write two groups, each with more data than a batch of the restore, and a list of jobs."""
    with path.open("wb") as file:
        writer = BackupWriter(file, Header(moment_ms, 2, "0.8.0"))
        for group in (1, 2):
            databases = Databases()
            for number in range(group - 1, KEYS - 2, 2):
                run(databases.first, b"SET key:%d %b" % (number, os.urandom(600).hex().encode()))
            run(databases.first, b"RPUSH jobs:%d job" % group)
            writer.begin_group(group, 0)
            for chunk in image(databases):
                writer.add(chunk)
        writer.finish(Totals(KEYS))
    return str(path)


def restore_a_part(cluster: Cluster, backup: str) -> None:
    """Kill a restore that has written some keys, and waits for the end of its input."""
    environment = {**os.environ, "RAFTERCLI_ENDPOINTS": cluster.endpoints}
    reading, writing = os.pipe()
    process = warm.start("rafter_kv.cli", "restore", "-", stdin=reading, environment=environment)
    os.close(reading)
    try:
        os.write(writing, Path(backup).read_bytes()[:-200])
        with restoring_client(cluster) as client:
            wait_for(lambda: client.call(b"DBSIZE"), "some keys are restored")
    finally:
        process.kill()
        process.wait()
        os.close(writing)


def assert_loading(port: int) -> None:
    with closing(connect(port)) as client, pytest.raises(redis.BusyLoadingError, match="--abandon"):
        client.get("key:0")


def test_clients_can_only_administer_until_a_restore_is_finished(tmp_path: Path) -> None:
    backup = write_backup(tmp_path / "backup")
    with running_cluster(tmp_path, 1, shards=2, groups=2) as cluster, ThreadPoolExecutor() as pool:
        port = cluster[1].client_port
        client: Any = connect(port)
        with closing(client), closing(connect(port, seconds=60)) as worker:
            queueing = client.connection_pool.get_connection()
            for command in (["MULTI"], ["SET", "key:0", "mine"]):
                queueing.send_command(*command)
                queueing.read_response()
            popped = pool.submit(worker.blpop, ["jobs:1"])
            wait_for(lambda: client.info()["blocked_clients"], "the worker waits")
            restore_a_part(cluster, backup)

            queueing.send_command("EXEC")
            with pytest.raises(redis.exceptions.ExecAbortError, match="LOADING"):
                queueing.read_response()
            for line in REFUSED:
                with pytest.raises(redis.BusyLoadingError):
                    client.execute_command(*line.split())
            assert client.ping()
            assert client.config_set("requirepass", "secret")
            with closing(connect(port)) as stranger, pytest.raises(redis.AuthenticationError):
                stranger.get("a")
            assert client.config_set("requirepass", "")
            assert client.config_set("timeout", 0)
            assert client.execute_command("ACL", "SETUSER", "operator", "on", ">secret", "+@all")
            assert client.auth("secret", "operator")
            assert client.auth("any", "default")
            wait_for(lambda: client.info()["loading"] == 1, "INFO reports it")
            health = cli(cluster, "health")
            assert health.returncode == 1
            assert b"22:13:20.123 UTC is unfinished" in health.stdout
            assert b"is unfinished" in cli(cluster, "status").stdout
            partial = cli(cluster, "backup", str(tmp_path / "partial"))
            assert (partial.returncode > 0, b"LOADING" in partial.stderr) == (True, True)
            assert not (tmp_path / "partial").exists()

            other = cli(cluster, "restore", "--continue", write_backup(tmp_path / "other", 1000))
            assert (other.returncode, b"another restore" in other.stderr) == (1, True)
            assert cli(cluster, "restore", "--continue", "--match", "k*", backup).returncode == 1
            done = cli(cluster, "restore", "--continue", backup)
            assert done.returncode == 0, done.stderr
            with pytest.raises(redis.BusyLoadingError):
                popped.result(60)
            assert client.dbsize() == KEYS
            assert cli(cluster, "health").returncode == 0
            assert cli(cluster, "restore", "--abandon", "--flush").returncode == 1
            assert client.dbsize() == KEYS

            for options, is_empty in (([], False), (["--flush"], True)):
                client.flushall()
                restore_a_part(cluster, backup)
                assert cli(cluster, "restore", "--abandon", *options).returncode == 0
                assert (client.dbsize() == 0) == is_empty


def test_a_restore_fails_on_a_key_that_was_written_before_its_mark(tmp_path: Path) -> None:
    data = Path(write_backup(tmp_path / "backup")).read_bytes()
    with running_cluster(tmp_path, 1) as cluster, closing(connect(cluster[1].client_port)) as other:
        client: Any = other
        environment = {**os.environ, "RAFTERCLI_ENDPOINTS": cluster.endpoints}
        reading, writing = os.pipe()
        os.write(writing, data[:200])  # the header, but no key
        process = warm.start(
            "rafter_kv.cli", "restore", "-", stdin=reading, environment=environment
        )
        os.close(reading)
        try:
            wait_for(
                lambda: (
                    client.info("commandstats").get("cmdstat_dbsize", {}).get("calls") == DATABASES
                ),
                "the restore has found the cluster empty",
            )
            client.set("key:0", "mine")
            with suppress(BrokenPipeError):  # it may fail before it has read all
                os.write(writing, data[200:])
        finally:
            os.close(writing)
        assert process.wait() == 1
        assert cli(cluster, "restore", "--replace", str(tmp_path / "backup")).returncode == 0
        assert client.get("key:0") != b"mine"


def test_the_mark_needs_all_nodes_and_outlasts_their_crashes(tmp_path: Path) -> None:
    backup = write_backup(tmp_path / "backup")
    with running_cluster(tmp_path, 3, shards=2, groups=2) as cluster:
        restore_a_part(cluster, backup)
        for node in cluster:
            assert_loading(node.client_port)
        cluster.stop()
        cluster[1].start()
        wait_for(cluster[1].accepts_clients, "one node has started, without a quorum")
        assert_loading(cluster[1].client_port)
        cluster[2].start()
        cluster[2].wait_ready()
        assert_loading(cluster[2].client_port)
        done = cli(cluster, "restore", "--continue", "--timeout", "3", backup)
        assert (done.returncode, b"node 3 does not answer" in done.stderr) == (1, True)
        done = cli(cluster, "restore", "--continue", "--keep-serving", backup)
        assert done.returncode == 0, done.stderr
        with closing(connect(cluster[2].client_port)) as client:
            assert client.dbsize() == KEYS


@contextmanager
def paused(cluster: Cluster, backup: str, *options: str) -> Iterator[Callable[[], bytes]]:
    """Run a restore up to its first keys. The function lets it fail, and returns its complaints."""
    data = Path(backup).read_bytes()
    environment = {**os.environ, "RAFTERCLI_ENDPOINTS": cluster.endpoints}
    command, pipe = (
        [sys.executable, "-m", "rafter_kv.cli", "restore", *options, "-"],
        subprocess.PIPE,
    )
    with subprocess.Popen(
        command, stdin=pipe, stdout=pipe, stderr=pipe, env=environment
    ) as process:

        def go_on() -> bytes:
            output, complaints = process.communicate(data[-200:], timeout=30)
            assert (process.returncode > 0, output) == (True, b"")
            return complaints

        try:
            assert process.stdin is not None
            process.stdin.write(data[:-200])
            process.stdin.flush()
            with restoring_client(cluster) as client:
                wait_for(lambda: client.call(b"DBSIZE"), "some keys are restored")
            yield go_on
        finally:
            process.kill()


def restoring_client(cluster: Cluster) -> Client:
    return Client([Endpoint("127.0.0.1", cluster[1].client_port)], name=RESTORE_CLIENT_NAME)


def test_a_restore_that_is_abandoned_or_taken_over_fails_and_writes_no_more(tmp_path: Path) -> None:
    backup = write_backup(tmp_path / "backup")
    with running_cluster(tmp_path, 1, shards=2, groups=2) as cluster:
        for ending in (["--abandon", "--flush"], ["--abandon"], ["--continue", backup]):
            with paused(cluster, backup) as go_on, restoring_client(cluster) as client:
                assert cli(cluster, "restore", *ending).returncode == 0
                if "--flush" not in ending:
                    client.call(b"FLUSHALL")
                (complaint,) = go_on().splitlines()
                assert b"abandoned this restore or taken it over" in complaint
                assert client.call(b"DBSIZE") == 0


def test_a_restore_that_has_no_mark_stops_at_that_of_another(tmp_path: Path) -> None:
    backup = write_backup(tmp_path / "backup")
    with (
        running_cluster(tmp_path, 1) as cluster,
        paused(cluster, backup, "--keep-serving") as go_on,
    ):
        with restoring_client(cluster) as client:
            begin = b'{"action": "begin", "restore": {"moment_ms": 1}, "owner": "other"}'
            client.call(b"RAFTER.NODE", b"RESTORE", begin)
        assert b"LOADING the restore" in go_on()

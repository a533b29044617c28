"""`rafter-cli restore` as a process, into a small server; tests/cluster has real ones."""

from __future__ import annotations

import io
import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from rafter_kv.data.state.databases import Databases
from rafter_kv.tools.backup.backup_file import BackupWriter, Header, Totals
from tests.kv.data.state.kit import run as execute
from tests.kv.resp_server import RespServer, encode
from tests.kv.tools.backup.backups import image
from tests.kv.tools.cli.kit import run
from tests.kv.tools.cli.logged_cluster import LoggedCluster


@pytest.fixture
def server() -> Iterator[RespServer]:
    with RespServer() as running:
        for name in (b"SELECT", b"SCRIPT", b"FUNCTION"):
            running.handlers[name] = lambda _: b"+OK\r\n"
        running.handlers[b"DBSIZE"] = lambda _: b":%d\r\n" % len(running.values)

        def mark(arguments: list[bytes]) -> bytes:
            has_begun = any(b'"begin"' in each[-1] for each in running.commands)
            return b":%d\r\n" % has_begun if b'"show"' in arguments[-1] else b"*0\r\n"

        running.handlers[b"RAFTER.NODE"] = mark
        yield running


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """A backup of two groups, with three keys of which one has expired."""
    output = io.BytesIO()
    writer = BackupWriter(output, Header(1_700_000_000_123, 2, "0.1.0"))
    for group, lines in enumerate(([b"SET a 1", b"SET gone 2"], [b"SET b 3"]), 1):
        databases = Databases()
        for line in lines:
            execute(databases.first, line)
        if group == 1:
            databases.first.set_deadline(b"gone", 1000)
        databases.scripts.use(b"name", b"return 1")
        writer.begin_group(group, 0)
        for chunk in image(databases):
            writer.add(chunk)
    writer.finish(Totals(3))
    path = tmp_path / "backup"
    path.write_bytes(output.getvalue())
    return path


@pytest.mark.slow
def test_an_empty_cluster_gets_all_that_has_not_expired(server: RespServer, file: Path) -> None:
    done = run(server, "restore", str(file))
    assert done.returncode == 0, done.stderr
    assert done.stdout.startswith(b"2 keys of 2023-11-14 22:13:20 UTC restored in ")
    assert done.stderr == b"1 keys have expired since the backup\n"
    assert server.values == {b"a": b"1", b"b": b"3"}
    assert server.names().count(b"SCRIPT") == 1, "the groups keep the same"


@pytest.mark.slow
def test_a_cluster_with_keys_is_refused_unless_told_otherwise(
    server: RespServer, file: Path
) -> None:
    server.values[b"a"] = b"mine"
    done = run(server, "restore", str(file))
    assert done.returncode == 1
    assert b"the cluster is not empty: database 0 has 1 keys" in done.stderr
    assert server.values == {b"a": b"mine"}
    done = run(server, "restore", str(file), "--continue", "-o", "json")
    counts = json.loads(done.stdout)
    assert (counts["restored"], counts["existing"], counts["expired"]) == (1, 1, 1)
    assert server.values == {b"a": b"mine", b"b": b"3"}
    assert run(server, "restore", str(file), "--replace").returncode == 0
    assert server.values == {b"a": b"1", b"b": b"3"}


@pytest.mark.slow
def test_the_stream_of_a_running_feed_does_not_count_as_a_key(
    server: RespServer, file: Path
) -> None:
    server.values[b"changes"] = b"the entry of a FLUSHALL"
    server.handlers[b"RAFTER.FEED"] = lambda _: encode([{"stream": b"changes"}], resp3=True)
    server.handlers[b"EXISTS"] = lambda _: b":1\r\n"
    assert run(server, "restore", str(file)).returncode == 0
    assert b"database 0 has 2 keys" in run(server, "restore", str(file)).stderr


@pytest.mark.slow
def test_a_restore_that_loses_its_archive_says_how_to_resume(
    cluster: LoggedCluster, server: RespServer, tmp_path: Path
) -> None:
    cluster.write(1, b"SET a 1")
    run(cluster, "archive", str(tmp_path), "--once")

    def lose_copies(_: object) -> bytes:
        for path in tmp_path.glob("*.copy"):
            path.unlink()
        return encode(b"maxmemory_policy:noeviction", resp3=True)

    server.handlers[b"INFO"] = lose_copies  # asked once the first group is read
    done = run(server, "restore", str(tmp_path))
    assert done.returncode == 1
    assert b"resume with --continue --to '2023-11-14 22:13:20.002 UTC'\n" in done.stderr
    assert b"-LOADING: the restore of the data of 2023-11-14 22:13:20.002 UTC" in done.stderr


@pytest.mark.slow
def test_a_damaged_file_is_refused_before_anything_is_written(
    server: RespServer, file: Path
) -> None:
    data = file.read_bytes()
    file.write_bytes(data[:-1])
    done = run(server, "restore", str(file))
    assert done.returncode == 1
    assert b"is truncated" in done.stderr
    assert server.commands == []
    # What comes through a pipe can be checked only as it comes.
    done = run(server, "restore", "-", stdin=data[:-1])
    assert done.returncode == 1
    assert b"is truncated" in done.stderr


@pytest.mark.slow
def test_keys_that_are_refused_are_named(server: RespServer, file: Path) -> None:
    server.handlers[b"SET"] = lambda _: b"-ERR no such thing\r\n"
    done = run(server, "restore", str(file))
    assert done.returncode == 1
    assert b"a: ERR no such thing\n" in done.stderr
    assert b"Error: 2 keys were refused; the first reasons are above\n" in done.stderr
    assert b"Clients get -LOADING" in done.stderr
    marks = [each[2] for each in server.commands if each[0] == b"RAFTER.NODE"]
    assert [b'"begin"' in each for each in marks if b'"show"' not in each] == [True]


@pytest.mark.slow
def test_a_user_who_may_not_keep_clients_out_restores_nothing(
    server: RespServer, file: Path
) -> None:
    server.handlers[b"RAFTER.NODE"] = lambda _: b"-NOPERM no\r\n"
    done = run(server, "restore", str(file))
    assert (done.returncode, server.values) == (1, {})
    assert b"Grant +rafter.node|restore" in done.stderr
    assert run(server, "restore", str(file), "--keep-serving").returncode == 0
    assert server.values == {b"a": b"1", b"b": b"3"}


def test_a_repair_of_some_keys_keeps_no_client_out(server: RespServer, file: Path) -> None:
    assert run(server, "restore", str(file), "--match", "a", "--replace").returncode == 0
    assert server.values == {b"a": b"1"}
    assert not any(b'"begin"' in each[-1] for each in server.commands)


@pytest.mark.slow
def test_match_restores_only_some_keys_and_no_scripts(server: RespServer, file: Path) -> None:
    done = run(server, "restore", str(file), "--match", "[b-f]*")
    assert (done.returncode, done.stderr) == (0, b"")
    assert server.values == {b"b": b"3"}
    assert b"SCRIPT" not in server.names()

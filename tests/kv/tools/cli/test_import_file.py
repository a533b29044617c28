"""`rafter-cli import` as a process, into a real Redis or a small server."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest

from rafter_kv.data.state.keyspace import LEVEL_3_VALUE_BYTES_MAX
from tests.kv.data.rdb import redis_values
from tests.kv.data.rdb.kit import rdb_file
from tests.kv.resp_server import Fault, RespServer
from tests.kv.tools.cli.kit import import_piped, run, run_on_terminal
from tests.support.redis_server import RealRedis, running_redis

PAST = b"\xfc" + (1000).to_bytes(8, "little")


@pytest.fixture
def file(tmp_path: Path) -> Path:
    """Three strings in database 0, one of them expired, and data of a module."""
    path = tmp_path / "dump.rdb"
    path.write_bytes(
        rdb_file(b"\x00\x01a\x011", b"\x00\x01b\x012", PAST, b"\x00\x01c\x013", b"\xf7\x01\x00")
    )
    return path


def ids_and_lengths(redis: RealRedis) -> dict[bytes, object]:
    """Return the values of all keys; those of streams without the times of their consumers."""
    found: dict[bytes, object] = {}
    for key in redis_values.keys(redis):
        value = redis_values.read(redis, key)
        for group in getattr(value, "groups", []):
            group.consumers = [consumer.name for consumer in group.consumers]
        found[key] = value, redis_values.ask(redis, "PEXPIRETIME", key)
    return found


@pytest.mark.slow
def test_a_file_is_imported_whole_and_once(tmp_path: Path) -> None:
    with running_redis(tmp_path) as source, running_redis(tmp_path) as target:
        redis_values.make_values(source, "")
        members = range(17_000)
        redis_values.ask(source, "RPUSH", "long", *members)
        redis_values.ask(source, "SADD", "wide", *members)
        redis_values.ask(source, "ZADD", "high", *(part for at in members for part in (at, at)))
        redis_values.ask(source, "HSET", "deep", *members)
        redis_values.ask(source, "PEXPIREAT", "long", 4_000_000_000_123)
        source.run([[b"XADD", b"river", b"*", b"field", b"x" * 10_000]] * 120)
        redis_values.ask(source, "XGROUP", "CREATE", "river", "group", 0)
        taken = "XREADGROUP GROUP group me COUNT 5 STREAMS river >"
        redis_values.ask(source, *taken.split())
        redis_values.ask(source, "SELECT", 3)
        redis_values.ask(source, "SET", "other", "database")
        redis_values.ask(source, "SAVE")
        where = f"127.0.0.1:{target.port}"
        path = str(tmp_path / "dump.rdb")
        first = run(where, "import", path, "-o", "json")
        assert first.returncode == 0, first.stderr
        count = json.loads(first.stdout)["imported"]
        for database in (3, 0):
            redis_values.ask(source, "SELECT", database)
            redis_values.ask(target, "SELECT", database)
            assert ids_and_lengths(target) == ids_and_lengths(source)
        redis_values.ask(target, "SET", "long", "mine")
        second = run(where, "import", path, "-o", "json")
        counts = json.loads(second.stdout)
        assert (second.returncode, counts["existing"], counts["failed"]) == (1, count - 1, 1)
        assert redis_values.ask(target, "GET", "long") == b"mine"
        third = run(where, "import", path, "-o", "json", "--replace", "--match", "lon*")
        assert json.loads(third.stdout)["imported"] == 1
        assert ids_and_lengths(target) == ids_and_lengths(source)


@pytest.mark.slow
def test_the_summary_names_what_was_left_out(server: RespServer, file: Path) -> None:
    info = b"cluster_enabled:1\r\nmaxmemory_policy:noeviction"
    server.handlers[b"INFO"] = lambda _: b"$%d\r\n%b\r\n" % (len(info), info)
    done = run(server, "import", str(file))
    assert done.returncode == 0
    assert done.stdout.startswith(b"2 keys imported in ")
    assert done.stderr.decode().splitlines() == [
        "not imported: auxiliary module data (1)",
        (
            "if the source runs in standalone mode, its clients need that mode here too: "
            "run CONFIG SET announce-mode standalone before they connect"
        ),
        "1 keys have expired",
    ]
    assert server.values == {b"a": b"1", b"b": b"2"}


@pytest.mark.slow
def test_keys_of_modules_fail_an_import_unless_they_may_be_skipped(
    server: RespServer, file: Path
) -> None:
    file.write_bytes(rdb_file(b"\x00\x01a\x011", b"\x07\x04json\x01\x00"))
    for options in ([str(file)], [str(file), "--dry-run"], ["-", "--dry-run"]):
        done = run(server, "import", *options, stdin=file.read_bytes())
        assert (done.returncode, server.values) == (1, {})
        assert b"1 keys have types that rafter lacks; --skip-unsupported" in done.stderr
    assert import_piped(server, file.read_bytes()) == 1
    for options in (["--skip-unsupported"], ["--match", "a"]):
        server.values.clear()
        assert run(server, "import", str(file), *options).returncode == 0
    assert server.values == {b"a": b"1"}


@pytest.mark.slow
def test_standard_input_is_read_and_a_dry_run_changes_nothing(
    server: RespServer, file: Path
) -> None:
    dry = run(server, "import", "-", "--dry-run", stdin=file.read_bytes())
    assert (dry.returncode, server.commands) == (0, [])
    assert dry.stdout.startswith(b"2 keys can be imported in ")
    assert run(server, "import", "-", stdin=file.read_bytes()).returncode == 0
    assert server.values == {b"a": b"1", b"b": b"2"}


@pytest.mark.slow
def test_damage_is_located_and_only_a_pipe_is_imported_up_to_it(
    server: RespServer, file: Path
) -> None:
    file.write_bytes(file.read_bytes()[:18])
    done = run(server, "import", str(file))
    assert (done.returncode, server.values) == (1, {})
    assert done.stderr.endswith(b"(byte 18, in the value of b); nothing was imported\n")
    assert import_piped(server, file.read_bytes()) == 1
    assert server.values == {b"a": b"1"}


@pytest.mark.slow
def test_databases_can_be_selected_and_renumbered(server: RespServer, tmp_path: Path) -> None:
    server.handlers[b"SELECT"] = lambda _: b"+OK\r\n"
    path = tmp_path / "dump.rdb"
    path.write_bytes(
        rdb_file(b"\x00\x01a\x011", b"\xfe\x02\x00\x01b\x012", b"\xfe\x05\x00\x01c\x013")
    )
    options = ("--db", "2", "--db", "5", "--to-db", "7")
    assert run(server, "import", str(path), *options).returncode == 0
    assert server.values == {b"b": b"2", b"c": b"3"}
    assert [command for command in server.commands if command[0] == b"SELECT"] == [
        [b"SELECT", b"7"]
    ]


def test_a_connection_that_breaks_is_opened_again(server: RespServer, file: Path) -> None:
    answer = server._do_set
    breaks = [Fault("close")]

    def set_(arguments: list[bytes]) -> bytes:
        reply = answer(arguments)
        if breaks:
            raise breaks.pop()
        return reply

    server.handlers[b"SET"] = set_
    done = run(server, "import", str(file), "--replace")
    assert (done.returncode, server.values) == (0, {b"a": b"1", b"b": b"2"})
    assert server.connections == 4, "two ask for the eviction policy and the announced mode"


@pytest.mark.slow
def test_a_terminal_sees_a_bar_while_the_server_works(server: RespServer, file: Path) -> None:
    code, output = run_on_terminal(server, "import", str(file))
    assert code == 0
    bar, _, summary = output.partition("2 keys imported in ")
    assert "dump.rdb" in bar
    assert "keys/s" in bar
    assert "have expired" in summary


@pytest.mark.slow
def test_an_unreadable_file_gives_a_one_line_error(server: RespServer, tmp_path: Path) -> None:
    text = tmp_path / "text"
    text.write_text("no dump")
    for name, reason in (
        (text, b"not an RDB file"),
        (tmp_path, b"directory"),
        ("none", b"not exist"),
    ):
        done: subprocess.CompletedProcess[bytes] = run(server, "import", str(name))
        assert done.returncode in (1, 2)
        assert reason in done.stderr
        assert b"Traceback" not in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("excess", [0, 1])
def test_a_dry_run_refuses_the_keys_that_a_cluster_refuses(
    server: RespServer, file: Path, excess: int
) -> None:
    size = LEVEL_3_VALUE_BYTES_MAX + excess
    file.write_bytes(rdb_file(b"\x00\x80" + size.to_bytes(4) + b"k" * size + b"\x01v"))
    done = run(server, "import", "--dry-run", str(file))
    assert done.returncode == done.stderr.count(b": a key of 16,777,217 bytes") == excess

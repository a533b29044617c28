"""Moving between real nodes and current Redis: following, exports, MIGRATE and SAVE."""

import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from rafter_kv.data.rdb.payload import load
from tests.cluster.kit import HOST, Cluster, running_cluster
from tests.kv.data.rdb import redis_values
from tests.kv.data.rdb.contents import LATER, LIBRARY, call, contents, play
from tests.kv.data.rdb.redis_values import ask
from tests.kv.resp_server import RespServer
from tests.kv.tools.cli.kit import following, run
from tests.kv.tools.importing.imports import AT_ONCE
from tests.support.raw_client import RawClient
from tests.support.redis_server import RealRedis, running_redis
from tests.support.tools import need_tool
from tests.support.waiting import wait_for


@pytest.fixture(scope="module")
def nodes(module_path: Path) -> Iterator[Cluster]:
    with running_cluster(module_path, shards_of_node={1: 2}) as cluster:
        yield cluster


@pytest.fixture
def rafter(nodes: Cluster) -> Iterator[RealRedis]:
    with closing(RealRedis(nodes[1].client_port)) as connection:
        play(connection, "FLUSHALL; FUNCTION FLUSH")
        yield connection


@pytest.fixture
def redis(tmp_path: Path) -> Iterator[RealRedis]:
    with running_redis(tmp_path, *AT_ONCE, program=need_tool("redis-server")) as connection:
        yield connection


@contextmanager
def repeating(port: int, script: str) -> Iterator[None]:
    stopping = threading.Event()

    def repeat() -> None:
        with closing(RealRedis(port)) as connection:
            while not stopping.wait(0.005):
                play(connection, script)

    with ThreadPoolExecutor(1) as pool:
        work = pool.submit(repeat)
        try:
            yield
        finally:
            stopping.set()
        work.result()


def test_exports_under_load_are_complete_and_consistent(
    nodes: Cluster, rafter: RealRedis, tmp_path: Path
) -> None:
    ask(rafter, "FUNCTION", "LOAD", LIBRARY)
    play(rafter, "ACL SETUSER exporter on >secret ~* +sync +replconf; SELECT 5")
    redis_values.make_values(rafter, "")
    ask(rafter, "RPUSH", "long", *(b"%0200d" % number for number in range(5000)))
    expected = contents(rafter.port)
    url = f"redis://exporter:secret@{nodes[1].endpoint}"
    with repeating(rafter.port, "MULTI; INCR a; INCR b; INCR c; EXEC"):  # in three groups
        wait_for(lambda: call(rafter.port, "GET", "a"), "the load has begun")
        assert run(nodes.endpoints, "export", str(tmp_path / "one.rdb")).returncode == 0
        subprocess.run(
            [need_tool("redis-cli"), "-u", url, "--rdb", tmp_path / "two.rdb"],
            check=True,
            timeout=60,
        )
    for name, server in (("one.rdb", "valkey-server"), ("two.rdb", "redis-server")):
        with running_redis(tmp_path, "--dbfilename", name, program=need_tool(server)) as loaded:
            found = contents(loaded.port)
            assert found.pop((0, b"a")) == found.pop((0, b"b")) == found.pop((0, b"c"))
            assert found == expected
            assert ask(loaded, "FCALL", "moved", 0) == 7


@pytest.mark.long
def test_a_client_that_abandons_sync_does_not_block_the_next_export(
    nodes: Cluster, rafter: RealRedis, tmp_path: Path
) -> None:
    play(rafter, "SETRANGE a 7000000 x; SETRANGE b 7000000 x; SETRANGE c 7000000 x")
    with socket.create_connection((HOST, rafter.port), timeout=60) as stalled:
        stalled.sendall(b"SYNC\r\n")
        assert stalled.recv(5) == b"$EOF:"
        assert "BUSY" in str(rafter.run([[b"SYNC"]]))
    wait_for(
        lambda: not run(nodes.endpoints, "export", str(tmp_path / "dump")).returncode,
        "the images are released",
        30,
    )


@pytest.mark.long
def test_sync_stops_when_its_permission_is_revoked(rafter: RealRedis) -> None:
    play(rafter, "SETRANGE a 7000000 x; SETRANGE b 7000000 x; SETRANGE c 7000000 x")
    play(rafter, "ACL SETUSER leaver on >secret ~* +sync")
    with RawClient(rafter.port, seconds=60) as client:
        client.command(b"AUTH", b"leaver", b"secret")
        client.send(b"SYNC\r\n")
        assert client.exactly(5) == b"$EOF:"
        mark = client.exactly(40)
        play(rafter, "ACL SETUSER leaver -sync")
        assert client.rest()[-40:] != mark


def test_users_reach_only_their_own_keys(rafter: RealRedis, redis: RealRedis) -> None:
    play(
        rafter,
        "MSET mine 1 other 2; ACL SETUSER some on >secret ~mine +sync +migrate; AUTH some secret",
    )
    migrate = f"MIGRATE {HOST} {redis.port}  0 5000 KEYS mine".encode().split(b" ")
    for command in ([b"SYNC"], [*migrate, b"other"]):
        assert "-NOPERM" in str(rafter.run([command]))
    assert ask(rafter, *migrate) == "+OK"


@pytest.mark.quick
def test_keys_migrate_in_both_directions(rafter: RealRedis, redis: RealRedis) -> None:
    redis_values.make_values(redis, "")
    keys, expected = [*redis_values.keys(redis)], contents(redis.port)
    ask(redis, "MIGRATE", HOST, rafter.port, "", 3, 30_000, "KEYS", *keys)
    play(redis, "ACL SETUSER mover on >secret ~* +@all")
    play(rafter, "SELECT 3")
    ask(
        rafter,
        "MIGRATE",
        HOST,
        redis.port,
        "",
        0,
        30_000,
        "AUTH2",
        "mover",
        "secret",
        "KEYS",
        *keys,
    )
    assert (contents(redis.port), contents(rafter.port)) == (expected, {})
    move = f"MIGRATE {HOST} {redis.port} k 0 30000"
    pipeline = f"SET k 1 EX 999; {move} COPY; INCR k; {move}; {move} REPLACE; GET k; {move}"
    busy = "-ERR Target instance replied with error: BUSYKEY Target key name already exists."
    replies = rafter.run([command.split() for command in pipeline.encode().split(b";")])
    assert replies == ["+OK", "+OK", 2, busy, "+OK", None, "+NOKEY"]
    assert ask(redis, "GET", "k") == b"2"
    assert 0 < ask(redis, "TTL", "k") <= 999


def test_field_deadlines_move_from_redis_through_rafter_to_valkey(
    nodes: Cluster, rafter: RealRedis, redis: RealRedis, tmp_path: Path
) -> None:
    ask(
        redis,
        "HSET",
        "large",
        *(f"f{at}" if odd else "x" * 999 for at in range(1200) for odd in (1, 0)),
    )
    for key in ("small", "large"):
        play(redis, f"HSET {key} f1 1 f2 2; HPEXPIREAT {key} {LATER} FIELDS 1 f2; SAVE")
    path, payload = str(tmp_path / "dump.rdb"), ask(redis, "DUMP", "small")
    assert run(nodes.endpoints, "import", path).returncode == 0
    rafter.run([[b"MULTI"], *([b"RESTORE", key, b"0", payload] for key in (b"a", b"b")), [b"EXEC"]])
    rafter.run([[b"RESTORE", b"{%c}piped" % tag, b"0", payload] for tag in b"abc"])
    script = "for _, key in ipairs(KEYS) do redis.call('restore', key, 0, ARGV[1]) end"
    ask(rafter, "EVAL", script, 1, "{a}1", payload)
    ask(rafter, "EVAL", script, 2, "{a}2", "{b}2", payload)
    play(rafter, "RENAME a c; COPY b a DB 0")
    ask(redis, "FUNCTION", "LOAD", LIBRARY)
    ask(rafter, "FUNCTION", "RESTORE", ask(redis, "FUNCTION", "DUMP"))
    assert run(nodes.endpoints, "export", "--valkey", path).returncode == 0
    with running_redis(tmp_path, program=need_tool("valkey-server")) as valkey:
        found = [
            ask(valkey, "HPEXPIRETIME", key, "FIELDS", 2, "f1", "f2")
            for key in redis_values.keys(valkey)
        ]
        assert found == [[-1, LATER]] * 11
        assert ask(valkey, "HLEN", "large") == 1200


def test_migrate_loses_no_write_and_no_key(rafter: RealRedis) -> None:
    def restore(_arguments: list[bytes]) -> bytes:
        if call(rafter.port, "GET", "k") == b"1":
            call(rafter.port, "INCR", "k")
        return b"+OK\r\n"

    play(rafter, "SET k 1")
    with socket.create_server((HOST, 0)) as silent:
        for port in (silent.getsockname()[1], rafter.port):
            command = f"MIGRATE {HOST} {port} k 0 200 REPLACE".encode().split()
            assert "-IOERR" in str(rafter.run([command]))
    with RespServer() as target:
        target.handlers |= {b"SELECT": lambda _: b"+OK\r\n", b"RESTORE": restore}
        ask(rafter, "MIGRATE", *target.endpoint, "k", 0, 30_000)
        assert [load(command[3]) for command in target.commands[1:]] == [b"1", b"2"]
    assert not ask(rafter, "EXISTS", "k")


def test_saves_take_snapshots_on_all_shards(nodes: Cluster, rafter: RealRedis) -> None:
    before = nodes[1].log().count("snapshot taken")
    play(rafter, "MSET a 1 b 1 c 1; SAVE")
    wait_for(lambda: nodes[1].log().count("snapshot taken") >= before + 3, "each group has one")
    saved = ask(rafter, "LASTSAVE")
    wait_for(lambda: time.time() > saved + 1, "the next second")
    assert ask(rafter, "LASTSAVE") == saved
    assert ask(rafter, "BGSAVE") == "+Background saving started"
    wait_for(lambda: ask(rafter, "LASTSAVE") > saved, "the save has ended")


def test_info_counts_the_changes_since_the_last_save(rafter: RealRedis) -> None:
    def changes() -> int:
        return int(ask(rafter, "INFO", "persistence").split(b"since_last_save:")[1].split()[0])

    ask(rafter, "SAVE")
    for _ in range(50):
        ask(rafter, "INCR", "changes")
    wait_for(lambda: changes() >= 50, "the writes are counted")
    ask(rafter, "SAVE")
    assert changes() < 50


def test_following_is_exact_while_a_node_and_the_link_fail(
    nodes: Cluster, rafter: RealRedis, redis: RealRedis, tmp_path: Path
) -> None:
    redis_values.make_values(redis, "before:")
    redis.run([[b"XADD", b"trimmed", b"*", b"field", bytes(30_000)]] * 100)
    play(redis, "XGROUP CREATE trimmed g 0; XREADGROUP GROUP g me STREAMS trimmed >")
    play(redis, "XTRIM trimmed MAXLEN 40")
    log, endpoints = tmp_path / "log", f"{nodes[3].endpoint},{nodes[2].endpoint}"
    with (
        following(endpoints, f"redis://{HOST}:{redis.port}", log),
        repeating(redis.port, "INCR a; RPUSH b x y; RPOPLPUSH b c"),
    ):
        ask(redis, "FUNCTION", "LOAD", LIBRARY)
        play(redis, "SELECT 7; SET x 1; FLUSHDB")
        redis_values.make_values(redis, "after:")
        wait_for(lambda: ask(rafter, "LLEN", "c") > 20, "changes arrive")
        nodes[3].kill()
        play(redis, "CLIENT KILL TYPE replica; SWAPDB 7 8")
        wait_for(lambda: "no change was missed" in log.read_text(), "it has reconnected")
    assert ", 0 copied again; finished" in log.read_text()
    assert contents(rafter.port) == contents(redis.port)
    assert ask(rafter, "XPENDING", "trimmed", "g")[0] == 100
    assert ask(rafter, "FCALL", "moved", 0) == 7

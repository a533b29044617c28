from pathlib import Path
from typing import Any

import pytest

from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.resp.request_encoding import pack_command
from rafter_kv.tools.importing.append_only import UNFINISHED, AppendOnly
from tests.kv.data.rdb import redis_values
from tests.kv.data.rdb.contents import LATER, LIBRARY, contents, play
from tests.kv.data.rdb.kit import rdb_file
from tests.kv.data.rdb.redis_values import ask
from tests.kv.resp_server import RespServer
from tests.kv.tools.cli.kit import import_piped, run
from tests.support.redis_server import running_redis
from tests.support.tools import CURRENT_SERVERS, need_tool
from tests.support.waiting import wait_for


def written(script: str) -> bytes:
    return b"".join(pack_command(command.split()) for command in script.split(";"))


def read(path: Path, data: bytes) -> tuple[dict[tuple[int, bytes], object], list[str]]:
    path.write_bytes(data)
    with path.open("rb") as file:
        dump = AppendOnly([file])
        return {(each.database, each.key): each.value for each in dump.entries()}, [
            *dump.passed_over
        ]


@pytest.mark.slow
@pytest.mark.parametrize("preamble", ["yes", "no"])
@pytest.mark.parametrize("server", CURRENT_SERVERS)
def test_a_directory_gives_the_latest_values(server: str, preamble: str, tmp_path: Path) -> None:
    settings = ("--appendonly", "yes", "--aof-use-rdb-preamble", preamble)
    with (
        running_redis(
            tmp_path, *settings, "--aof-timestamp-enabled", "yes", program=need_tool(server)
        ) as source,
        running_redis(tmp_path, program=need_tool("redis-server")) as target,
    ):
        play(source, "MSET same 1 n 1 gone 1 far 1; RPUSH l a b; XADD s * a b; BGREWRITEAOF")
        wait_for(lambda: b"aof_rewrite_in_progress:0" in ask(source, "INFO"), "the rewrite ends")
        play(source, "INCR n; DEL gone; MOVE far 3; MULTI; RPOPLPUSH l m; EXPIRE m 999; EXEC")
        play(source, "XADD s MAXLEN ~ 1 LIMIT 5 * c d; SELECT 2")
        redis_values.make_values(source, "")
        play(source, f"HSETEX h PXAT {LATER} FIELDS 2 a 1 b 2; HINCRBYFLOAT h a 1")
        play(source, "MSETEX 2 e1 1 e2 2 NX EX 999; MSETEX 2 e1 3 e3 4 KEEPTTL")
        if server == "redis-server":
            play(source, "XADD d 1 a b; XADD d 2 a b; XADD d 3 a b; XGROUP CREATE d g 0")
            play(source, "XREADGROUP GROUP g c STREAMS d >; XACKDEL d g ACKED IDS 1 1")
            play(source, "XDELEX d DELREF IDS 1 2")
        ask(source, "RESTORE", "copy", 0, ask(source, "DUMP", "h"))
        ask(source, "FUNCTION", "LOAD", LIBRARY)
        where, directory = f"127.0.0.1:{target.port}", tmp_path / "appendonlydir"
        done = run(where, "import", str(max(directory.glob("*.base.*"))))
        assert (done.returncode, ask(target, "DBSIZE")) == (1, 0)
        assert b"import the directory" in done.stderr
        done = run(where, "import", str(directory))
        assert done.returncode == 0, done.stderr
        assert contents(target.port) == contents(source.port)
        assert ask(target, "FCALL", "moved", 0) == 7
        play(target, "SELECT 2")
        assert ask(target, "HPEXPIRETIME", "copy", "FIELDS", 1, "a") == [LATER]


@pytest.mark.parametrize("option", ["IDMP p 1", "IDMPAUTO p", "MAXLEN 0 IDMP p 1"])
def test_a_repeated_request_is_imported_once(option: str, tmp_path: Path) -> None:
    script = f"XADD s {option} {LATER}-0 f v; XADD s {option} * f v; XADD s {LATER}-1 f w"
    stream: Any = read(tmp_path / "aof", written(script))[0][0, b"s"]
    assert (stream.entries_added, len(stream.entries)) == (2, 1 if "MAXLEN" in option else 2)
    assert [request.id for request in stream.producers.requests] == [(LATER, 0)]


def test_a_deadline_that_has_passed_can_still_be_lifted(tmp_path: Path) -> None:
    data = written("SET k 1 PXAT 1000; INCR k; PERSIST k")
    assert read(tmp_path / "aof", data) == ({(0, b"k"): b"2"}, [])


def test_commands_on_databases_reach_the_keys_of_the_base(tmp_path: Path) -> None:
    base = rdb_file(b"\x00\x01a\x011", b"\xfe\x01\x00\x01b\x012")
    assert read(tmp_path / "aof", base + written("SWAPDB 0 1; FLUSHDB")) == ({(1, b"a"): b"1"}, [])


def test_a_truncated_transaction_is_dropped_and_named(tmp_path: Path) -> None:
    first, second = written("SET k 1"), written("MULTI; INCR k; EXEC")
    for size in range(1, len(second)):
        assert read(tmp_path / "aof", first + second[:size]) == ({(0, b"k"): b"1"}, [UNFINISHED])


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (written("TS.ADD k 1 1; EVAL x 0"), "EVAL, TS.ADD"),
        (written("FT.DROPINDEX index DD"), "FT.DROPINDEX"),
        (written("SET k x; INCR k"), "INCR .* not an integer"),
        (written("SELECT 16"), "above 15"),
        (written("SET k x").replace(b"$1", b"?1"), "damaged before byte"),
    ],
)
def test_what_cannot_be_replayed_is_named(data: bytes, reason: str, tmp_path: Path) -> None:
    with pytest.raises(RdbError, match=reason):
        read(tmp_path / "aof", data)


@pytest.mark.slow
def test_a_single_file_is_replayed_but_not_from_a_pipe(tmp_path: Path) -> None:
    data = rdb_file(b"\x00\x01a\x011") + written("INCR a")
    (tmp_path / "aof").write_bytes(data)
    with RespServer() as server:
        assert run(server, "import", str(tmp_path / "aof")).returncode == 0
        assert server.values == {b"a": b"2"}
        assert import_piped(server, data) == 1

"""JSON documents between rafter and real servers, which have a stand-in for the JSON module."""

import json
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

from rafter_kv.tools.importing.importer import ARGUMENT_BYTES_MAX
from tests.cluster.backups import cli
from tests.cluster.kit import HOST, Cluster, running_cluster
from tests.cluster.workload import connect
from tests.kv.data.rdb.contents import play
from tests.kv.data.rdb.redis_values import ask
from tests.kv.tools.cli.kit import following
from tests.kv.tools.importing.imports import AT_ONCE
from tests.support.redis_server import RealRedis, running_redis
from tests.support.tools import CURRENT_SERVERS, need, need_tool
from tests.support.waiting import wait_for

TEXT, BINARY = "3", "4"
WITH_INDEX = "index"
INDEXES = "not imported: definitions of search indexes"
LATER_MS = 4_000_000_000_123
DOCUMENTS = {
    "object": '{"z":1,"a":[true,null,1.5,"größe\\n"],"big":9223372036854775807}'.encode(),
    "number": b"42",  # Redis stores such a string as an integer
    "empty": b"{}",
    "repetitive": b'["%b"]' % (b"abc" * 100),  # and compresses this one
    "long": json.dumps([*range(30_000)], separators=(",", ":")).encode(),
}

Start = Callable[..., AbstractContextManager[RealRedis]]


@pytest.fixture(scope="module")
def module(module_path: Path) -> Path:
    source, library = Path(__file__).parents[2] / "support/json_module.c", module_path / "json.so"
    subprocess.run([need("cc"), "-fPIC", "-shared", source, "-o", library], check=True)
    return library


@pytest.fixture
def start(module: Path, tmp_path: Path) -> Start:
    def server(*arguments: str, program: str = "redis-server") -> AbstractContextManager[RealRedis]:
        settings = (*AT_ONCE, "--loadmodule", str(module), *arguments)
        return running_redis(tmp_path, *settings, program=need_tool(program))

    return server


@pytest.fixture(scope="module")
def cluster(module_path: Path) -> Iterator[Cluster]:
    with running_cluster(module_path / "cluster", 1, groups=3) as running:
        yield running


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Any]:
    with connect(cluster[1].client_port) as connection:
        connection.flushall()
        yield connection


def fill(call: Callable[..., object]) -> None:
    for key, text in DOCUMENTS.items():
        call("JSON.SET", key, "$", text)
    call("PEXPIREAT", "object", LATER_MS)


def check(call: Callable[..., object]) -> None:
    assert {key: call("JSON.GET", key) for key in DOCUMENTS} == DOCUMENTS
    assert call("PEXPIRETIME", "object") == LATER_MS


def calling(server: RealRedis) -> Callable[..., object]:
    return lambda *words: ask(server, *words)


@pytest.mark.parametrize(
    "program", [CURRENT_SERVERS[0], pytest.param(CURRENT_SERVERS[1], marks=pytest.mark.long)]
)
def test_a_file_is_imported_and_the_server_loads_the_export(
    start: Start, program: str, cluster: Cluster, client: Any, tmp_path: Path
) -> None:
    with start(TEXT, WITH_INDEX, program=program) as source:
        fill(calling(source))
        play(source, "SAVE")
    path = tmp_path / "dump.rdb"
    done = cli(cluster, "import", str(path))
    assert (done.returncode, INDEXES in done.stderr.decode()) == (0, True), done.stderr
    check(client.execute_command)
    redis_cli = [need_tool("redis-cli"), "-p", str(cluster[1].client_port), "--rdb", str(path)]
    sync = partial(subprocess.run, redis_cli, check=False)
    for export in (partial(cli, cluster, "export", str(path)), sync):
        path.unlink()
        assert export().returncode == 0
        with start(TEXT, program=program) as target:
            check(calling(target))


def test_a_document_too_large_for_one_payload_is_imported(
    start: Start, cluster: Cluster, client: Any, tmp_path: Path
) -> None:
    text = b"x" * ARGUMENT_BYTES_MAX
    with start(TEXT) as source:
        ask(source, "JSON.SET", "large", "$", b'[ 1.50, "%b" ]' % text)
        play(source, "SAVE")
    assert cli(cluster, "import", str(tmp_path / "dump.rdb")).returncode == 0
    assert client.execute_command("JSON.GET", "large") == b'[1.5,"%b"]' % text


def test_migrate_moves_documents_in_both_directions(
    start: Start, cluster: Cluster, client: Any
) -> None:
    with start(TEXT) as server:
        fill(calling(server))
        ask(server, "MIGRATE", HOST, cluster[1].client_port, "", 0, 30_000, "KEYS", *DOCUMENTS)
        assert client.execute_command("JSON.GET", "object", "$.z") == b"[1]"
        client.migrate(HOST, server.port, [*DOCUMENTS], 0, 30_000)
        assert client.dbsize() == 0
        assert {key: ask(server, "JSON.GET", key) for key in DOCUMENTS} == DOCUMENTS


def test_binary_documents_of_a_file_are_named_and_the_live_import_is_advised(
    start: Start, cluster: Cluster, client: Any, tmp_path: Path
) -> None:
    with start(BINARY) as source:
        play(source, "JSON.SET cart $ [1]; SET plain 1; SAVE")
        with pytest.raises(redis.ResponseError, match=r"binary encoding.*--follow"):
            client.restore("cart", 0, ask(source, "DUMP", "cart"))
    path = str(tmp_path / "dump.rdb")
    refused = cli(cluster, "import", path)
    assert (refused.returncode, client.dbsize()) == (1, 0)
    assert b"not imported: cart" in refused.stderr
    assert b"only from the running server, with --follow" in refused.stderr
    assert cli(cluster, "import", "--skip-unsupported", path).returncode == 0
    assert client.keys() == [b"plain"]


@pytest.mark.parametrize("encoding", [TEXT, BINARY])
def test_a_live_import_follows_documents_and_reports_indexes(
    start: Start, encoding: str, cluster: Cluster, client: Any, tmp_path: Path
) -> None:
    log = tmp_path / "log"
    with start(encoding) as source:
        fill(calling(source))
        ask(source, "JSON.SET", "spaced", "$", '{ "a" : 1E2 }')
        play(source, "JSON.SET indexed $ 1; SELECT 5; JSON.SET count $ 1")
        url = f"redis://{HOST}:{source.port}"
        with following(cluster.endpoints, url, log, "--skip-unsupported"):
            play(source, "JSON.NUMINCRBY count $ 2; JSON.SET new $ [1]; SELECT 0")
            play(source, "FT.CREATE index ON JSON SCHEMA $.a NUMERIC")
            wait_for(lambda: INDEXES in log.read_text(), "the index is reported")
            play(source, "FT.DROPINDEX index DD")
    check(client.execute_command)
    assert json.loads(client.execute_command("JSON.GET", "spaced")) == {"a": 100}
    assert client.dbsize() == len(DOCUMENTS) + 1
    client.select(5)
    assert client.execute_command("JSON.MGET", "count", "new", ".") == [b"3", b"[1]"]
    assert " 1 copied again; finished" in log.read_text(), "only the dropped document differed"
    assert "were left out" not in log.read_text()


def test_append_only_files_are_replayed_unless_they_change_a_binary_document(
    start: Start, cluster: Cluster, client: Any, tmp_path: Path
) -> None:
    outcomes = {}
    for encoding in (TEXT, BINARY):
        with start(encoding, "--appenddirname", encoding, "--appendfsync", "always") as source:
            play(source, "JSON.SET count $ 1; CONFIG SET appendonly yes")
            wait_for(lambda: b"aof_rewrite_in_progress:0" in ask(source, "INFO", "persistence"))
            play(source, "JSON.NUMINCRBY count $ 2; FT.CREATE index SCHEMA a TAG")
            fill(calling(source))
        outcomes[encoding] = cli(cluster, "import", "--skip-unsupported", str(tmp_path / encoding))
    assert (outcomes[TEXT].returncode, outcomes[BINARY].returncode) == (0, 1)
    assert INDEXES in outcomes[TEXT].stderr.decode()
    assert b"with --follow" in outcomes[BINARY].stderr
    assert b"in the value of count" in outcomes[BINARY].stderr
    check(client.execute_command)
    assert client.execute_command("JSON.GET", "count") == b"3"

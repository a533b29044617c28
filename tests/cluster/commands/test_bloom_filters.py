"""Bloom filters on real nodes, through the `bf()` of redis-py."""

import subprocess
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import redis

from rafter_kv.data.bloom_shape import new_shape
from rafter_kv.data.rdb.payload import INFLATED_BYTES_MAX, dump
from rafter_kv.data.rdb.values import BloomData
from rafter_kv.tools.importing.key_copies import value_of
from tests.cluster.backups import cli
from tests.cluster.kit import HOST, Cluster, running_cluster
from tests.cluster.workload import connect
from tests.kv.data.rdb.redis_values import ask
from tests.kv.tools.cli.kit import following
from tests.kv.tools.importing.imports import AT_ONCE
from tests.support.redis_server import RealRedis, running_redis
from tests.support.scale import scaled
from tests.support.tools import need, need_tool
from tests.support.waiting import wait_for

LATER_MS = 4_000_000_000_123
OF_100_MB = 72_500_000


@pytest.fixture(scope="module")
def cluster(module_path: Path) -> Iterator[Cluster]:
    """The tags `a` and `b` are in different groups and shards."""
    with running_cluster(module_path, 1, shards=2, groups=2) as running:
        yield running


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Any]:
    with connect(cluster[1].client_port, seconds=60) as connection:
        connection.flushall()
        yield connection


@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.usefixtures("client")
def test_redis_py_uses_every_command(cluster: Cluster, protocol: int) -> None:
    connection: Any = redis.Redis(HOST, cluster[1].client_port, protocol=protocol)
    with connection:
        filters = connection.bf()
        assert filters.reserve("a", 0.001, 3, expansion=4)
        assert (filters.add("a", "ada"), filters.madd("a", "ada", "bob")) == (1, [0, 1])
        assert filters.insert("a", ["cy", "dan"], noCreate=True) == [1, 1]
        cursor, chunk = filters.scandump("a", 0)
        while cursor:
            filters.loadchunk("b", cursor, chunk)
            cursor, chunk = filters.scandump("a", cursor)
        assert (filters.exists("b", "ada"), filters.mexists("b", "dan", "eve")) == (1, [1, 0])
        info = filters.info("b")
        assert (filters.card("b"), info.capacity if protocol == 2 else info[b"Capacity"]) == (4, 15)


@pytest.mark.parametrize("key", "ab")
def test_a_long_command_stops_at_the_item_that_does_not_fit(client: Any, key: str) -> None:
    *added, error = client.bf().insert(key, [*range(4000)], 3000, 1e-9, noScale=True)
    assert (added, str(error)) == ([1] * 3000, "non scaling filter is full")
    assert client.bf().mexists(key, *range(4000)) == added + [0] * 1000


@pytest.mark.parametrize(("protocol", "name"), [(2, b"number"), (3, b"boolean")])
def test_a_script_gets_booleans_only_in_resp3(client: Any, protocol: int, name: bytes) -> None:
    script = f"""redis.setresp({protocol})
        local one, many = redis.call('BF.ADD', 'a', 1), redis.call('BF.MEXISTS', 'b', 1)
        return {{type(one), type(many[1])}}"""
    assert client.eval(script, 2, "a", "b") == [name, name]


def test_a_filter_too_large_to_travel_is_used_with_a_key_of_another_group(client: Any) -> None:
    client.bf().reserve("a", 0.01, 2 * OF_100_MB)
    assert client.pipeline().execute_command("BF.ADD", "a", "x").incr("b").execute() == [1, 1]
    script = """redis.call('BF.ADD', KEYS[1], redis.call('INCR', KEYS[2]))
        return redis.call('BF.MEXISTS', KEYS[1], 'x', 2, 3)"""
    assert client.eval(script, 2, "a", "b") == [1, 1, 0]
    assert client.copy("a", "{a}copy")
    assert client.bf().add("{a}copy", 3)
    assert client.bf().mexists("a", 2, 3) == [1, 0]


def test_a_filter_is_renamed_and_copied_between_groups(client: Any) -> None:
    client.bf().insert("a", [*range(100)], scaled(1_000_000, OF_100_MB))
    client.pexpireat("a", LATER_MS)
    assert client.rename("a", "b")
    assert client.copy("b", "a")
    assert client.bf().mexists("a", *range(200)) == [1] * 100 + [0] * 100
    assert client.pexpiretime("a") == LATER_MS


@pytest.mark.parametrize(("save", "load"), [("backup", "restore"), ("export", "import")])
def test_files_keep_every_bit(
    cluster: Cluster, client: Any, tmp_path: Path, save: str, load: str
) -> None:
    client.bf().insert("a", [*range(300)], 100, expansion=20_000)
    client.bf().add("b", "small")
    client.bf().reserve("c", 0.01, 1_000_000)
    client.pexpireat("a", LATER_MS)
    dumps = [*map(client.dump, "abc")]
    cli(cluster, save, str(tmp_path / "file")).check_returncode()
    client.flushall()
    cli(cluster, load, str(tmp_path / "file")).check_returncode()
    assert [*map(client.dump, "abc")] == dumps
    assert (client.dbsize(), client.pexpiretime("a")) == (3, LATER_MS)


@pytest.fixture
def source(client: Any, tmp_path: Path) -> Iterator[RealRedis]:
    """A Redis with a stand-in for the module, and the filters `a` and `b`."""
    code, module = Path(__file__).parents[2] / "support/bloom_module.c", tmp_path / "bloom.so"
    subprocess.run([need("cc"), "-fPIC", "-shared", code, "-o", module], check=True)
    settings = (*AT_ONCE, "--loadmodule", str(module))
    with running_redis(tmp_path, *settings, program=need_tool("redis-server")) as server:
        for key, capacity in ("a", 1_000_000), ("b", 100):
            client.bf().insert(key, ["old"], capacity)
            ask(server, "RESTORE", key, LATER_MS, client.dump(key), "ABSTTL")
        client.flushall()
        yield server


def test_a_live_import_copies_filters_and_repairs_one_that_differs(
    cluster: Cluster, client: Any, source: RealRedis, tmp_path: Path
) -> None:
    log = tmp_path / "log"
    with following(cluster.endpoints, f"redis://{HOST}:{source.port}", log, "--skip-unsupported"):
        ask(source, "BF.ADD", "a", "only counted")
    assert " 1 copied again; finished" in log.read_text()
    assert [client.bf().mexists(key, "old", "only counted") for key in "ab"] == [[1, 0]] * 2
    assert (client.bf().card("a"), client.dbsize(), client.pexpiretime("a")) == (2, 2, LATER_MS)


@pytest.mark.long
def test_a_live_import_compares_and_repairs_filters_that_exceed_a_frame(
    client: Any, source: RealRedis, tmp_path: Path
) -> None:
    client.bf().insert("a", ["old"], 13_000_000)
    for key in "ab":  # one of them is in another shard than the connection
        ask(source, "RESTORE", key, LATER_MS, client.dump("a"), "ABSTTL", "REPLACE")
    extra = {
        "client": f"value_bytes_max = {4 << 20}\nquery_buffer_bytes_max = {8 << 20}",
        "peer": f"frame_bytes_max = {17 << 20}",
    }
    log = tmp_path / "log"
    with (
        running_cluster(tmp_path / "cluster", 1, shards=2, groups=2, extra=extra) as target,
        following(target.endpoints, f"redis://{HOST}:{source.port}", log),
    ):
        ask(source, "BF.ADD", "a", "only counted")
    assert " 1 copied again; finished" in log.read_text()


@pytest.mark.long
def test_a_live_import_reads_a_filter_that_inflates_beyond_the_limit_of_restore(
    source: RealRedis,
) -> None:
    shape = new_shape(0.01, 200_000_000, 2, True)
    assert shape.size_bytes > INFLATED_BYTES_MAX
    value = BloomData(shape.header(), 0, bytes(shape.size_bytes))
    ask(source, "RESTORE", "a", 0, dump(value), "REPLACE")
    is_equal = value_of(ask(source, "DUMP", "a")) == value
    assert is_equal


def test_only_a_new_item_aborts_a_watching_transaction(client: Any) -> None:
    client.bf().add("a", "old")
    for item, expected in ("old", [1]), ("new", None):
        client.execute_command("WATCH", "a")
        client.bf().add("a", item)
        client.execute_command("MULTI")
        client.execute_command("BF.CARD", "a")
        assert client.execute_command("EXEC") == expected


def test_the_category_and_key_permissions_apply(client: Any) -> None:
    client.execute_command("ACL", "SETUSER", "reader", "+@bloom", "%R~a")
    lines = ("BF.EXISTS a x", "BF.ADD a x", "BF.SCANDUMP b 0", "GET a")
    allowed = [client.acl_dryrun("reader", *line.split()) == b"OK" for line in lines]
    assert allowed == [True, False, False, False]


def test_filters_are_refused_or_evicted_at_the_memory_limit(tmp_path: Path) -> None:
    extra = {"node": f'maxmemory = "{8 << 20}"'}
    with (
        running_cluster(tmp_path, 1, groups=1, extra=extra) as cluster,
        connect(cluster[1].client_port) as client,
    ):

        def fits(*command: object) -> bool:
            try:
                client.execute_command(*command)
            except redis.OutOfMemoryError:
                return False
            return True

        assert not fits("BF.RESERVE", "a", 0.01, OF_100_MB)
        client.bf().insert("a", [*range(200)], 200, 1e-9, expansion=30_000)
        assert (fits("BF.ADD", "a", 0), fits("BF.ADD", "a", "new")) == (True, False)
        client.config_set("maxmemory-policy", "allkeys-lru")
        keys = count()
        wait_for(
            lambda: fits("BF.RESERVE", next(keys), 0.01, 500_000) and client.info()["evicted_keys"]
        )

"""JSON documents in the features that all keys share, on real nodes."""

import json
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.cluster.backups import Archive, cli
from tests.cluster.kit import Cluster, running_cluster
from tests.cluster.resharding import reshard_state
from tests.cluster.workload import connect
from tests.support.raw_client import RawClient
from tests.support.waiting import wait_for

KEYS = [*"abcdefgh"]
"""They are in all three groups."""
CALL = "return redis.call(unpack(ARGV))"
WAYS = ("alone", "transaction", "script")
LATER_MS = 4_000_000_000_123
LONG = json.dumps({"n": 0, "list": ["größe"] * 20_000}, separators=(",", ":"), ensure_ascii=False)


@pytest.fixture(scope="module")
def cluster(module_path: Path) -> Iterator[Cluster]:
    with running_cluster(module_path, 1, shards=2, groups=3) as running:
        yield running


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Any]:
    with connect(cluster[1].client_port) as connection:
        connection.flushall()
        yield connection


def call(client: Any, way: str, *words: object) -> Any:
    if way == "transaction":
        return client.pipeline().execute_command(*words).execute()[0]
    return client.eval(CALL, 0, *words) if way == "script" else client.execute_command(*words)


def triples(keys: list[str], path: str, text: object) -> list[object]:
    return [word for key in keys for word in (key, path, text)]


def texts(client: Any, keys: list[str] = KEYS) -> list[Any]:
    found: list[Any] = client.execute_command("JSON.MGET", *keys, ".")
    return found


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("size", [len(KEYS), 300])
def test_documents_of_all_groups_are_set_and_read_together(
    client: Any, way: str, size: int
) -> None:
    keys = [f"key:{number}" for number in range(size)]
    words = [word for at, key in enumerate(keys) for word in (key, "$", f'{{"n":{at},"m":0}}')]
    assert call(client, way, "JSON.MSET", *words) == b"OK"
    client.set("string", 1)
    client.pexpireat(keys[0], LATER_MS)
    assert call(client, way, "JSON.MSET", *triples(keys, "$.m", 7)) == b"OK"
    found = call(client, way, "JSON.MGET", *keys, "absent", "string", "$.*")
    assert found == [*[b"[%d,7]" % at for at in range(size)], None, None]
    assert client.pexpiretime(keys[0]) == LATER_MS
    with pytest.raises(redis.ResponseError, match=r"(?i)path"):
        call(client, way, "JSON.MGET", *keys, "$[")


@pytest.mark.parametrize("way", WAYS)
def test_one_failing_triple_changes_no_group(client: Any, way: str) -> None:
    client.execute_command("JSON.MSET", *triples(KEYS, "$", "[1]"))
    client.set("string", 1)
    good = triples([*KEYS, "new"], "$", 2)
    for bad in ("a $ {", "a $[ 1", "absent $.x 1", "string $ 1", "a $"):
        for words in ([*good, *bad.split()], [*bad.split(), *good]):
            with pytest.raises(redis.ResponseError):
                call(client, way, "JSON.MSET", *words)
            assert texts(client, [*KEYS, "new"]) == [b"[1]"] * len(KEYS) + [None]


def test_the_commands_around_a_failing_one_run_once(client: Any) -> None:
    failing = ["JSON.MSET", *triples(KEYS, "$", 1), "absent", "$.x", 1]
    pipeline = client.pipeline().incr("count").execute_command(*failing)
    pipeline.execute_command("JSON.MSET", *triples(KEYS[1:], "$", 2))
    pipeline.eval("redis.pcall(unpack(ARGV)) return redis.call('INCR', 'count')", 0, *failing)
    first, error, written, second = pipeline.execute(raise_on_error=False)
    assert (first, written, second, "at the root" in str(error)) == (1, b"OK", 2, True)
    assert texts(client) == [None, *[b"2"] * len(KEYS[1:])]


def test_a_write_by_path_fails_a_transaction_that_watches_it(client: Any) -> None:
    client.execute_command("JSON.MSET", *triples(KEYS, "$", "[1]"))
    with client.pipeline() as watching:
        watching.watch("a")
        client.execute_command("JSON.ARRAPPEND", "a", "$", 2)
        watching.multi()
        watching.execute_command("JSON.DEL", "b")
        with pytest.raises(redis.WatchError):
            watching.execute()
    assert texts(client, ["a", "b"]) == [b"[1,2]", b"[1]"]


@pytest.mark.parametrize("text", ['{"n":0}', LONG], ids=["short", "long"])
def test_a_script_reads_its_own_writes_in_all_groups(client: Any, text: str) -> None:
    client.execute_command("JSON.MSET", *triples(KEYS, "$", text))
    script = """
        local sum = 0
        for _, key in ipairs(KEYS) do
            redis.call('JSON.NUMINCRBY', key, '$.n', 1)
            redis.call('JSON.NUMINCRBY', key, '$.n', 1)
            sum = sum + cjson.decode(redis.call('JSON.GET', key, '$.n'))[1]
        end
        return sum"""
    assert client.eval(script, len(KEYS), *KEYS) == 2 * len(KEYS)
    assert client.eval(script, 1, "a") == 4
    assert client.execute_command("JSON.MGET", "a", "b", ".n") == [b"4", b"2"]
    with pytest.raises(redis.ResponseError, match="not allowed"):
        client.eval_ro(script, 1, "a")


@pytest.mark.parametrize("text", ['{"n":0}', LONG], ids=["short", "long"])
def test_generic_commands_keep_a_document_and_its_deadline(client: Any, text: str) -> None:
    client.execute_command("JSON.SET", "a", "$", text)
    client.pexpireat("a", LATER_MS)
    assert client.copy("a", "b")
    client.execute_command("JSON.SET", "a", "$.n", 1)
    assert client.rename("b", "c")
    for way in WAYS:
        call(client, way, "RESTORE", "d", 0, client.dump("c"), "REPLACE")
    assert texts(client, ["b", "c", "d"]) == [None, text.encode(), text.encode()]
    assert client.move("c", 3)
    client.select(3)
    assert (texts(client, ["c"]), client.pexpiretime("c")) == ([text.encode()], LATER_MS)
    assert (client.type("c"), client.object("encoding", "c")) == (b"ReJSON-RL", b"raw")
    assert len(text.encode()) <= client.memory_usage("c") <= len(text.encode()) + 1000
    with pytest.raises(redis.ResponseError, match="WRONGTYPE"):
        client.get("c")
    assert (client.mget("c"), client.set("c", 1), client.type("c")) == ([None], True, b"string")


@pytest.mark.parametrize("way", WAYS)
def test_scan_finds_a_type_in_any_case(client: Any, way: str) -> None:
    client.execute_command("JSON.MSET", *triples(KEYS, "$", 1))
    client.hset("hash", "field", 1)
    for name, expected in ("ReJSON-RL", KEYS), ("rejson-rl", KEYS), ("HASH", ["hash"]), ("x", []):
        cursor = None
        found: list[bytes] = []
        while cursor != 0:
            cursor, keys = call(client, way, "SCAN", cursor or 0, "COUNT", 1000, "TYPE", name)
            cursor, found = int(cursor), found + keys
        assert sorted(found) == [key.encode() for key in expected]


def test_events_and_feeds_report_writes_and_the_expiration(client: Any) -> None:
    expected = [("json.set", "a"), ("json.numincrby", "a"), ("json.mset", "a"), ("json.del", "a")]
    expected += [("expire", "a"), ("expired", "a")]
    client.config_set("notify-keyspace-events", "Kdgx")
    client.execute_command("RAFTER.FEED", "CREATE", "feed", "MATCH", "a")
    with client.pubsub() as subscriber:
        subscriber.subscribe("__keyspace@0__:a")
        assert subscriber.get_message(timeout=30)["type"] == "subscribe"
        client.execute_command("JSON.SET", "a", "$", '{"n":1}')
        client.execute_command("JSON.SET", "a", "$", 0, "NX")
        client.execute_command("JSON.NUMINCRBY", "a", "$.n", 1)
        client.execute_command("JSON.MSET", "a", "$.m", 1, *triples(KEYS[1:], "$", 1))
        client.execute_command("JSON.DEL", "a", "$.absent")
        client.execute_command("JSON.DEL", "a", "$.n")
        client.pexpire("a", 1)
        events = [subscriber.get_message(timeout=30)["data"].decode() for _ in expected]
    assert events == [event for event, _ in expected]
    assert texts(client, ["a"]) == [None]
    wait_for(lambda: client.xlen("feed") == len(expected), "the feed has all events")
    entries = [(row[b"event"].decode(), row[b"key"].decode()) for _, row in client.xrange("feed")]
    assert entries == expected
    client.execute_command("RAFTER.FEED", "DROP", "feed")
    client.config_set("notify-keyspace-events", "")


def test_a_write_invalidates_cached_documents(cluster: Cluster, client: Any) -> None:
    client.execute_command("JSON.MSET", *triples(KEYS, "$", "[1]"))
    with RawClient(cluster[1].client_port, 30) as caching:
        caching.command(b"HELLO", b"3")
        caching.command(b"CLIENT", b"TRACKING", b"ON")
        for read, write in (
            (b"JSON.GET a", "JSON.ARRAPPEND a $ 2"),
            (b"JSON.MGET b a $", "JSON.MSET a $[0] 3 c $ 4 d $ 5"),
        ):
            caching.command(*read.split())
            client.execute_command(*write.split())
            assert caching.reply() == b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n"


def test_permissions_apply_by_category_and_to_keys_but_not_to_paths(
    cluster: Cluster, client: Any
) -> None:
    client.execute_command("JSON.MSET", *triples(KEYS, "$", "[1]"))
    client.execute_command("ACL SETUSER documents on >secret +@json ~a ~b %R~c")
    client.execute_command("ACL SETUSER reader on >secret +@read ~*")
    with connect(cluster[1].client_port) as user:
        user.auth("secret", "documents")
        assert user.execute_command("JSON.MSET a $ 2 b $ 2") == b"OK"
        assert texts(user, ["a", "b", "c"]) == [b"2", b"2", b"[1]"]
        for line in ("JSON.MSET a $ 3 c $ 3", "JSON.MGET a d $", "JSON.DEBUG MEMORY d", "GET a"):
            with pytest.raises(redis.exceptions.NoPermissionError):
                user.execute_command(*line.split())
        user.auth("secret", "reader")
        with pytest.raises(redis.exceptions.NoPermissionError):
            user.execute_command("JSON.DEL", "a")
        assert texts(user, ["a"]) == [b"2"]
    client.acl_deluser("documents", "reader")


def test_libraries_find_the_module(client: Any) -> None:
    assert client.module_list() == [
        {b"name": b"ReJSON", b"ver": 20800, b"path": b"", b"args": []},
        {b"name": b"search", b"ver": 21000, b"path": b"", b"args": []},
        {b"name": b"bf", b"ver": 20800, b"path": b"", b"args": []},
    ]
    modules = client.info("modules")["modules"]
    assert {each["name"]: each["ver"] for each in modules} == {
        "ReJSON": 20800,
        "search": 21000,
        "bf": 20800,
    }
    assert b"json.get" in client.command_list(module="ReJSON")


def test_a_backup_and_an_archive_restore_documents(
    cluster: Cluster, client: Any, tmp_path: Path
) -> None:
    archive, backup = Archive(cluster, tmp_path), str(tmp_path / "backup")
    client.execute_command("JSON.MSET", "a", "$", LONG, "b", "$", '{"n":0.1}')
    with archive.service():
        archive.moment(client)
        client.execute_command("JSON.MSET", "a", "$.n", 5, "c", "$", "[]")
        client.execute_command("JSON.NUMMULTBY", "b", "$.n", 3)
        client.pexpireat("b", LATER_MS)
        moment, expected = archive.moment(client), texts(client)
    assert cli(cluster, "backup", backup).returncode == 0
    for restore in (
        lambda: archive.restore(cluster, moment),
        lambda: cli(cluster, "restore", backup).check_returncode(),
    ):
        client.flushall()
        restore()
        assert (texts(client), client.pexpiretime("b")) == (expected, LATER_MS)


def test_documents_are_evicted_or_refused_at_the_memory_limit(tmp_path: Path) -> None:
    extra, text = {"node": f'maxmemory = "{8 << 20}"'}, json.dumps(["x" * 100_000])
    with (
        running_cluster(tmp_path, 1, groups=1, extra=extra) as cluster,
        connect(cluster[1].client_port) as client,
    ):

        def is_refused(key: int) -> bool:
            try:
                client.execute_command("JSON.SET", key, "$", text)
            except redis.exceptions.OutOfMemoryError:
                return True
            return False

        numbers = count()
        wait_for(lambda: any(is_refused(next(numbers)) for _ in range(10)), "memory is full")
        assert client.execute_command("JSON.ARRPOP", 0, "$")
        assert client.execute_command("JSON.DEL", 1) == 1
        client.config_set("maxmemory-policy", "allkeys-lru")
        wait_for(lambda: not is_refused(next(numbers)) and client.info()["evicted_keys"] > 3)


def test_a_write_across_groups_that_cannot_fit_is_refused_for_memory(tmp_path: Path) -> None:
    extra = {"node": f'maxmemory = "{8 << 20}"'}
    with (
        running_cluster(tmp_path, 1, groups=3, extra=extra) as cluster,
        connect(cluster[1].client_port) as client,
    ):
        client.execute_command("JSON.MSET", *triples(KEYS, "$", json.dumps([0] * 200)))
        before, words = texts(client), triples(KEYS, "$[*]", json.dumps("x" * 20_000))
        with pytest.raises(redis.OutOfMemoryError):
            call(client, "alone", "JSON.MSET", *words)
        with pytest.raises(redis.exceptions.ExecAbortError, match="OOM"):
            call(client, "transaction", "JSON.MSET", *words)
        with pytest.raises(redis.ResponseError, match="script was stopped"):
            call(client, "script", "JSON.MSET", *words)
        assert texts(client) == before


def test_all_documents_keep_one_value_while_slots_move(tmp_path: Path) -> None:
    with (
        running_cluster(tmp_path, 1, groups=1) as cluster,
        connect(cluster[1].client_port) as client,
    ):
        client.execute_command("JSON.MSET", *triples(KEYS, "$", '{"n":0,"m":0}'), "long", "$", LONG)
        client.execute_command("RAFTER.RESHARD", 3)
        number = 0
        while reshard_state(client)[b"running"]:
            number += 1
            way = WAYS[number % len(WAYS)]
            call(client, way, "JSON.MSET", *triples(KEYS, "$.n", number))
            for key in KEYS:
                client.execute_command("JSON.NUMINCRBY", key, "$.m", 1)
            expected = [b"[%d,%d]" % (number, number)] * len(KEYS)
            assert call(client, way, "JSON.MGET", *KEYS, "$.*") == expected
        assert (reshard_state(client)[b"active_groups"], number > 0) == (3, True)
        assert texts(client, ["long"]) == [LONG.encode()]

"""Search on real nodes: transactions, scripts, permissions, ports, restarts and backups."""

import itertools
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.cluster.backups import cli
from tests.cluster.kit import Cluster, running_cluster
from tests.cluster.modes import CLUSTER_MODE
from tests.cluster.searching import ask, create, found, information, wait_until_built
from tests.cluster.status import cli_passes
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

UNIQUE = """
local query = {'FT.SEARCH', 'i', '@t:{$t}', 'LIMIT', 0, 0, 'PARAMS', 2, 't', ARGV[1], 'DIALECT', 2}
if redis.call(unpack(query))[1] > 0 then return 0 end
return redis.call('HSET', KEYS[1], 't', ARGV[1])"""
CALL = "return redis.call(unpack(ARGV))"


@pytest.fixture(scope="module", params=[1, 4], ids=["one group", "four groups"])
def served(request: pytest.FixtureRequest, tmp_path_factory) -> Iterator[Cluster]:
    with running_cluster(
        tmp_path_factory.mktemp("search"), 1, shards=2, groups=request.param, extra=CLUSTER_MODE
    ) as one:
        wait_for(one[1].has_all_commands)
        yield one


@pytest.fixture
def client(served: Cluster) -> Iterator[redis.Redis]:
    """A client of an empty node with the index `i`."""
    with connect(served[1].client_port, seconds=60) as client:
        client.flushall()
        create(client, "i", "t TAG n NUMERIC")
        yield client


def add(client: redis.Redis, names: str, tag: str = "x") -> None:
    for name in names:
        client.hset(f"i:{name}", "t", tag)


@pytest.mark.quick
def test_a_pipeline_sees_its_earlier_writes_and_not_its_later_ones(client: redis.Redis) -> None:
    pipeline: Any = client.pipeline(transaction=False)
    for name in "abcd":
        ask(pipeline.hset(f"i:{name}", "t", "x"), "FT.SEARCH", "i", "@t:{x}", "LIMIT", 0, 0)
    assert pipeline.execute()[1::2] == [[1], [2], [3], [4]]


def test_a_transaction_searches_its_own_writes_and_indexes(client: redis.Redis) -> None:
    add(client, "abc")
    pipeline: Any = client.pipeline()
    pipeline.delete("i:a").hset("i:b", "n", 1).hset("i:d", "t", "x")
    ask(pipeline, "FT.SEARCH", "i", "@t:{x}", "NOCONTENT")
    ask(pipeline, "FT.CREATE", "j", "SCHEMA", "n", "NUMERIC")
    ask(pipeline, "FT.AGGREGATE", "j", "@n:[1 1]", "LOAD", 1, "__key")
    ask(pipeline, "FT.DROPINDEX", "i", "DD")
    ask(pipeline, "FT.SEARCH", "j", "*")
    ask(pipeline, "FT._LIST")
    assert pipeline.execute()[3:] == [
        [3, b"i:b", b"i:c", b"i:d"], b"OK", [1, [b"__key", b"i:b"]], b"OK", [0], [b"j"],
    ]  # fmt: skip
    assert client.dbsize() == 0


def test_a_script_can_insert_a_unique_value(served: Cluster, client: redis.Redis) -> None:
    def insert(number: int) -> None:
        with connect(served[1].client_port, seconds=60) as own:
            for value in range(5):
                own.eval(UNIQUE, 1, f"i:{number}-{value}", f"v{value}")

    threads = [threading.Thread(target=insert, args=(number,)) for number in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert sorted(name[-1] for name in found(client, "i")) == [*"01234"]


def test_a_stopped_script_leaves_no_trace_in_the_indexes(client: redis.Redis) -> None:
    add(client, "a")
    script = """
        redis.call('DEL', 'i:a') redis.call('HSET', 'i:b', 't', 'x')
        assert(redis.call('FT.SEARCH', 'i', '*')[2] == 'i:b')
        redis.call('FT.DROPINDEX', 'i')
        local text = 'x' while true do text = text .. text end"""
    with pytest.raises(redis.ResponseError, match="script was stopped"):
        client.eval(script, 0)
    assert found(client, "i") == ["a"]


def test_each_database_has_its_own_indexes(served: Cluster, client: redis.Redis) -> None:
    add(client, "ab")
    client.swapdb(0, 7)
    assert ask(client, "FT._LIST") == []
    with redis.Redis(port=served[1].client_port, db=7, protocol=2) as other:
        add(other, "c")
        assert found(other, "i") == [*"abc"]


def test_both_protocols_get_a_long_reply(served: Cluster, client: redis.Redis) -> None:
    count = 2500
    pipeline = client.pipeline(transaction=False)
    for number in range(count):
        pipeline.hset(f"i:{number}", mapping={"n": number, "text": "x" * 600})
    pipeline.execute()
    command = "FT.SEARCH", "i", "*", "SORTBY", "n", "LIMIT", 0, count
    keys = [b"i:%d" % number for number in range(count)]
    assert ask(client, *command)[1::2] == client.eval(CALL, 0, *command)[1::2] == keys
    with connect(served[1].client_port, protocol=3, seconds=60) as new:
        for reply in (ask(new, *command), ask(new.pipeline(), *command).execute()[0]):
            assert [each[b"id"] for each in reply[b"results"]] == keys
        rows, cursor = ask(new, "FT.AGGREGATE", "i", "*", "LOAD", 1, "n", "WITHCURSOR")
        assert (len(rows[b"results"]), cursor) == (count, 0)


def test_a_search_ends_under_writes_that_keep_changing_it(
    served: Cluster, client: redis.Redis
) -> None:
    add(client, "abcdef")
    stop, written = threading.Event(), []

    def write() -> None:
        with connect(served[1].client_port, seconds=60) as own:
            for number, name in enumerate(itertools.cycle("abcdef")):
                written.append(own.hset(f"i:{name}", "n", number))
                if stop.is_set():
                    return

    writer = threading.Thread(target=write)
    writer.start()
    try:
        while len(written) < 100 and writer.is_alive():
            assert found(client, "i") == [*"abcdef"]
    finally:
        stop.set()
        writer.join()
    assert len(written) >= 100


def in_each_context(user: redis.Redis, *command: Any) -> Iterator[object]:
    for send in (
        lambda: ask(user, *command),
        lambda: ask(user.pipeline(), *command).execute()[0],
        lambda: user.eval(CALL, 0, *command),
    ):
        try:
            yield send()
        except redis.ResponseError as error:
            yield "refused" if "required permissions" in str(error) else error


def test_a_user_needs_access_to_all_keys_of_an_index(served: Cluster, client: redis.Redis) -> None:
    add(client, "ab")
    search, drop = ("FT.SEARCH", "i", "*", "NOCONTENT"), ("FT.DROPINDEX", "i", "DD")

    def as_user(rules: str, *command: object) -> list[object]:
        client.execute_command("ACL", "SETUSER", "u", "reset", "on", ">secret", *rules.split())
        with redis.Redis(
            port=served[1].client_port, username="u", password="secret", protocol=2
        ) as user:
            return [*in_each_context(user, *command)]

    for rules in ("+@all ~i:a*", "+@all %W~*", "+@all ~other* (+get ~*)"):
        assert as_user(rules, *search) == ["refused"] * 3
    assert as_user("+@all ~i:a*", "FT.TAGVALS", "i", "t") == ["refused"] * 3
    for rules in ("+@all %R~i:*", "+@all ~other* (+@search ~i*)"):
        assert as_user(rules, *search) == [[2, b"i:a", b"i:b"]] * 3
    assert as_user("+@all %R~*", *drop) == ["refused"] * 3
    assert found(client, "i") == [*"ab"]
    assert as_user("+@all %W~i:*", *drop)[0] == b"OK"
    assert client.dbsize() == 0


def test_a_user_changes_only_the_indexes_and_aliases_of_its_own_keys(
    served: Cluster, client: redis.Redis
) -> None:
    add(client, "ab")
    ask(client, "FT.ALIASADD", "theirs", "i")
    client.execute_command("ACL", "SETUSER", "u", "reset", "on", ">secret", "+@all", "~own:*")
    refused = (
        "FT.DROPINDEX i", "FT.DROPINDEX theirs", "FT.ALTER i SCHEMA ADD z NUMERIC",
        "FT.ALIASADD new i", "FT.ALIASUPDATE new i", "FT.ALIASUPDATE theirs own",
        "FT.ALIASDEL theirs",
    )  # fmt: skip
    allowed = (
        "FT.ALTER own SCHEMA ADD z NUMERIC", "FT.ALIASADD a own", "FT.ALIASUPDATE b own",
        "FT.ALIASUPDATE b a", "FT.ALIASDEL a", "FT.DROPINDEX b",
        "FT.CREATE own PREFIX 1 own: SCHEMA t TAG",
    )  # fmt: skip
    with redis.Redis(
        port=served[1].client_port, username="u", password="secret", protocol=2
    ) as user:
        ask(user, *allowed[-1].split())
        for line in refused:
            assert [*in_each_context(user, *line.split())] == ["refused"] * 3, line
        contexts = [in_each_context(user, *line.split()) for line in allowed]
        assert [*zip(*contexts, strict=True)] == [(b"OK",) * len(allowed)] * 3
        for is_transaction in (False, True):
            pipeline = user.pipeline(is_transaction)
            for line in ("SET own:1 v", "SET own:2 v", *refused, *allowed):
                ask(pipeline, *line.split())
            failed = [isinstance(each, Exception) for each in pipeline.execute(False)[2:]]
            assert failed == [True] * len(refused) + [False] * len(allowed)
        with pytest.raises(redis.ResponseError, match="Unknown Index name"):
            ask(user, "FT.DROPINDEX", "none")
    assert found(client, "theirs") == [*"ab"]


@pytest.mark.parametrize(
    ("rules", "reply"),
    [
        (["~*:own:*"], b"OK"),
        (["%W~[ab]:*"], b"OK"),
        (["~a:*", "(~b:* +@search)"], b"OK"),
        (["~a:*", "(~b:* +get)"], "refused"),
        (["~?:own:", "~?:own:1*", "~[ac]:*"], "refused"),
    ],
)
def test_any_patterns_that_cover_its_keys_let_a_user_change_an_index(
    served: Cluster, client: redis.Redis, rules: list[str], reply: object
) -> None:
    ask(client, "FT.CREATE", "own", "PREFIX", "2", "a:own:", "b:own:", "SCHEMA", "t", "TAG")
    client.execute_command("ACL", "SETUSER", "u", "reset", "on", ">secret", "+@all", *rules)
    with redis.Redis(
        port=served[1].client_port, username="u", password="secret", protocol=2
    ) as user:
        assert [*in_each_context(user, "FT.ALIASUPDATE", "a", "own")] == [reply] * 3
        assert next(in_each_context(user, "FT.DROPINDEX", "own")) == reply


def test_a_tracked_script_leaves_its_transaction_the_access_to_indexes(
    served: Cluster, client: redis.Redis
) -> None:
    add(client, "a")
    with redis.Redis(port=served[1].client_port, protocol=3) as user:
        user.client_tracking_on()
        pipeline = user.pipeline().eval_ro("return 1", 0)
        ask(pipeline, "FT.ALIASADD", "other", "i")
        ask(pipeline, "FT.SEARCH", "i", "*", "NOCONTENT")
        _, added, matches = pipeline.execute()
        assert (added, matches[b"total_results"]) == (b"OK", 1)
        assert user.client_getredir() == 0, "redis-py has retried on a connection without tracking"


def test_a_shard_port_searches_all_groups_and_its_flush_drops_the_index_in_all(
    served: Cluster, client: redis.Redis
) -> None:
    add(client, "abcdefgh")
    ports = [served[1].client_port + 1 + shard for shard in range(2)]
    for port in ports:
        with connect(port) as own:
            assert found(own, "i") == [*"abcdefgh"]
    with connect(max(ports, key=keys_at)) as own:
        own.flushdb()
    assert ask(client, "FT._LIST") == []
    create(client, "i", "t TAG")
    assert len(found(client, "i")) == client.dbsize()


def keys_at(port: int) -> int:
    with connect(port) as own:
        return int(own.dbsize())


def test_indexes_show_in_info_metrics_and_modules(served: Cluster, client: redis.Redis) -> None:
    add(client, "abc")
    wait_for(lambda: client.info("search")["search_indexed_documents"] == 3)
    assert client.info("search")["search_used_memory_indexes"] > 0
    wait_for(lambda: served[1].metric("rafter_search_index_bytes") > 0)
    assert b"search" in [module[b"name"] for module in client.module_list()]


def test_an_index_survives_a_crash_a_resharding_and_a_restore(tmp_path: Path) -> None:
    names, backup = sorted(map(str, range(60))), str(tmp_path / "backup")
    with running_cluster(tmp_path / "first", 1, groups=1) as first:
        wait_for(first[1].has_all_commands)
        with connect(first[1].client_port, seconds=60) as client:
            create(client, "i", "$.t AS t TAG", "ON JSON")
            ask(client, "FT.ALTER", "i", "SCHEMA", "ADD", "$.n", "AS", "n", "NUMERIC")
            ask(client, "FT.ALIASADD", "alias", "i")
            for name in names:
                ask(client, "JSON.SET", f"i:{name}", "$", '{"t":"x","n":1}')
        first[1].kill()
        first[1].start()
        first[1].wait_ready()
        wait_for(first[1].has_all_commands)
        assert cli_passes(first, "reshard", "3")
        with connect(first[1].client_port, seconds=60) as client:
            wait_until_built(client, "alias")
            assert found(client, "alias", "@t:{x} @n:[1]") == names
        assert cli_passes(first, "check")
        assert cli_passes(first, "backup", backup)
    with running_cluster(tmp_path / "second", 1, groups=2) as second:
        wait_for(second[1].has_all_commands)
        assert cli_passes(second, "restore", backup)
        with connect(second[1].client_port, seconds=60) as client:
            wait_until_built(client, "alias")
            assert found(client, "alias", "@t:{x} @n:[1]") == names
            assert information(client, "i")[b"num_docs"] == len(names)
            assert cli_passes(second, "restore", "--replace", backup)
            ask(client, "FT.DROPINDEX", "i")
            create(client, "i", "$.other AS t TAG", "ON JSON")
            done = cli(second, "restore", "--replace", backup)
            assert (done.returncode, b"with another definition" in done.stderr) == (1, True)

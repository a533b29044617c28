"""Commands in scripts and transactions, with one group and with several."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

import msgpack
import pytest
import redis

from rafter_kv.data.state.databases import with_database
from rafter_kv.server.transactions import cross_group as dispatch
from tests.differential.everything import Command
from tests.differential.replies import are_alike_together
from tests.kv.data.state.kit import stored_values
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.kv.random_commands import random_lists
from tests.kv.server.script_effects.kit import NOW_MS
from tests.kv.server.transactions.kit import Client, connected, script

NAMES = [b"key:%d" % number for number in range(12)]


@pytest.fixture(params=[1, 4], ids=["one", "four"])
def client(request: pytest.FixtureRequest) -> Iterator[Any]:
    """A client of so many groups, with twelve keys in database 0 and one in database 3."""
    with connected(request.param) as raw, redis.Redis(port=raw.server.port) as client:
        client.mset(dict.fromkeys(NAMES, 1))
        with redis.Redis(port=raw.server.port, db=3) as other:
            other.set("other", 1)
        yield client


def test_a_script_finds_and_deletes_keys_by_a_pattern(client: Any) -> None:
    """The package limits does so."""
    source = """
        local keys = redis.call('keys', KEYS[1])
        local count = 0
        for i = 1, #keys, 5000 do
            count = count + redis.call('del', unpack(keys, i, math.min(i + 4999, #keys)))
        end
        return count"""
    assert client.eval(source, 1, "key:1*") == 3
    assert sorted(client.keys()) == sorted(set(NAMES) - {b"key:1", b"key:10", b"key:11"})
    assert client.eval(source, 1, "key:1*") == 0


def test_a_script_sees_its_own_changes_among_all_keys(client: Any) -> None:
    source = """
        redis.call('set', 'new', 1)
        redis.call('del', 'key:1', 'key:2', 'nothing')
        local found = redis.call('keys', '*')
        table.sort(found)
        return {redis.call('dbsize'), #found, found[#found], found[2]}"""
    assert client.eval(source, 0) == [11, 11, b"new", b"key:10"]
    assert client.dbsize() == 11


def test_a_script_scans_all_keys_in_steps(client: Any) -> None:
    client.rpush("list", 1)
    source = """
        local place, found = '0', {}
        repeat
            local page = redis.call('scan', place, 'COUNT', 3, unpack(ARGV))
            place = page[1]
            for _, key in ipairs(page[2]) do found[#found + 1] = key end
        until place == '0'
        return found"""
    assert sorted(client.eval(source, 0)) == sorted([*NAMES, b"list"])
    assert client.eval(source, 0, "TYPE", "list") == [b"list"]
    assert client.eval(source, 0, "MATCH", "l*") == [b"list"]


def test_a_script_flushes_a_database_and_writes_to_it_again(client: Any) -> None:
    source = """
        redis.call('set', 'before', 1)
        redis.call('flushdb')
        redis.call('set', 'after', 1)
        return {redis.call('dbsize'), redis.call('randomkey'), redis.call('exists', 'key:1')}"""
    assert client.eval(source, 0) == [1, b"after", 0]
    assert client.keys() == [b"after"]
    assert client.info("keyspace")["db0"]["keys"] == 1
    assert client.eval("redis.call('select', 3) return redis.call('keys', '*')", 0) == [b"other"]


def test_flushall_in_a_script_removes_the_keys_of_all_databases(client: Any) -> None:
    source = "redis.call('flushall') redis.call('set', 'after', 1) redis.call('select', 3) "
    assert client.eval(source + "return redis.call('dbsize')", 0) == 0
    assert client.keys() == [b"after"]
    assert client.eval("redis.call('select', 3) return redis.call('dbsize')", 0) == 0


def test_the_empty_pattern_is_that_of_the_empty_name(client: Any) -> None:
    source = "return {redis.call('dbsize'), redis.call('keys', '')}"
    assert client.eval(source, 0) == [12, []]
    client.set("", 1)
    assert client.eval(source, 0) == [13, [b""]]


@pytest.mark.slow
def test_a_random_key_is_any_key(client: Any) -> None:
    source = "return redis.call('randomkey')"
    found = {client.eval(source, 0) for _ in range(40)}
    assert len(found) > 3
    assert found <= {*NAMES}
    client.flushdb()
    assert client.eval(source, 0) is None


def test_a_transaction_has_all_keys_beside_commands_of_several_groups(client: Any) -> None:
    pipeline = client.pipeline()
    pipeline.rename("key:1", "renamed").keys("*1").dbsize().set("new", 1).dbsize()
    pipeline.eval("return redis.call('del', ARGV[1])", 0, "key:2").dbsize()
    assert pipeline.execute() == [True, [b"key:11"], 12, True, 13, 1, 12]
    pipeline.rename("renamed", "key:1").flushdb().set("last", 1).randomkey()
    assert pipeline.execute() == [True, True, True, b"last"]
    assert client.keys() == [b"last"]


def test_too_many_keys_to_copy_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dispatch, "COPIED_KEYS_MAX", 20)
    with serving(FakeFrontEnd(4)) as server, redis.Redis(port=server.port) as client:
        client.rpush("ids", *range(100))
        with pytest.raises(redis.ResponseError, match="needs too many keys"):
            client.sort("ids", by="weight:*")
        assert client.sort("ids", by="none", start=0, num=1, get="name:*") == [None]


def test_a_script_swaps_databases(client: Any) -> None:
    assert client.eval("redis.call('swapdb', 0, 3) return redis.call('dbsize')", 0) == 1
    assert client.keys() == [b"other"]


CALL_ALL = """
    local results = {}
    for at, command in ipairs(cmsgpack.unpack(ARGV[1])) do
        results[at] = redis.pcall(unpack(command))
    end
    return results"""


def in_script(client: Client, commands: list[Command]) -> bytes:
    return client.command(*script(CALL_ALL, "k1", msgpack.packb(commands, use_bin_type=False)))


def in_multi(client: Client, commands: list[Command]) -> bytes:
    client.pipeline("MULTI", *commands)
    return client.command(b"EXEC")


def data_of(client: Client) -> dict[tuple[int, bytes], object]:
    """Return the DUMP and the deadline of each key."""
    client.run("PING")
    return {
        (number, key): (
            client.front.execute(group, with_database(number, [b"DUMP", key]), 0),
            keyspace.deadline_ms(key),
        )
        for group, databases in client.front.databases.items()
        for number, keyspace in databases.numbered()
        if keyspace.key_count
        for key in stored_values(keyspace)
    }


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("execute", [in_script, in_multi])
def test_random_commands_have_the_same_replies_and_data_on_one_group_and_on_four(
    execute: Callable[[Client, list[Command]], bytes], seed: int
) -> None:
    with connected(1) as one, connected(4) as four:
        one.lanes.fixed_ms = four.lanes.fixed_ms = NOW_MS
        for commands in random_lists(seed, 15):
            for client in (one, four):
                client.pipeline("SELECT 0", "FLUSHALL")
            for begin in range(0, len(commands), 12):
                # The SUNION makes it a job of the coordinator.
                part = [*commands[begin : begin + 12], (b"SUNION", b"a", b"b")]
                assert are_alike_together(part, execute(four, part), execute(one, part)), part
                assert data_of(four) == data_of(one), part

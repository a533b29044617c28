from typing import Any

import pytest
import redis

from rafter_kv.slots import group_by_slot, slot_of
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient

GROUPS = 7
_table = group_by_slot(GROUPS)
KEYS = [b"key:%d" % number for number in range(40)]


def group_of(key: bytes) -> int:
    return _table[slot_of(key)]


def test_commands_of_many_keys_are_split_by_group_and_joined_again() -> None:
    assert len({group_of(key) for key in KEYS}) == GROUPS
    front_end = FakeFrontEnd(GROUPS)
    with serving(front_end) as server, redis.Redis(port=server.port, protocol=2) as client:
        for key in KEYS:
            client.set(key, b"value of " + key)
        absent = [b"absent:%d" % number for number in range(20)]
        mixed = [key for pair in zip(KEYS, absent, strict=False) for key in pair]
        front_end.submitted.clear()
        expected = [b"value of " + key if key in KEYS else None for key in mixed]
        assert client.mget(mixed) == expected
        parts = [each for each in front_end.submitted if each[1][0] != b"RAFTER.VERSION"]
        assert len(parts) == len({group_of(key) for key in mixed})
        for group, command, is_write in parts:
            assert not is_write
            assert {group_of(key) for key in command[1:]} == {group}
        assert client.exists(*mixed, KEYS[0]) == 21
        assert client.touch(*mixed) == 20
        assert client.delete(*mixed) == 20
        assert client.unlink(*KEYS) == 20
        assert client.dbsize() == 0


def test_a_partly_executed_command_is_not_reported_as_unexecuted() -> None:
    front_end = FakeFrontEnd(GROUPS)
    front_end.failure = "-CLUSTERDOWN No Raft leader; nothing was executed"
    front_end.failing_groups = {group_of(KEYS[0])}
    other = next(key for key in KEYS if group_of(key) != group_of(KEYS[0]))
    with serving(front_end) as server, RawClient(server.port) as client:
        for name in (b"DEL", b"UNLINK"):
            assert client.command(name, KEYS[0], other).startswith(b"-TIMEOUT ")
        assert client.command(b"FLUSHALL").startswith(b"-TIMEOUT ")
        for name in (b"EXISTS", b"TOUCH", b"MGET"):
            assert client.command(name, KEYS[0], other).startswith(b"-CLUSTERDOWN ")
        assert client.command(b"DEL", KEYS[0]).startswith(b"-CLUSTERDOWN ")


def test_keys_of_one_group_go_as_one_command() -> None:
    front_end = FakeFrontEnd(GROUPS)
    with serving(front_end) as server, RawClient(server.port) as client:
        client.command(b"MGET", b"{t}a", b"{t}b", b"{t}a")
        assert [command for _, command, _ in front_end.submitted] == [
            [b"MGET", b"{t}a", b"{t}b", b"{t}a"]
        ]


def test_mset_of_several_groups_is_a_transaction() -> None:
    front_end = FakeFrontEnd(GROUPS)
    one, other = KEYS[0], next(key for key in KEYS if group_of(key) != group_of(KEYS[0]))
    same = next(key for key in KEYS[1:] if group_of(key) == group_of(one))
    with serving(front_end) as server, RawClient(server.port) as client:
        assert client.command(b"MSET", one, b"1", other, b"2") == b"+OK\r\n"
        assert client.command(b"MSETNX", one, b"3", other, b"3") == b":0\r\n"
        assert front_end.submitted == [], "nothing goes to a group alone"
        assert client.command(b"MGET", one, other) == b"*2\r\n$1\r\n1\r\n$1\r\n2\r\n"
        assert client.command(b"MSET", one, b"1", same, b"2") == b"+OK\r\n"


def test_a_wrong_number_of_pairs_in_mset_is_an_error() -> None:
    other = next(key for key in KEYS if group_of(key) != group_of(b"a"))
    with serving(FakeFrontEnd(GROUPS)) as server, RawClient(server.port) as client:
        for last in (b"a", other):
            assert client.command(b"MSET", b"a", b"1", last) == (
                b"-ERR wrong number of arguments for 'mset' command\r\n"
            )


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, 3, 1000])
def test_a_scan_walks_every_group_and_finds_every_key(count: int) -> None:
    with serving(FakeFrontEnd(GROUPS)) as server, redis.Redis(port=server.port) as client:
        for key in KEYS:
            client.set(key, 1)
        assert sorted(client.scan_iter(count=count)) == sorted(KEYS)
        assert sorted(client.scan_iter("key:1*", count=count)) == sorted(
            key for key in KEYS if key.startswith(b"key:1")
        )
        assert sorted(client.keys("*")) == sorted(KEYS)
        assert client.flushall()
        assert list(client.scan_iter()) == []


@pytest.mark.parametrize("groups", [1, GROUPS])
def test_sort_looks_up_keys_wherever_they_are(groups: int) -> None:
    with serving(FakeFrontEnd(groups)) as server, redis.Redis(port=server.port) as client:
        client.rpush("ids", 1, 2, 3)
        client.mset({"weight:1": 9, "weight:2": 5, "weight:3": 7, "name:1": "a", "name:3": "c"})
        client.hset("row:2", "name", "b")
        assert client.sort("ids", by="weight:*", get=["#", "name:*", "row:*->name"]) == [
            b"2", None, b"b", b"3", b"c", None, b"1", b"a", None
        ]  # fmt: skip
        assert client.sort("ids", by="weight:*", get="name:*", store="sorted") == 3
        assert client.lrange("sorted", 0, -1) == [b"", b"c", b"a"]
        pipeline: Any = client.pipeline()
        pipeline.set("weight:2", 10).sort("ids", by="weight:*").set("weight:2", 0)
        assert pipeline.execute() == [True, [b"3", b"1", b"2"], True]


def test_sort_stays_in_the_group_of_the_list_if_all_keys_are_there() -> None:
    front = FakeFrontEnd(GROUPS)
    with serving(front) as server, RawClient(server.port) as client:
        client.command(b"RPUSH", b"{t}ids", b"1", b"2")
        client.command(b"MSET", b"{t}w_1", b"9", b"{t}w_2", b"3")
        assert client.command(b"SORT", b"{t}ids", b"BY", b"{t}w_*", b"GET", b"{t}w_*") == (
            b"*2\r\n$1\r\n3\r\n$1\r\n9\r\n"
        )
        assert client.command(b"SORT_RO", b"{t}ids", b"BY", b"none", b"GET", b"#")[:2] == b"*2"
        assert front.submitted[-1][1][0] == b"SORT_RO"

"""Commands of thousands of members: the parts answer and leave what the whole command would."""

from __future__ import annotations

import sys
from collections.abc import Callable
from itertools import pairwise

import pytest

from rafter_core.slices import STEPS_PER_TURN, Slices
from rafter_kv.data.command_spec import Joining, Routing
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.snapshots import collection_digest
from rafter_kv.resp.reply_encoding import encode
from rafter_kv.results import CommandError, Result
from rafter_kv.server.dispatch.splitter import (
    ARGUMENTS_PER_PART_MAX,
    LONG_PART_ARGUMENTS_MAX,
    LargeGather,
    Split,
)
from tests.daemon.fakes import FakeConnection
from tests.kv.fake_front_end import FakeFrontEnd, serving
from tests.support.raw_client import RawClient

COUNT = 3001
MEMBERS = [b"m:%d" % (at * 7 % 2500) + b"." * (at % 2 * 1200) for at in range(COUNT)]
"""All have more bytes than a long part may have, and so do the first 2,000."""
PAIRS = [word for member in MEMBERS for word in (member, b"v" + member)]
SCORES = [word for at, member in enumerate(MEMBERS) for word in (b"%d.5" % (at % 91), member)]
PLACES = [
    word
    for at, member in enumerate(MEMBERS)
    for word in (b"%d.25" % (at % 170), b"%d" % (at % 80), member)
]
IDS = [b"%d-0" % (number + 1) for number in range(COUNT)]

COMMANDS: dict[str, list[list[bytes]]] = {
    "hash": [
        [b"HSET", b"k", *PAIRS],
        [b"HMSET", b"k", *PAIRS],
        [b"HMGET", b"k", b"none", *MEMBERS],
        [b"HDEL", b"k", *MEMBERS[:2000]],
        [b"HMGET", b"k", *MEMBERS],
        [b"SADD", b"k", *MEMBERS],
        [b"HDEL", b"k", *MEMBERS],
        [b"EXISTS", b"k"],
    ],
    "odd hash": [[b"HSET", b"k", *PAIRS, b"f"], [b"HMSET", b"k", *PAIRS, b"f"], [b"EXISTS", b"k"]],
    "list": [
        [b"LPUSHX", b"k", *MEMBERS],
        [b"RPUSH", b"k", *MEMBERS],
        [b"LPUSH", b"k", *MEMBERS],
        [b"RPUSHX", b"k", *MEMBERS],
        [b"LPUSHX", b"k", *MEMBERS],
    ],
    "set": [
        [b"SADD", b"k", *MEMBERS],
        [b"SADD", b"k", *MEMBERS, b"one more"],
        [b"SMISMEMBER", b"k", b"none", *MEMBERS],
        [b"SREM", b"k", *MEMBERS[:2000]],
        [b"SMISMEMBER", b"k", *MEMBERS],
        [b"RPUSH", b"k", *MEMBERS],
    ],
    "sorted set": [
        [b"ZADD", b"k", *SCORES],
        [b"ZADD", b"k", b"xx", b"GT", b"CH", *reversed(MEMBERS)],
        [b"ZADD", b"k", b"XX", b"CH", *SCORES[2:], b"7", b"none"],
        [b"ZMSCORE", b"k", b"none", *MEMBERS],
        [b"ZADD", b"k", *SCORES, b"x", b"no score"],
        [b"ZADD", b"k", *SCORES, b"1"],
        [b"ZADD", b"k", b"INCR", *SCORES],
        [b"ZADD", b"k", b"INCR", b"INCR", *SCORES],
        [b"ZADD", b"k", b"NX", b"XX", *SCORES],
        [b"GEOHASH", b"k", *MEMBERS],
        [b"ZREM", b"k", *MEMBERS[:2000]],
        [b"ZMSCORE", b"k", *MEMBERS],
    ],
    "places": [
        [b"GEOADD", b"k", *PLACES],
        [b"GEOADD", b"k", b"CH", b"XX", *PLACES[3:]],
        [b"GEOADD", b"k", *PLACES, b"1", b"2"],
        [b"GEOADD", b"k", *PLACES, b"181", b"2", b"m"],
        [b"GEOPOS", b"k", *MEMBERS, b"none"],
        [b"GEOHASH", b"k", *MEMBERS, b"none"],
    ],
    "hyperloglog": [
        [b"PFADD", b"k", *MEMBERS],
        [b"PFADD", b"k", *MEMBERS],
        [b"PFADD", b"k", *MEMBERS, *IDS],
        [b"PFCOUNT", b"k"],
    ],
    "stream": [
        [b"XDEL", b"k", *IDS],
        [b"XADD", b"k", b"5-0", b"f", b"v"],
        [b"XADD", b"k", b"2900-0", b"f", b"v"],
        [b"XGROUP|CREATE", b"CREATE", b"k", b"g", b"0"],
        [b"XREADGROUP", b"GROUP", b"g", b"c", b"STREAMS", b"k", b">"],
        [b"XACK", b"k", b"g", *IDS, b"x"],
        [b"XACK", b"k", b"none", *IDS, b"x"],
        [b"XACK", b"k", b"g", *IDS],
        [b"XDEL", b"k", *IDS, b"x"],
        [b"XDEL", b"k", *IDS],
        [b"XLEN", b"k"],
    ],
}


def _execute(keyspace: KeySpace, command: list[bytes]) -> Result:
    operation = DATA_COMMANDS[command[0]].operation
    assert operation is not None
    try:
        return operation(keyspace, command, 1)
    except CommandError as error:
        return error.line


def _state(keyspace: KeySpace) -> object:
    value = keyspace.look_at(b"k", 1)
    return value if value is None or isinstance(value, bytes) else collection_digest(value, 0)


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("name", COMMANDS)
def test_thousands_of_members_do_what_the_whole_command_would(name: str, protocol: int) -> None:
    front_end = FakeFrontEnd(1)
    whole = Databases().first
    with serving(front_end) as server, RawClient(server.port) as client:
        client.command(b"HELLO", b"%d" % protocol)
        for command in COMMANDS[name]:
            if len(command) <= ARGUMENTS_PER_PART_MAX:
                _execute(front_end.keyspaces[1], command)
                _execute(whole, command)
                continue
            expected = encode(_execute(whole, command), protocol)
            assert client.command(*command) == expected, command[:4]
            assert _state(front_end.keyspaces[1]) == _state(whole)
    for _, part, _ in front_end.submitted:
        division = DATA_COMMANDS[part[0]].division
        if division is not None and division.is_incremental:
            assert sum(map(len, part[2:])) <= 1 << 20
        else:
            assert len(part) <= ARGUMENTS_PER_PART_MAX
    assert front_end.errors == []


def test_each_command_that_may_be_divided_is_compared() -> None:
    divided = {name for name, spec in DATA_COMMANDS.items() if spec.division is not None}
    assert divided == {
        command[0]
        for commands in COMMANDS.values()
        for command in commands
        if len(command) > ARGUMENTS_PER_PART_MAX
    }
    assert all(DATA_COMMANDS[name].routing is Routing.KEY for name in divided)


def test_the_parts_are_executed_together_and_in_turns_of_the_loop() -> None:
    front_end = FakeFrontEnd()
    with serving(front_end) as server, RawClient(server.port) as client:
        client.command(b"SELECT", b"3")
        turns = front_end.slice_turns
        assert client.command(b"SADD", b"k", *MEMBERS) == b":2500\r\n"
        assert front_end.slice_turns - turns >= COUNT // STEPS_PER_TURN
        ((_, commands),) = front_end.together
        assert [member for command in commands[1:-1] for member in command[3:]] == MEMBERS


@pytest.mark.slow
def test_a_command_that_yields_by_itself_has_long_parts() -> None:
    front_end = FakeFrontEnd()
    members = [b"%d" % number for number in range(LONG_PART_ARGUMENTS_MAX)]
    with serving(front_end) as server, RawClient(server.port) as client:
        assert client.command(b"SADD", b"k", *members[:5000]) == b":5000\r\n"
        assert [len(command) for _, command, _ in front_end.submitted] == [5002]
        expected = encode([1] * 5000 + [0] * (len(members) - 5000), 2)
        assert client.command(b"SMISMEMBER", b"k", *members) == expected
        ((_, (first, second)),) = front_end.together
        assert len(second) <= ARGUMENTS_PER_PART_MAX < len(first) <= LONG_PART_ARGUMENTS_MAX


def test_commands_after_one_with_many_members_take_effect_after_it() -> None:
    with serving() as server, RawClient(server.port) as client:
        words = b"".join(b"$%d\r\n%b\r\n" % (len(member), member) for member in MEMBERS)
        client.send(b"SADD k m:0\r\n*%d\r\n$4\r\nSREM\r\n$1\r\nk\r\n%b" % (COUNT + 2, words))
        client.send(b"EXISTS k\r\nSADD k m:0\r\n")
        assert [client.reply() for _ in range(4)] == [b":1\r\n", b":1\r\n", b":0\r\n", b":1\r\n"]


def test_the_parts_of_a_command_that_is_answered_are_freed_over_many_turns() -> None:
    turns: list[Callable[[], None]] = []
    front_end = FakeFrontEnd(1)
    front_end.slices = Slices(turns.append, front_end.errors.append)
    member = bytes(40)
    slot = FakeConnection().slot()
    parts = [[b"SADD", b"k", *[member] * 254] for _ in range(100)]
    split = Split(Joining.SUM)
    split.by_group[1] = parts
    gather = LargeGather(slot, 0, split, True, front_end.slices)
    del parts
    gather.replies = [1] * 100
    gather.complete()
    assert slot.replies == [100]
    counts = [sys.getrefcount(member)]
    while turns:
        turns.pop()()
        counts.append(sys.getrefcount(member))
    assert counts[0] - counts[-1] > 90 * 254
    assert max(before - after for before, after in pairwise(counts)) <= STEPS_PER_TURN

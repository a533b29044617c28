"""RAFTER.LOAD has the effect of SET and RESTORE, and stores nothing that is invalid."""

from __future__ import annotations

import math
import random
from typing import Any

import msgspec
import pytest

from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.machine.wall_times import in_group_time
from rafter_kv.data.rdb.short_keys import SHORT_BYTES_MAX, ShortKeys, plain_of, short_value
from rafter_kv.data.rdb.values import HashData, ListData, SetData, SortedSetData, Value
from rafter_kv.data.state.event_sink import EventSink
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import LongCommand, Result
from rafter_kv.tools.importing.import_commands import Command, loading, whole_key
from tests.kv.data.state.kit import run
from tests.kv.tools.importing.imports import random_value

NOW_MS = 1000
encode = msgspec.msgpack.encode


def execute(keyspace: KeySpace, *command: bytes | str | int) -> Result:
    words = [word if isinstance(word, bytes) else str(word).encode() for word in command]
    result = OPERATIONS[words[0]](keyspace, words, NOW_MS)
    return result.whole() if isinstance(result, LongCommand) else result


def seen(commands: list[Command], keys: list[bytes]) -> list[object]:
    """Return the events of commands, and what clients can then tell about some keys."""
    keyspace, found = KeySpace(), list[object]()
    keyspace.observe(EventSink(lambda *event: found.append(event), NOW_MS))
    for command in commands:
        execute(keyspace, *command)
    for key in keys:
        found += [execute(keyspace, name, key) for name in (b"RAFTER.DUMP", b"PEXPIRETIME")]
        found.append(execute(keyspace, b"OBJECT|ENCODING", b"ENCODING", key))
    return found


@pytest.mark.slow
@pytest.mark.parametrize("replace", [False, True])
@pytest.mark.parametrize("seed", range(3))
def test_it_has_the_effect_of_a_command_for_each_key(seed: int, replace: bool) -> None:
    draw, short, commands = random.Random(seed), ShortKeys(0), []
    keys = [b"key:%d" % number for number in range(100)]
    for key in draw.choices(keys, k=200):
        value, expires_ms = random_value(draw), draw.choice((None, None, NOW_MS, 5000, 1 << 62))
        if short.add(key, expires_ms, short_value(value)):
            assert plain_of(short.value_at(len(short) - 1)) == value
            commands.append(whole_key(key, value, expires_ms, replace))
    assert 100 < len(short) < 200
    assert seen(loading(short, replace), keys) == seen(commands, keys)


def test_the_reply_tells_what_became_of_each_key() -> None:
    keyspace = KeySpace()
    words = (b"a", 0, b"$1", b"a", 0, b"$2", b"b", 0, b"?", b"c", 0, b"$")
    assert execute(keyspace, b"RAFTER.LOADNX", *words) == [1, 0, -1, 1]
    assert run(keyspace, b"MGET a b c") == [b"1", None, b""]
    assert execute(keyspace, b"RAFTER.LOAD", *words) == [1, 1, -1, 1]
    assert run(keyspace, b"GET a") == b"2"
    assert "wrong number" in str(execute(keyspace, b"RAFTER.LOAD", b"d", 0, b"$1", b"e"))
    assert keyspace.key_count == 2


INVALID = {
    "nothing": b"",
    "no content": b"l",
    "an unknown type": b"x" + encode([b"a"]),
    "no members": b"l" + encode([]),
    "no array": b"l" + encode(b"a"),
    "cut off": b"l" + encode([b"abc"])[:-1],
    "bytes behind the array": b"l" + encode([b"a"]) + b"\0",
    "a longer encoding": b"l\xdc\x00\x01\xc4\x01a",
    "billions of items": b"l\xdd\xff\xff\xff\xff",
    "text": b"l" + encode(["YWJj"]),
    "a number": b"s" + encode([1]),
    "deep nesting": b"l" + b"\x91" * 8000,
    "a member twice": b"s" + encode([b"a", b"a"]),
    "a field twice": b"h" + encode([b"a", b"1", b"a", b"2"]),
    "a field without a value": b"h" + encode([b"a", b"1", b"b"]),
    "a scored member twice": b"z" + encode([b"a", 1.0, b"a", 2.0]),
    "a member without a score": b"z" + encode([b"a", 1.0, b"b"]),
    "a score as a member": b"z" + encode([1.0, 1.0]),
    "a string as a score": b"z" + encode([b"a", b"1"]),
    "an integer as a score": b"z" + encode([b"a", 1]),
    "NaN": b"z" + encode([b"a", math.nan]),
    "a long scored member": b"z" + encode([bytes(65), 1.0]),
    "many members": b"l" + encode([b""] * 513),
    "a long string": b"$" + bytes(SHORT_BYTES_MAX),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", INVALID)
def test_an_invalid_value_leaves_its_key_alone(name: str) -> None:
    keyspace = KeySpace()
    assert execute(keyspace, b"RAFTER.LOAD", b"k", 0, b"$old", b"k", 0, INVALID[name]) == [1, -1]
    assert run(keyspace, b"GET k") == b"old"


@pytest.mark.parametrize("time", [b"", b"-1", b"01", b"1.5", b"%d" % (1 << 63)])
def test_an_invalid_time_is_refused(time: bytes) -> None:
    assert execute(KeySpace(), b"RAFTER.LOAD", b"k", time, b"$1") == [-1]


@pytest.mark.slow
def test_a_damaged_value_is_refused_or_stored_as_restore_would() -> None:
    draw, accepted = random.Random(1), 0
    samples: list[Value] = [
        ListData([b"1", b"b"]),
        SetData([b"1", b"2", b"3"]),
        HashData({b"a": b"1", b"b": b"2"}),
        SortedSetData({b"1": 1.0, b"2": math.inf, b"3": 0.0}),
    ]
    for _ in range(2000):
        damaged = bytearray(short_value(draw.choice(samples)) or b"")
        damaged[draw.randrange(len(damaged))] = draw.randrange(256)
        command: Any = [b"RAFTER.LOAD", b"k", 0, bytes(damaged)]
        if execute(KeySpace(), *command) == [1]:
            accepted += 1
            own = whole_key(b"k", plain_of(bytes(damaged)), None, replace=True)
            assert seen([command], [b"k"]) == seen([own], [b"k"])
    assert 200 < accepted < 1800


def test_deadlines_are_moved_to_the_time_of_the_group() -> None:
    command = b"RAFTER.LOAD 1 0 $1 2 7000 $2 3 x $3".split()
    assert in_group_time(command, 500) == b"RAFTER.LOAD 1 0 $1 2 7500 $2 3 x $3".split()
    without = command[:4]
    assert in_group_time(without, 500) is without

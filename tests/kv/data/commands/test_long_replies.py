"""Long replies are built in pages, and reflect the collection at the time of the command."""

from __future__ import annotations

from typing import Any

import pytest

from rafter_core.slices import finish
from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.collection import Collection
from rafter_kv.results import (
    MAP,
    PAGE_BYTES,
    PAGE_VALUES,
    PAIRS,
    SET,
    LongCommand,
    PagedArray,
    Result,
)

COUNT = 9001
_NAMES = [b"m:%d" % (number * 7919 % COUNT) for number in range(COUNT)]
FILLING: dict[bytes, list[list[bytes]]] = {
    b"hash": [[b"HSET", b"hash", name, b"v" + name] for name in _NAMES],
    b"list": [[b"RPUSH", b"list", *_NAMES]],
    b"set": [[b"SADD", b"set", *_NAMES]],
    b"zset": [[b"ZADD", b"zset", b"%d" % (at % 99), name] for at, name in enumerate(_NAMES)],
    b"stream": [[b"XADD", b"stream", b"%d-1" % (at + 1), b"f", b"v"] for at in range(COUNT)],
}
CHANGES: dict[bytes, list[list[bytes]]] = {
    b"hash": [[b"HSET", b"hash", b"m:1", b"new", b"more", b""], [b"HDEL", b"hash", *_NAMES[5000:]]],
    b"list": [[b"LPUSH", b"list", b"new"], [b"LSET", b"list", b"4000", b"new"], [b"RPOP", b"list"]],
    b"set": [[b"SADD", b"set", b"new"], [b"SREM", b"set", *_NAMES[3:]]],
    b"zset": [[b"ZADD", b"zset", b"-1", b"m:1", b"7", b"new"], [b"ZREM", b"zset", *_NAMES[9:]]],
    b"stream": [[b"XDEL", b"stream", b"5000-1"], [b"XTRIM", b"stream", b"MAXLEN", b"10"]],
}
_ENTRIES = sorted((float(at % 99), name) for at, name in enumerate(_NAMES))
_MIDDLE = [entry for entry in _ENTRIES if 1 <= entry[0] <= 97]
_STREAM: list[Result] = [[b"%d-1" % (at + 1), [b"f", b"v"]] for at in range(COUNT)]
READS: list[tuple[bytes, str, list[Any]]] = [
    (b"HGETALL hash", MAP, [word for name in _NAMES for word in (name, b"v" + name)]),
    (b"HKEYS hash", "", [*_NAMES]),
    (b"HVALS hash", "", [b"v" + name for name in _NAMES]),
    (b"SMEMBERS set", SET, [*_NAMES]),
    (b"LRANGE list 0 -1", "", [*_NAMES]),
    (b"LRANGE list 700 -700", "", [*_NAMES[700:-699]]),
    (b"ZRANGE zset 0 -1", "", [name for _, name in _ENTRIES]),
    (
        b"ZRANGE zset 5 -5 REV WITHSCORES",
        PAIRS,
        [word for score, name in _ENTRIES[::-1][5:-4] for word in (name, score)],
    ),
    (
        b"ZRANGEBYSCORE zset 1 97 WITHSCORES LIMIT 3 8000",
        PAIRS,
        [word for score, name in _MIDDLE[3:8003] for word in (name, score)],
    ),
    (b"ZREVRANGEBYSCORE zset 97 1", "", [name for _, name in reversed(_MIDDLE)]),
    (b"XRANGE stream - +", "", _STREAM),
    (b"XRANGE stream 7 + COUNT 5000", "", _STREAM[6:5006]),
    (b"XREVRANGE stream 8990 -", "", _STREAM[8989::-1]),
]


def _run(keyspace: KeySpace, command: list[bytes]) -> Result:
    result = OPERATIONS[command[0]](keyspace, command, 1)
    return finish(result.executed()) if isinstance(result, LongCommand) else result


def _filled(key: bytes) -> KeySpace:
    keyspace = Databases().first
    for command in FILLING[key]:
        _run(keyspace, command)
    return keyspace


def _value(keyspace: KeySpace, key: bytes) -> Collection:
    value = keyspace.look_at(key, 1)
    assert isinstance(value, Collection)
    return value


@pytest.mark.slow
@pytest.mark.parametrize(("read", "mark", "expected"), READS, ids=lambda item: str(item)[:40])
def test_a_long_reply_is_consistent_despite_concurrent_writes(
    read: bytes, mark: str, expected: list[Any]
) -> None:
    command = read.split()
    key = command[1]
    keyspace = _filled(key)
    reply = _run(keyspace, command)
    assert isinstance(reply, PagedArray)
    assert reply.mark == mark
    values = next(reply.pages())
    before = _value(keyspace, key)
    for change in CHANGES[key]:
        _run(keyspace, change)
    assert _value(keyspace, key) is not before
    for portion in reply.pages():
        values += portion
    if key in (b"hash", b"set"):  # these have an order of their own
        values, expected = sorted(values), sorted(expected)
    assert values == expected
    assert before.readers == 0


def test_a_collection_changes_in_place_when_its_long_replies_are_made() -> None:
    keyspace = _filled(b"set")
    value = _value(keyspace, b"set")
    replies = [_run(keyspace, [b"SMEMBERS", b"set"]) for _ in range(2)]
    for reply in replies:
        assert value.readers
        assert isinstance(reply, PagedArray)
        values = reply.whole()
        assert isinstance(values, list)
        assert len(values) == COUNT + 1
    _run(keyspace, [b"SADD", b"set", b"new"])
    assert _value(keyspace, b"set") is value


@pytest.mark.slow
def test_sorted_sets_keep_their_order_when_they_change_beside_a_long_reply() -> None:
    keyspace = _filled(b"zset")
    reply = _run(keyspace, [b"ZRANGE", b"zset", b"0", b"-1"])
    assert isinstance(reply, PagedArray)
    _run(keyspace, [b"ZADD", b"zset", b"-5", b"first", b"500", b"last"])
    assert _run(keyspace, [b"ZRANGE", b"zset", b"0", b"0"]) == [b"first"]
    assert _run(keyspace, [b"ZRANGE", b"zset", b"-1", b"-1"]) == [b"last"]
    assert _run(keyspace, [b"ZRANK", b"zset", b"last"]) == COUNT + 1
    values = reply.whole()
    assert isinstance(values, list)
    assert len(values) == COUNT


@pytest.mark.slow
def test_portions_are_small_and_divide_no_pair() -> None:
    keyspace = _filled(b"hash")
    for field in range(30):
        _run(keyspace, [b"HSET", b"hash", b"large:%d" % field, bytes(PAGE_BYTES // 3)])
    reply = _run(keyspace, [b"HGETALL", b"hash"])
    assert isinstance(reply, PagedArray)
    portions = list(reply.pages())
    assert all(len(portion) % 2 == 0 for portion in portions)
    assert max(map(len, portions)) <= PAGE_VALUES
    assert max(sum(map(len, portion)) for portion in portions) < 2 * PAGE_BYTES


def test_few_large_values_make_a_long_reply_too() -> None:
    keyspace = Databases().first
    for _ in range(5):
        _run(keyspace, [b"RPUSH", b"list", bytes(PAGE_BYTES)])
    assert isinstance(_run(keyspace, [b"LRANGE", b"list", b"0", b"-1"]), PagedArray)
    assert isinstance(_run(keyspace, [b"LRANGE", b"list", b"0", b"1"]), list)

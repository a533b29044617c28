"""DUMP and RESTORE, beside a real redis-server and between both."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from rafter_kv.data.commands.arguments import INTEGER_MAX
from rafter_kv.data.commands.dump import dump_, restore
from rafter_kv.data.rdb.checksum import crc64
from rafter_kv.data.rdb.payload import dump
from rafter_kv.data.state.keyspace import LEVEL_3_VALUE_BYTES_MAX, KeySpace
from rafter_kv.data.values.long_string import LongString
from rafter_kv.data.values.packed_collection import PackedCollection
from rafter_kv.results import LongCommand
from tests.differential.dumping import ABSOLUTE, OTHER, RESTORE
from tests.kv.differential import Pair


@pytest.mark.slow
@settings(max_examples=150, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(st.one_of(RESTORE, ABSOLUTE, OTHER), min_size=5, max_size=40))
def test_restore_answers_as_that_of_redis(pair: Pair, commands: list[tuple[bytes, ...]]) -> None:
    pair.clear()
    pair.run(commands)


MADE = {
    b"string": [b"SET", b"string", bytes(range(256)) * 10],
    b"number": [b"SET", b"number", b"-12345"],
    b"hash": [b"HSET", b"hash", *(b"%d" % number for number in range(2000))],
    b"stream": [b"XADD", b"stream", b"5-1", b"field", b"value", b"field", b""],
    b"without entries": [b"XGROUP", b"CREATE", b"without entries", b"group", b"0", b"MKSTREAM"],
    b"small": [b"HSET", b"small", b"a", b"1", b"", b"x" * 60],
    b"list": [b"RPUSH", b"list", *(b"%d" % number for number in range(2000)), b"x" * 9000],
    b"set": [b"SADD", b"set", *(b"%d" % number for number in range(2000))],
    b"sorted": [b"ZADD", b"sorted", b"1.5", b"a", b"-inf", b"b", b"3", b"7"],
    b"many": [b"ZADD", b"many", *(b"%d" % (number // 2) for number in range(2000))],
    b"numbers": [b"SADD", b"numbers", b"1", b"-70000", b"5"],
}
READ = {
    b"SET": [b"GET"],
    b"HSET": [b"HGETALL"],
    b"SADD": [b"SMEMBERS"],
    b"RPUSH": [b"LRANGE", b"0", b"-1"],
    b"XADD": [b"XRANGE", b"-", b"+"],
    b"XGROUP": [b"XLEN"],
    b"ZADD": [b"ZRANGE", b"0", b"-1", b"WITHSCORES"],
}


@pytest.mark.slow
@pytest.mark.parametrize("key", MADE)
def test_keys_move_in_both_directions(pair: Pair, key: bytes) -> None:
    pair.clear()
    pair.run([MADE[key]])
    ours = pair.ours([b"DUMP", key])
    theirs = pair.theirs([b"DUMP", key])
    assert isinstance(ours, bytes)
    pair.run([[b"RESTORE", b"from us", b"0", ours], [b"RESTORE", b"from them", b"0", theirs]])
    name, *options = READ[MADE[key][0]]
    pair.run([[name, b"from us", *options], [name, b"from them", *options]])
    assert pair.ours([b"DUMP", b"from us"]) == ours


@pytest.mark.slow
def test_a_string_that_is_too_long_when_decompressed_is_refused(pair: Pair) -> None:
    pair.clear()
    for size in (LEVEL_3_VALUE_BYTES_MAX, LEVEL_3_VALUE_BYTES_MAX + 1):
        pair.theirs([b"SETRANGE", b"zeros", b"%d" % (size - 1), b"\0"])
        payload = pair.theirs([b"DUMP", b"zeros"])
        assert len(payload) < LEVEL_3_VALUE_BYTES_MAX // 50
        reply = pair.ours([b"RESTORE", b"zeros", b"0", payload, b"REPLACE"])
        assert str(reply).startswith(
            "+OK" if size == LEVEL_3_VALUE_BYTES_MAX else "-ERR string exceeds"
        )
    assert pair.ours([b"STRLEN", b"zeros"]) == LEVEL_3_VALUE_BYTES_MAX


def test_a_ttl_is_relative_to_now_and_cannot_overflow(pair: Pair) -> None:
    pair.clear()
    for ttl, left in ((b"5000", 5000), (b"%d" % INTEGER_MAX, INTEGER_MAX - pair.now_ms)):
        assert pair.ours([b"RESTORE", b"k", ttl, dump(b"text"), b"REPLACE"]) == "+OK"
        assert pair.ours([b"PTTL", b"k"]) == left


@pytest.mark.parametrize("keep", [bytes, LongString])
def test_a_long_string_is_dumped_in_slices_however_it_is_kept(
    keep: Callable[[bytes], bytes | LongString],
) -> None:
    text = bytes(range(256)) * 2000
    keyspace = KeySpace()
    keyspace.put(b"k", keep(text))
    result = dump_(keyspace, [b"DUMP", b"k"], 0)
    assert isinstance(result, LongCommand)
    assert result.whole() == dump(text)


@pytest.mark.parametrize(("second", "reply"), [(b"b", "+OK"), (b"a", "-ERR Bad data format")])
def test_a_small_hash_is_restored_packed_unless_a_field_repeats(second: bytes, reply: str) -> None:
    keyspace, body = KeySpace(), b"\4\2\1a\1x\1%b\1y\6\0" % second
    payload = body + crc64(body).to_bytes(8, "little")
    assert restore(keyspace, [b"RESTORE", b"h", b"0", payload], 1) == reply
    assert isinstance(keyspace.table.get(b"h"), PackedCollection) == (reply == "+OK")
    assert dump_(keyspace, [b"DUMP", b"h"], 1) == (payload if reply == "+OK" else None)

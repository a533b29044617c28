"""Bitmaps, beside a real redis-server."""

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from rafter_kv.data.commands.bitmaps import bitcount, bitop, bitpos, getbit, setbit
from rafter_kv.data.state.keyspace import LEVEL_3_VALUE_BYTES_MAX, KeySpace
from rafter_kv.data.values.long_string import LongString
from rafter_kv.results import LongCommand
from tests.differential.bitmaps import COMMAND
from tests.kv.data.state.kit import limited_to
from tests.kv.differential import Pair


@pytest.mark.slow
@settings(max_examples=250, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(COMMAND, min_size=5, max_size=40))
def test_bitmaps_answer_as_those_of_redis(pair: Pair, commands: list[tuple[bytes, ...]]) -> None:
    pair.clear()
    pair.run([[b"HSET", b"hash", b"f", b"v"], [b"SET", b"b", b"\x0f\xf0"], *commands])
    pair.run([[b"GET", key] for key in (b"b", b"c", b"d", b"none")])


@pytest.mark.parametrize("bit", [b"0", b"1"])
def test_long_bitmaps_answer_as_those_of_redis(pair: Pair, bit: bytes) -> None:
    pair.clear()
    filling = b"\0" if bit == b"1" else b"\xff"
    pair.run(
        [
            [b"SET", b"b", filling * 300_000],
            [b"SETBIT", b"b", b"2000001", bit],
            [b"SETBIT", b"b", b"5000001", b"1"],
            [b"SETBIT", b"b", b"4000000", bit],
            *([b"GETBIT", b"b", b"%d" % at] for at in (0, 2_000_001, 4_000_000, 9_000_000)),
            *([b"BITPOS", b"b", bit, b"%d" % at] for at in (0, 250_000, 250_001, 600_000, -1)),
            [b"BITPOS", b"b", bit, b"2000002", b"-1", b"BIT"],
            [b"BITCOUNT", b"b"],
            [b"BITCOUNT", b"b", b"2000001", b"4999999", b"BIT"],
            [b"BITOP", b"NOT", b"c", b"b"],
            [b"SET", b"d", b"\x55" * 70_001],
            [b"BITOP", b"XOR", b"e", b"b", b"c", b"d"],
            [b"BITOP", b"AND", b"f", b"b", b"d"],
            *([b"GET", key] for key in (b"b", b"c", b"e", b"f")),
        ]
    )


def test_a_bit_beyond_the_maximum_string_length_is_refused() -> None:
    keyspace = limited_to(LEVEL_3_VALUE_BYTES_MAX)
    last = b"%d" % (8 * LEVEL_3_VALUE_BYTES_MAX - 1)
    assert setbit(keyspace, [b"SETBIT", b"k", last, b"1"], 0) == 0
    assert getbit(keyspace, [b"GETBIT", b"k", last], 0) == 1
    search = bitpos(keyspace, [b"BITPOS", b"k", b"1"], 0)
    count = bitcount(keyspace, [b"BITCOUNT", b"k"], 0)
    assert isinstance(search, LongCommand)
    assert isinstance(count, LongCommand)
    assert (search.whole(), count.whole()) == (int(last), 1)
    refusal = setbit(keyspace, [b"SETBIT", b"k", b"%d" % (8 * LEVEL_3_VALUE_BYTES_MAX), b"1"], 0)
    assert str(refusal).startswith("-ERR bit offset is not an integer or out of range")
    assert bitop(keyspace, [b"BITOP", b"NOT", b"k", b"none"], 0) == 0
    assert keyspace.key_count == 0


def test_setting_a_bit_of_a_long_string_changes_one_of_its_blocks() -> None:
    keyspace = KeySpace()
    setbit(keyspace, [b"SETBIT", b"k", b"100000000", b"1"], 0)
    text = keyspace.read_text(b"k", 0)
    assert isinstance(text, LongString)
    before = [*text.blocks()]
    setbit(keyspace, [b"SETBIT", b"k", b"5", b"1"], 0)
    assert keyspace.read_text(b"k", 0) is text
    assert sum(a is not b for a, b in zip(before, text.blocks(), strict=True)) == 1

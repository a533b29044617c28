"""BITFIELD, beside a real redis-server."""

from random import Random

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from rafter_kv.data.commands.bitfields import bitfield
from rafter_kv.data.state.keyspace import LEVEL_3_VALUE_BYTES_MAX, KeySpace
from rafter_kv.data.values.long_string import BLOCK_BYTES, LongString
from rafter_kv.results import CommandError, is_error
from tests.differential.bitfields import COMMAND
from tests.kv.data.state.kit import limited_to
from tests.kv.differential import Pair


@pytest.mark.slow
@settings(max_examples=250, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(COMMAND, min_size=5, max_size=30))
def test_fields_answer_as_those_of_redis(pair: Pair, commands: list[tuple[bytes, ...]]) -> None:
    pair.clear()
    pair.run([[b"HSET", b"hash", b"f", b"v"], *commands, [b"GET", b"b"], [b"GET", b"c"]])


def test_a_field_beyond_the_maximum_string_length_is_refused() -> None:
    keyspace = limited_to(LEVEL_3_VALUE_BYTES_MAX)
    offset = b"%d" % (8 * LEVEL_3_VALUE_BYTES_MAX - 8)
    assert bitfield(keyspace, [b"BITFIELD", b"k", b"SET", b"u8", offset, b"200"], 0) == [0]
    assert bitfield(keyspace, [b"BITFIELD", b"k", b"GET", b"u16", offset], 0) == [200 << 8]
    assert is_error(bitfield(keyspace, [b"BITFIELD", b"k", b"SET", b"u9", offset, b"1"], 0))


def test_the_lowest_numbers_saturate_as_in_redis(pair: Pair) -> None:
    pair.clear()
    for kind in (b"i1", b"i5", b"i63", b"i64"):
        for above in (0, 1, 15, 16, 17, (1 << 62) - 1, 1 << 62):
            number = b"%d" % (above - (1 << 63))
            steps = (b"OVERFLOW", b"SAT", b"SET", kind, b"0", number, b"GET", kind, b"0")
            pair.run([(b"BITFIELD", b"b", *steps)])


def test_only_the_types_of_redis_are_accepted() -> None:
    valid = {b"%c%d" % (sign, width) for sign in b"iu" for width in range(1, 65)} - {b"u64"}
    texts = [b"", b"0", b"08", b"-1", b"+8", b"8x", b"1/", b":", b"65", b"99", b"100", b"008"]
    for kind in [*valid, b"", b"u64", b"U8", b"x8", *[s + t for s in (b"i", b"u") for t in texts]]:
        command = [b"BITFIELD", b"k", b"get", kind, b"0"]
        if kind in valid:
            assert bitfield(KeySpace(), command, 0) == [0]
        else:
            with pytest.raises(CommandError, match="Invalid bitfield type"):
                bitfield(KeySpace(), command, 0)


@pytest.mark.parametrize("form", [bytes, LongString])
def test_fields_are_read_across_blocks_and_beyond_the_end(form: type) -> None:
    text, keyspace = Random(1).randbytes(3 * BLOCK_BYTES + 3), KeySpace()
    keyspace.put(b"k", form(text))
    for edge in (BLOCK_BYTES, 3 * BLOCK_BYTES, 4 * BLOCK_BYTES):
        around = int.from_bytes(text[edge - 8 : edge + 8].ljust(16, b"\0"))
        for at in range(128 - 21):
            command = [b"BITFIELD", b"k", b"GET", b"u21", b"%d" % (8 * edge - 64 + at)]
            assert bitfield(keyspace, command, 0) == [(around >> (128 - 21 - at)) % (1 << 21)]

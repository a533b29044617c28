"""BITFIELD, beside a real redis-server."""

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from rafter_kv.data.commands.bitfields import bitfield
from rafter_kv.data.state.keyspace import LEVEL_3_VALUE_BYTES_MAX
from rafter_kv.results import is_error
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

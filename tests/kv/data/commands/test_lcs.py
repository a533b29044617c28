"""LCS, beside a real redis-server."""

from random import Random

import pytest
from hypothesis import HealthCheck, given, settings

from rafter_kv.data.commands.lcs import lcs
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import is_error
from tests.differential.subsequences import OPTIONS, TEXT
from tests.kv.differential import Pair


@pytest.mark.slow
@settings(max_examples=250, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(TEXT, TEXT, OPTIONS)
def test_it_finds_what_redis_finds(
    pair: Pair, first: bytes, second: bytes, options: list[bytes]
) -> None:
    pair.run([[b"SET", b"a", first], [b"SET", b"b", second], [b"HSET", b"hash", b"f", b"v"]])
    pair.run([[b"LCS", b"a", b"b"], [b"LCS", b"a", b"b", b"LEN"], [b"LCS", b"a", b"b", b"IDX"]])
    pair.run([[b"LCS", b"a", b"b", b"IDX", b"MINMATCHLEN", b"2", b"WITHMATCHLEN"]])
    pair.run([[b"LCS", b"a", other, *options] for other in (b"b", b"none", b"hash")])


@pytest.mark.slow
def test_long_strings_are_compared_and_longer_ones_refused(pair: Pair) -> None:
    first = b"".join(b"%d" % (number * number) for number in range(600))
    second = b"".join(b"%d" % (number * 7919) for number in range(900))
    pair.run([[b"SET", b"a", first], [b"SET", b"b", second], [b"LCS", b"a", b"b", b"IDX"]])
    keyspace = KeySpace()
    keyspace.put(b"a", b"x" * 20_000)
    assert is_error(lcs(keyspace, [b"LCS", b"a", b"a"], 0))


def test_an_empty_stream_is_no_string(pair: Pair) -> None:
    pair.clear()
    pair.run([[b"XGROUP", b"CREATE", b"s", b"g", b"0", b"MKSTREAM"], [b"LCS", b"s", b"s"]])


@pytest.mark.slow
def test_rows_of_several_words_carry_as_in_redis(pair: Pair) -> None:
    random = Random(0)
    for length in (61, 62, 63, 123, 124, 125, 300):
        for letters in (b"a", b"ab", b"abcdefg\xff"):
            first, second = (bytes(random.choices(letters, k=size)) for size in (150, length))
            pair.run([[b"SET", b"a", first], [b"SET", b"b", second]])
            pair.run([[b"LCS", b"a", b"b", b"IDX"], [b"LCS", b"b", b"a"]])

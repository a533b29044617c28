"""Unions, intersections and differences of sorted sets, beside a real redis-server."""

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.differential.sorted_set_algebra import ENTRIES, KEYS, command
from tests.kv.differential import Pair


@pytest.mark.slow
@settings(max_examples=100, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.tuples(ENTRIES, ENTRIES, ENTRIES), st.lists(command(), min_size=5, max_size=20))
def test_sets_are_combined_as_redis_does(
    pair: Pair, sets: tuple[dict[bytes, bytes], ...], commands: list[tuple[bytes, ...]]
) -> None:
    pair.clear()
    filling = [
        (b"ZADD", key, score, member)
        for key, entries in zip(KEYS, sets, strict=True)
        for member, score in entries.items()
    ]
    pair.run([(b"SET", b"text", b"x"), (b"SADD", b"set", b"a", b"b", b"c", b"x"), *filling])
    for each in commands:
        pair.run([each, *((b"ZRANGE", key, b"0", b"-1", b"WITHSCORES") for key in KEYS)])

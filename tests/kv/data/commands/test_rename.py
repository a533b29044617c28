"""RENAME, COPY, MOVE and SWAPDB, beside a real redis-server."""

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.differential.relocation import COMMAND
from tests.kv.differential import Pair


@pytest.mark.slow
@settings(max_examples=150, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(COMMAND, min_size=5, max_size=40))
def test_values_are_renamed_and_moved_as_in_redis(
    pair: Pair, commands: list[tuple[bytes, ...]]
) -> None:
    pair.clear()
    pair.run(commands)


@pytest.mark.slow
def test_a_copy_is_independent_of_its_original(pair: Pair) -> None:
    pair.clear()
    pair.run([(b"HSET", b"a", b"f%d" % number, b"1") for number in range(1500)])
    pair.run(
        [
            (b"COPY", b"a", b"b"),
            *((b"HSET", b"a", b"f%d" % number, b"2") for number in range(0, 1500, 20)),
            *((b"HDEL", b"b", b"f%d" % number) for number in range(0, 1500, 30)),
            (b"HGETALL", b"a"),
            (b"HGETALL", b"b"),
        ]
    )


def test_databases_are_exchanged_with_all_their_keys(pair: Pair) -> None:
    pair.clear()
    pair.ours([b"SET", b"a", b"1"])
    pair.ours([b"@3", b"SET", b"a", b"3"])
    assert pair.ours([b"SWAPDB", b"0", b"3"]) == "+OK"
    assert pair.ours([b"GET", b"a"]) == b"3"
    assert pair.ours([b"@3", b"GET", b"a"]) == b"1"
    for wrong in ([b"x", b"1"], [b"1", b"x"], [b"1", b"16"]):
        assert str(pair.ours([b"SWAPDB", *wrong])).startswith("-ERR ")

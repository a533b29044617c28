"""Hashes, beside a real redis-server."""

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.differential.hashes import COMMAND
from tests.kv.differential import Pair


@pytest.mark.slow
@settings(max_examples=150, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(COMMAND, min_size=5, max_size=40))
def test_hashes_answer_as_those_of_redis(pair: Pair, commands: list[tuple[bytes, ...]]) -> None:
    pair.clear()
    pair.run([command for command in commands if len(command) > 1])


def test_random_fields_are_existing_fields(pair: Pair) -> None:
    pair.clear()
    pair.ours([b"HSET", b"h", b"a", b"1", b"b", b"2", b"c", b"3"])
    chosen = {pair.ours([b"HRANDFIELD", b"h"]) for _ in range(100)}
    assert chosen == {b"a", b"b", b"c"}
    repeated = pair.ours([b"HRANDFIELD", b"h", b"-100", b"WITHVALUES"])
    assert isinstance(repeated, list)
    assert set(zip(repeated[1::2], repeated[2::2], strict=True)) == {
        (b"a", b"1"), (b"b", b"2"), (b"c", b"3")
    }  # fmt: skip

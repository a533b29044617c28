"""Ranges of sorted sets, beside a real redis-server."""

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.differential.sorted_set_ranges import (
    BY_LEX,
    BY_RANK,
    BY_SCORE,
    ENTRIES,
    EVERYTHING,
    MEMBERS,
)
from tests.kv.differential import Pair


@pytest.mark.slow
@settings(max_examples=60, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(ENTRIES, st.lists(st.one_of(BY_RANK, BY_SCORE), min_size=5, max_size=20))
def test_ranges_of_ranks_and_scores_are_those_of_redis(
    pair: Pair, entries: dict[bytes, bytes], commands: list[tuple[bytes, ...]]
) -> None:
    compare(pair, entries, commands)


@settings(max_examples=50, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.sets(st.sampled_from(MEMBERS), min_size=1), st.lists(BY_LEX, min_size=5, max_size=20))
def test_ranges_of_members_with_one_score_are_those_of_redis(
    pair: Pair, members: set[bytes], commands: list[tuple[bytes, ...]]
) -> None:
    compare(pair, dict.fromkeys(members, b"0"), commands)


def compare(pair: Pair, entries: dict[bytes, bytes], commands: list[tuple[bytes, ...]]) -> None:
    """Run each command on a sorted set with these entries."""
    pair.clear()
    pair.run([(b"SET", b"text", b"x")])
    filling = [b"ZADD", b"z"]
    for member, score in entries.items():
        filling += (score, member)
    for command in commands:
        pair.run([filling, command, EVERYTHING, (b"ZRANGE", b"to", b"0", b"-1", b"WITHSCORES")])

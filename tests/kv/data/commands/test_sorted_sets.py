"""Sorted sets, beside a real redis-server."""

from typing import cast

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from rafter_kv.results import NO_ARRAY, SYNTAX_ERROR, WRONG_TYPE, wrong_arity
from tests.differential.sorted_sets import COMMAND
from tests.kv.differential import Pair


@pytest.mark.slow
@settings(max_examples=200, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(COMMAND, min_size=5, max_size=40))
def test_sorted_sets_answer_as_those_of_redis(
    pair: Pair, commands: list[tuple[bytes, ...]]
) -> None:
    pair.clear()
    pair.run(commands)


def test_a_rank_can_include_its_score(pair: Pair) -> None:
    pair.clear()
    pair.ours([b"ZADD", b"z", b"1", b"a", b"2.5", b"b", b"3", b"c"])
    pair.ours([b"SET", b"text", b"x"])
    assert pair.ours([b"ZRANK", b"z", b"b", b"withscore"]) == [1, 2.5]
    assert pair.ours([b"ZREVRANK", b"z", b"a", b"WITHSCORE"]) == [2, 1.0]
    assert pair.ours([b"ZRANK", b"z", b"x", b"WITHSCORE"]) == [NO_ARRAY]
    assert pair.ours([b"ZRANK", b"none", b"a", b"WITHSCORE"]) == [NO_ARRAY]
    assert pair.ours([b"ZRANK", b"z", b"b", b"WITHSCORES"]) == SYNTAX_ERROR
    assert pair.ours([b"ZRANK", b"z", b"b", b"WITHSCORE", b"x"]) == wrong_arity(b"zrank")
    assert pair.ours([b"ZRANK", b"text", b"b", b"WITHSCORE"]) == WRONG_TYPE


def test_random_members_are_existing_members(pair: Pair) -> None:
    pair.clear()
    pair.ours([b"ZADD", b"z", b"1", b"a", b"2", b"b", b"3", b"c"])
    assert {pair.ours([b"ZRANDMEMBER", b"z"]) for _ in range(100)} == {b"a", b"b", b"c"}
    two = pair.ours([b"ZRANDMEMBER", b"z", b"2"])
    assert isinstance(two, list)
    assert len(set(map(str, two))) == 2
    repeated = pair.ours([b"ZRANDMEMBER", b"z", b"-100", b"WITHSCORES"])
    assert isinstance(repeated, list)
    assert set(zip(repeated[1::2], repeated[2::2], strict=True)) == {
        (b"a", 1.0), (b"b", 2.0), (b"c", 3.0)
    }  # fmt: skip


def test_a_scan_finds_each_member_of_a_large_set_once(pair: Pair) -> None:
    pair.clear()
    scores = {b"m%d" % number: b"%d" % (number % 7) for number in range(3000)}
    words = [word for member, score in scores.items() for word in (score, member)]
    pair.ours([b"ZADD", b"z", *words])
    cursor, found = b"0", list[tuple[bytes, bytes]]()
    while True:
        reply = pair.ours([b"ZSCAN", b"z", cursor, b"COUNT", b"100"])
        assert isinstance(reply, list)
        cursor, items = cast("tuple[bytes, list[bytes]]", reply)
        found += zip(items[::2], items[1::2], strict=True)
        if cursor == b"0":
            break
    assert len(found) == 3000
    assert dict(found) == scores

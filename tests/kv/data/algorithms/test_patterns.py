"""Glob patterns, against Redis's rules and against a real redis-server."""

import fnmatch
import random
from collections.abc import Iterator
from itertools import product
from typing import Any

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from rafter_core.slices import finish
from rafter_kv.data.algorithms.patterns import compile_pattern, parse_pattern
from tests.support.redis_server import RealRedis, running_redis


@pytest.fixture(scope="module")
def redis(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealRedis]:
    with running_redis(tmp_path_factory.mktemp("redis")) as oracle:
        yield oracle


@pytest.mark.parametrize(
    ("pattern", "matching", "others"),
    [
        (b"*", [b"", b"a"], []),
        (b"h?llo", [b"hello", b"hxllo"], [b"hllo", b"heello"]),
        (b"h*llo", [b"hllo", b"heeello"], [b"hell"]),
        (b"h[ae]llo", [b"hello"], [b"hillo"]),
        (b"h[^e]llo", [b"hallo"], [b"hello"]),
        (b"h[b-a]llo", [b"hallo", b"hbllo"], [b"hcllo"]),
        (rb"h\*llo", [b"h*llo"], [b"hello"]),
        (b"user:*", [b"user:", b"user:1"], [b"user"]),
        (b"*:1", [b"a:1", b":1"], [b"a:12"]),
        (b"a*b*c", [b"abc", b"axbxbxc"], [b"ab", b"acb"]),
        (b"plain", [b"plain"], [b"plain1", b"", b"plai"]),
        (b"", [b""], [b"a"]),
        (b"[abc", [b"a", b"c"], [b"d", b"ab"]),
        (b"[^", [b"a"], [b"", b"ab"]),
        (b"[]a]", [], [b"a", b"]", b"]a]"]),
        (b"a\\", [b"a\\"], [b"a"]),
        (b"**", [b"a"], [b""]),
        (b"[\xf0-a]", [b"a", b"\x00", b"\xff"], [b"b", b"\xef"]),
    ],
)
def test_patterns_match_as_documented(
    pattern: bytes, matching: list[bytes], others: list[bytes]
) -> None:
    matches = compile_pattern(pattern)
    assert all(map(matches, matching))
    assert not any(map(matches, others))


def test_many_stars_cost_no_more_than_pattern_times_key() -> None:
    # Backtracking over every star would not end in anyone's lifetime.
    assert not compile_pattern(b"a*" * 60 + b"b")(b"a" * 2000)


PARTS = st.sampled_from(
    [b"*", b"?", b"[", b"]", b"^", b"-", b"\\", b"a", b"b", b"c", b"\xff", b"\x80", b"z", b"[a-c]"]
)
PATTERNS = st.lists(PARTS, max_size=8).map(b"".join)
TEXTS = st.lists(
    st.sampled_from([b"a", b"b", b"c", b"]", b"^", b"-", b"\\", b"\xff", b"["]), max_size=5
).map(b"".join)


@pytest.mark.slow
@settings(
    max_examples=150, deadline=None, suppress_health_check=[HealthCheck.function_scoped_fixture]
)
@given(st.lists(TEXTS, min_size=1, max_size=10, unique=True), st.lists(PATTERNS, max_size=10))
def test_any_pattern_matches_what_it_matches_in_redis(
    redis: RealRedis, texts: list[bytes], patterns: list[bytes]
) -> None:
    store = [b"MSET", *(word for text in texts for word in (text, b""))]
    _, _, *expected = redis.run([[b"FLUSHALL"], store, *([b"KEYS", each] for each in patterns)])
    for pattern, found in zip(patterns, expected, strict=True):
        assert isinstance(found, list)
        assert set(filter(compile_pattern(pattern), texts)) == set(found), pattern


@pytest.mark.slow
@pytest.mark.parametrize("token", [b"a", b"?", b"[^b]"])
@pytest.mark.parametrize("end", [b"b", b"b*"])
def test_a_long_partial_match_is_not_retried_at_every_position(token: bytes, end: bytes) -> None:
    matches = compile_pattern(b"*" + token * 30_000 + end)
    assert not matches(b"a" * 90_000)
    assert matches(b"a" * 90_000 + b"b")


@pytest.mark.slow
def test_long_runs_between_stars_match_as_in_fnmatch() -> None:
    generator = random.Random(1)
    words = [b"*" + b"a" * 66, b"*" + b"a?" * 33, b"[ab]", b"b", b"*"]
    for _ in range(3000):
        pattern = b"".join(generator.choices(words, k=generator.randint(1, 5)))
        key = b"".join(generator.choices([b"a" * 65, b"a", b"b"], k=generator.randint(1, 9)))
        assert compile_pattern(pattern)(key) == fnmatch.fnmatchcase(key, pattern), (pattern, key)


@pytest.mark.interpreted
def test_a_short_partial_match_is_not_retried_all_over_a_long_key() -> None:
    reads = []

    class CountedKey(bytes):
        def __getitem__(self, at: Any) -> Any:
            reads.append(at)
            return super().__getitem__(at)

    assert compile_pattern(b"*" + b"a?" * 30 + b"b*")(CountedKey(b"a" * 10_000 + b"b"))
    assert len(reads) < 20_000


@pytest.mark.slow
def test_the_search_for_long_keys_agrees_with_fnmatch_at_both_ends() -> None:
    generator = random.Random(2)
    middle = b"c" * 130
    for _ in range(1500):
        left, right = (generator.choices([b"a", b"b", b"?", b"*", b""], k=3) for _ in range(2))
        pattern = b"".join([*left, middle, *right])
        key = middle.join(bytes(generator.choices(b"ab", k=generator.randrange(4))) for _ in "lr")
        assert compile_pattern(pattern)(key) == fnmatch.fnmatchcase(key, pattern), (pattern, key)


@pytest.mark.parametrize("pattern", [b"*b", b"a*b", b"ab*ba", b"a**a", b"ab*"])
def test_the_literals_around_one_star_do_not_overlap(pattern: bytes) -> None:
    keys = [bytes(key) for length in range(6) for key in product(b"ab", repeat=length)]
    expected = [key for key in keys if fnmatch.fnmatchcase(key, pattern)]
    assert finish(finish(parse_pattern(pattern)).select(keys)) == expected

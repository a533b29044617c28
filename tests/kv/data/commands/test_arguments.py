"""The operations against a real redis-server: the same commands, the same results and errors."""

import itertools
import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from rafter_kv.data.commands.arguments import (
    INTEGER_MAX,
    INTEGER_MIN,
    expiry_deadline,
    parse_integer,
    parse_set_options,
    require_integer,
)
from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.state.databases import Databases
from rafter_kv.results import NOT_AN_INTEGER, CommandError, Result
from tests.differential.strings import ANYTHING, FAMILIES
from tests.support.redis_server import RealRedis, running_redis

TOLERANCE_MILLISECONDS = 20_000


@pytest.fixture(scope="module")
def redis(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealRedis]:
    directory: Path = tmp_path_factory.mktemp("redis")
    with running_redis(directory) as oracle:
        yield oracle


def with_looks(commands: list[list[bytes]]) -> list[list[bytes]]:
    """Look after each command what became of its key, deadline included."""
    return [
        each
        for arguments in commands
        for each in (
            arguments,
            *([word, *arguments[1:2]] for word in (b"PEXPIRETIME", b"GET") if len(arguments) > 1),
        )
    ]


def agree(name: bytes, ours: Result, theirs: Result) -> bool:
    if name == b"KEYS":
        assert isinstance(ours, list)
        assert isinstance(theirs, list)
        return sorted(map(repr, ours)) == sorted(map(repr, theirs))
    if name.endswith((b"TTL", b"TIME")) and isinstance(ours, int) and isinstance(theirs, int):
        tolerance = TOLERANCE_MILLISECONDS if name.startswith(b"P") else 20
        if ours >= 0 and theirs >= 0:
            return abs(ours - theirs) <= tolerance
    return type(ours) is type(theirs) and ours == theirs


@pytest.mark.slow
@settings(
    max_examples=120,
    deadline=None,
    # The server is emptied at the start of each example.
    suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow],
)
@given(data=st.data())
@pytest.mark.parametrize("family", FAMILIES)
def test_any_commands_answer_as_redis_does(
    redis: RealRedis, family: str, data: st.DataObject
) -> None:
    # Mostly of one family: a command is tested best by others of its kind.
    chosen = st.one_of(FAMILIES[family], FAMILIES[family], FAMILIES[family], ANYTHING)
    drawn = data.draw(st.lists(chosen, min_size=5, max_size=15))
    commands = with_looks([[b"SET", b"a", b"1234567890", b"EX", b"5000"], *drawn])
    keyspace = Databases().first
    _, *expected = redis.run([[b"FLUSHALL"], *commands])
    now_ms = time.time_ns() // 1_000_000
    for at, arguments in enumerate(commands):
        # Redis counts keys that are due and not yet removed; which, depends on its timers.
        keyspace.remove_due(now_ms, 1000)
        result = OPERATIONS[arguments[0]](keyspace, arguments, now_ms)
        assert agree(arguments[0], result, expected[at]), (
            f"{arguments}: {result!r}, Redis says {expected[at]!r}, after {commands[:at]}"
        )


@pytest.mark.parametrize(
    "arguments",
    [
        [b"SCAN", b"0", b"COUNT", b"0"],
        [b"SCAN", b"0", b"COUNT", b"-1"],
        [b"SCAN", b"0", b"COUNT", b"x"],
        [b"SCAN", b"0", b"MATCH"],
        [b"SCAN", b"0", b"BOGUS", b"1"],
        [b"SCAN", b"x"],
        [b"SCAN", b"0", b"TYPE", b"string"],
        [b"SCAN", b"0", b"type", b"STRING"],
        [b"SCAN", b"0", b"TYPE", b"hash"],
        [b"SCAN", b"0", b"TYPE", b"bogus"],
        [b"SCAN", b"0", b"MATCH", b"k*", b"MATCH", b"a"],
        [b"SETRANGE", b"a", b"536870912", b"x"],
        [b"SETRANGE", b"a", b"9223372036854775807", b"x"],
        [b"SETRANGE", b"none", b"9223372036854775807", b""],
    ],
)
def test_corner_cases_answer_as_redis_does(redis: RealRedis, arguments: list[bytes]) -> None:
    keyspace = Databases().first
    set_up = [b"SET", b"a", b"value"]
    *_, expected = redis.run([[b"FLUSHALL"], set_up, arguments])
    OPERATIONS[b"SET"](keyspace, set_up, 1)
    assert OPERATIONS[arguments[0]](keyspace, arguments, 1) == expected


def test_all_ranges_of_a_short_value_match_redis(redis: RealRedis) -> None:
    keyspace = Databases().first
    keyspace.put(b"k", b"abc")
    commands = [
        [b"GETRANGE", key, b"%d" % start, b"%d" % end]
        for key in (b"k", b"none")
        for start in range(-6, 7)
        for end in range(-6, 7)
    ]
    _, _, *expected = redis.run([[b"FLUSHALL"], [b"SET", b"k", b"abc"], *commands])
    assert [OPERATIONS[each[0]](keyspace, each, 1) for each in commands] == expected


@given(st.integers(INTEGER_MIN, INTEGER_MAX))
def test_every_64_bit_integer_parses(value: int) -> None:
    assert parse_integer(b"%d" % value) == value


@pytest.mark.parametrize(
    "text", [b"", b"-", b"+1", b"01", b"-0", b"1 ", b" 1", b"1_0", b"\xd9\xa1", b"1\n", b"9" * 40]
)
def test_any_other_spelling_of_an_integer_is_refused(text: bytes) -> None:
    assert parse_integer(text) is None


def test_options_of_set_and_getex_do_not_mix() -> None:
    assert parse_set_options([b"SET", b"k", b"v", b"PERSIST"], 3) is None
    assert parse_set_options([b"GETEX", b"k", b"KEEPTTL"], 2) is None
    assert parse_set_options([b"SET", b"k", b"v", b"EX"], 3) is None
    options = parse_set_options([b"SET", b"k", b"v", b"ex", b"5", b"EX", b"7", b"get"], 3)
    assert options is not None
    assert (options.expiry, options.expiry_value, options.returns_old) == (b"EX", b"7", True)


def test_deadlines_are_relative_to_the_time_given() -> None:
    assert expiry_deadline(b"SET", b"EX", b"2", 500) == 2500
    assert expiry_deadline(b"SET", b"PXAT", b"2", 500) == 2
    assert expiry_deadline(b"SET", b"PX", b"two", 500) == NOT_AN_INTEGER
    assert (
        expiry_deadline(b"GETEX", b"EX", b"0", 500) == "-ERR invalid expire time in 'getex' command"
    )


def test_short_texts_are_integers_only_in_their_canonical_spelling() -> None:
    for length in range(5):
        for text in map(bytes, itertools.product(b"-+/019: _", repeat=length)):
            is_integer = re.fullmatch(rb"0|-?[1-9][0-9]*", text)
            assert parse_integer(text) == (int(text) if is_integer else None), text


def test_an_option_that_is_no_integer_has_an_error_of_its_own() -> None:
    assert require_integer(b"-5") == -5
    for error in (NOT_AN_INTEGER, "-ERR odd"):
        with pytest.raises(CommandError) as caught:
            require_integer(b"x", error)
        assert caught.value.line == error

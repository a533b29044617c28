"""What BLPOP and its like do when it is their turn, beside a redis-server with full keys."""

from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from rafter_kv.data.commands.blocking import parse_timeout
from rafter_kv.results import NO_ARRAY, CommandError
from tests.kv.differential import Pair, running_pair


@pytest.fixture(scope="module")
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pair]:
    with running_pair(tmp_path_factory.mktemp("redis")) as both:
        yield both


KEY = st.sampled_from([b"l", b"l", b"m", b"text"])
END = st.sampled_from([b"LEFT", b"right"])
ORDER = st.sampled_from([b"MIN", b"max"])
COUNT = st.sampled_from([b"1", b"3"])
COMMAND = st.one_of(
    st.tuples(st.sampled_from([b"BLPOP", b"BRPOP"]), KEY, KEY, st.just(b"1")),
    st.tuples(st.just(b"BLMOVE"), KEY, KEY, END, END, st.just(b"1")),
    st.tuples(st.just(b"BRPOPLPUSH"), KEY, KEY, st.just(b"1")),
    st.tuples(st.just(b"BLMPOP"), st.just(b"1"), st.just(b"2"), KEY, KEY, END),
    st.tuples(st.just(b"BLMPOP"), st.just(b"1"), st.just(b"1"), KEY, END, st.just(b"COUNT"), COUNT),
    st.tuples(st.sampled_from([b"BZPOPMIN", b"BZPOPMAX"]), st.just(b"z"), st.just(b"1")),
    st.tuples(
        st.just(b"BZMPOP"), st.just(b"1"), st.just(b"1"), st.just(b"z"), ORDER, st.just(b"COUNT"),
        COUNT,
    ),
)  # fmt: skip


@pytest.mark.slow
@settings(max_examples=40, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(COMMAND, max_size=8))
def test_blocking_commands_pop_what_redis_pops(
    pair: Pair, commands: list[tuple[bytes, ...]]
) -> None:
    pair.clear()
    numbers = [b"%d" % number for number in range(30)]
    pair.run([(b"SET", b"text", b"v"), (b"RPUSH", b"l", *numbers), (b"RPUSH", b"m", *numbers)])
    pair.run([(b"ZADD", b"z", *(part for number in numbers for part in (number, number)))])
    pair.run(commands)
    pair.run([(b"LRANGE", b"l", b"0", b"-1"), (b"ZRANGE", b"z", b"0", b"-1")])


def test_blocking_commands_pop_nothing_from_empty_keys(pair: Pair) -> None:
    pair.clear()
    for command in (
        b"BLPOP a 1",
        b"BLMOVE a b LEFT LEFT 1",
        b"BRPOPLPUSH a b 1",
        b"BLMPOP 1 1 a LEFT",
        b"BZPOPMAX a 1",
        b"BZMPOP 1 1 a MIN",
    ):
        assert pair.ours(command.split()) == [NO_ARRAY]


@pytest.mark.parametrize(
    ("text", "seconds"), [(b"0", None), (b"0.0", None), (b"1.5", 1.5), (b"1e30", 0), (b"x", 0)]
)
def test_a_timeout_is_a_number_of_seconds(text: bytes, seconds: float | None) -> None:
    if seconds == 0:
        with pytest.raises(CommandError, match="timeout"):
            parse_timeout(text)
    else:
        assert parse_timeout(text) == seconds

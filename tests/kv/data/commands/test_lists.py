"""Lists, beside a real redis-server."""

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from tests.differential.lists import COMMAND, OTHERS
from tests.kv.differential import Pair


@pytest.mark.slow
@settings(max_examples=200, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(COMMAND, min_size=5, max_size=40))
def test_lists_answer_as_those_of_redis(pair: Pair, commands: list[list[bytes]]) -> None:
    pair.clear()
    pair.run([*OTHERS, *commands, [b"LRANGE", b"l", b"0", b"-1"], [b"LRANGE", b"m", b"0", b"-1"]])


@pytest.mark.slow
def test_long_lists_answer_as_those_of_redis(pair: Pair) -> None:
    pair.clear()
    numbers = [b"%d" % (number % 1000) for number in range(5000)]
    commands = [
        [b"RPUSH", b"l", *numbers],
        [b"LPUSH", b"l", *numbers],
        [b"LINDEX", b"l", b"3333"],
        [b"LSET", b"l", b"-3333", b"x"],
        [b"LINSERT", b"l", b"AFTER", b"x", b"y"],
        [b"LPOS", b"l", b"7", b"COUNT", b"0", b"RANK", b"-2", b"MAXLEN", b"4000"],
        [b"LREM", b"l", b"-4", b"8"],
        [b"LREM", b"l", b"0", b"9"],
        [b"LRANGE", b"l", b"0", b"-1"],
        [b"LPOP", b"l", b"1500"],
        [b"RPOP", b"l", b"1500"],
        [b"LTRIM", b"l", b"1000", b"-1001"],
        [b"LRANGE", b"l", b"0", b"-1"],
        [b"LMPOP", b"2", b"m", b"l", b"RIGHT", b"COUNT", b"100000"],
        [b"EXISTS", b"l"],
    ]
    pair.run(commands)


def test_rotating_a_list_of_one_element_keeps_its_deadline(pair: Pair) -> None:
    pair.clear()
    pair.run([[b"RPUSH", b"l", b"a"], [b"EXPIRE", b"l", b"1000"], [b"RPOPLPUSH", b"l", b"l"]])
    assert pair.ours([b"TTL", b"l"]) == 1000
    pair.run([[b"LMOVE", b"l", b"m", b"LEFT", b"LEFT"], [b"TTL", b"m"], [b"EXISTS", b"l"]])


def test_the_lowest_integer_is_an_invalid_rank(pair: Pair) -> None:
    pair.clear()
    pair.ours([b"RPUSH", b"l", b"a"])
    error = pair.ours([b"LPOS", b"l", b"a", b"RANK", b"-9223372036854775808"])
    assert error == (
        "-ERR value is out of range, "
        "value must between -9223372036854775807 and 9223372036854775807"
    )

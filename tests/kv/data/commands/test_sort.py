"""SORT and SORT_RO, beside a real redis-server."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from rafter_kv.data.commands.table import DATA_COMMANDS
from tests.differential.sorting import COMMAND, ELEMENTS, MADE
from tests.kv.differential import Pair
from tests.support.redis_server import running_redis


@pytest.mark.slow
@settings(max_examples=150, deadline=None, suppress_health_check=[HealthCheck.too_slow])
@given(st.lists(COMMAND, min_size=5, max_size=20))
def test_sort_answers_as_that_of_redis(pair: Pair, commands: list[list[bytes]]) -> None:
    pair.clear()
    pair.run(MADE)
    for command in commands:
        pair.run([command, [b"TYPE", b"to"]])
        if pair.ours([b"TYPE", b"to"]) == "+list":
            pair.run([[b"LRANGE", b"to", b"0", b"-1"]])


def test_a_set_that_is_stored_without_an_order_is_sorted_as_text(pair: Pair) -> None:
    pair.clear()
    pair.run([*MADE, [b"SORT", b"set", b"BY", b"none", b"STORE", b"to"]])
    pair.run([[b"LRANGE", b"to", b"0", b"-1"]])
    assert pair.ours([b"LRANGE", b"to", b"0", b"-1"]) == sorted(ELEMENTS)
    found = pair.ours([b"SORT", b"set", b"BY", b"none", b"LIMIT", b"1", b"3"])
    assert isinstance(found, list)
    assert len(found) == 3


def test_elements_of_equal_weight_stay_in_their_order(pair: Pair) -> None:
    pair.clear()
    for command in ([b"RPUSH", b"l", b"c", b"a", b"b"], [b"SET", b"w_b", b"x"]):
        pair.ours(command)
    assert pair.ours([b"SORT", b"l", b"BY", b"w_*", b"ALPHA"]) == [b"c", b"a", b"b"]
    assert pair.ours([b"SORT", b"l", b"BY", b"w_*", b"ALPHA", b"DESC"]) == [b"b", b"c", b"a"]


@pytest.mark.parametrize(
    "command",
    [
        [b"SORT", b"a"],
        [b"SORT", b"a", b"STORE", b"b"],
        [b"SORT", b"a", b"BY", b"store", b"GET", b"store", b"LIMIT", b"0", b"store", b"DESC"],
        [b"SORT", b"a", b"STORE", b"b", b"GET", b"x*", b"store", b"c", b"BY", b"y*"],
        [b"SORT_RO", b"a", b"GET", b"x*"],
    ],
)
def test_the_keys_are_found_as_redis_finds_them(tmp_path: Path, command: list[bytes]) -> None:
    with running_redis(tmp_path) as oracle:
        (keys,) = oracle.run([[b"COMMAND", b"GETKEYS", *command]])
    assert DATA_COMMANDS[command[0]].keys(command) == keys

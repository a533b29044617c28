"""SORT gives what a plain sort would, whichever way its size and its texts make it take."""

from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from rafter_kv.data.commands.sort import sort
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.list_value import ListValue
from rafter_kv.results import LongResult, Result


def sorted_by(keyspace: KeySpace, options: str) -> Result:
    result = sort(keyspace, [b"SORT", b"list", *options.encode().split()], 0)
    return result.whole() if isinstance(result, LongResult) else result


@pytest.mark.slow
@pytest.mark.parametrize("order", ["ASC", "DESC"])
@pytest.mark.parametrize(
    ("size", "count", "long_bytes"),
    [(9, 9, 0), (700, 5, 0), (700, 700, 2000), (700, 700, 20_000), (4500, 4400, 0)],
)
def test_elements_and_their_weights_come_in_the_order_of_a_plain_sort(
    size: int, count: int, long_bytes: int, order: str
) -> None:
    random, keyspace, is_descending = Random(size), KeySpace(), order == "DESC"
    elements = [b"%d" % random.randrange(size) for _ in range(size)]
    weights = {each: random.choice([b"", b"%d" % random.randrange(99)]) for each in elements[::2]}
    weights[elements[-1]] = b"0" * long_bytes + b"7"
    keyspace.put(b"list", ListValue(elements))
    for element, weight in weights.items():
        keyspace.put(b"w" + element, weight)
    keys: dict[str, Callable[[bytes], Any]] = {
        "": int,
        "ALPHA": bytes,
        "BY w*": lambda each: (float(weights.get(each) or 0), each),
        "BY w* ALPHA": lambda each: (each in weights, weights.get(each, b"")),
    }
    for options, key in keys.items():
        expected = sorted(elements, key=key, reverse=is_descending)[1:count]
        found = sorted_by(keyspace, f"{options} {order} LIMIT 1 {count - 1} GET # GET w*")
        assert found == [word for each in expected for word in (each, weights.get(each))]


def test_a_pattern_of_both_by_and_get_counts_as_two_lookups() -> None:
    keyspace = KeySpace()
    keyspace.put(b"list", ListValue([b"a", b"b"]))
    keyspace.put(b"wa", b"1")
    assert sorted_by(keyspace, "BY w* GET w*") == [None, b"1"]
    assert (keyspace.hits, keyspace.misses) == (1 + 2, 2)

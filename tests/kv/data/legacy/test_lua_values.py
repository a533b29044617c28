"""How results become values of Lua, and back. `test_against_redis.py` compares the usual ones."""

import pytest

from rafter_kv.data.legacy.lua_values import Tables, composed
from rafter_kv.data.legacy.sandbox import Interpreter
from rafter_kv.results import (
    BY_KEY,
    MAP,
    NO_ARRAY,
    NUMBER,
    PAIRS,
    SET,
    PagedArray,
    Result,
)


@pytest.fixture(scope="module")
def tables() -> Tables:
    made = Interpreter(1000, 16 << 20).library.tables
    assert made is not None
    return made


def plain(value: object) -> object:
    """Return a Lua table as a dict, whatever is in it."""
    items = getattr(value, "items", None)
    return value if items is None else {key: plain(item) for key, item in items()}


@pytest.mark.parametrize(
    ("result", "old", "new"),
    [
        (None, False, None),
        (True, 1, True),
        ("+OK", {b"ok": b"OK"}, {b"ok": b"OK"}),
        (1.5, b"1.5", {b"double": 1.5}),
        ([NUMBER, "0.5"], b"0.5", {b"double": 0.5}),
        ([NO_ARRAY], False, None),
        ([b"a", 1, "-ERR x"], {1: b"a", 2: 1, 3: {b"err": b"ERR x"}}, None),
        ([MAP, b"a", 1], {1: b"a", 2: 1}, {b"map": {b"a": 1}}),
        ([BY_KEY, b"a", 1], {1: {1: b"a", 2: 1}}, {b"map": {b"a": 1}}),
        ([PAIRS, b"a", 1], {1: b"a", 2: 1}, {1: {1: b"a", 2: 1}}),
        ([SET, b"a"], {1: b"a"}, {b"set": {b"a": True}}),
        ({b"a": 1}, {1: b"a", 2: 1}, {b"map": {b"a": 1}}),
        (PagedArray("", iter([[b"a"], [b"b"]])), {1: b"a", 2: b"b"}, None),
    ],
)
def test_results_have_the_form_of_the_protocol(
    tables: Tables, result: Result, old: object, new: object
) -> None:
    assert plain(tables.result(result, 2)) == old
    if new is not None or result is None:
        assert plain(tables.result(result, 3)) == new


def test_long_arrays_are_whole(tables: Tables) -> None:
    values = [b"%d" % number for number in range(1001)]
    assert plain(tables.array(values)) == dict(enumerate(values, 1))


def test_a_shape_describes_the_nesting() -> None:
    values = iter([b"a", 1, b"OK", b"ERR b\r\nc", b"k", 2.5])
    assert composed(b"[si[+-][]ntf{sd]]", values, 2, lambda _: None) == [
        b"a", 1, ["+OK", "-ERR b  c"], [], None, 1, None, [MAP, b"k", 2.5],
    ]  # fmt: skip

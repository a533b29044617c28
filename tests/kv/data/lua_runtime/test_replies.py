"""What scripts return. The usual cases: test_against_redis.py."""

import msgpack
import pytest

from rafter_kv.data.lua_runtime.runtime import ScriptStopped
from rafter_kv.resp.reply_encoding import encode
from rafter_kv.results import MAP, SET, Result
from tests.kv.data.lua_runtime.runtime_kit import Spacious, run


@pytest.mark.parametrize(
    ("value", "result"),
    [
        ("{set = {[cjson.null] = true}}", [SET, None]),
        ("{map = {[{1}] = type}}", [MAP, [1], None]),
        ("{[3] = 'c', [2] = 'b', [1] = 'a', [5] = 'e', [true] = 1}", [b"a", b"b", b"c"]),
        ("{coroutine.create(function() end), 0/0, -1.5}", [None, -(1 << 63), -1]),
        ("setmetatable({}, {__index = error})", []),
    ],
)
def test_any_value_can_be_returned(value: str, result: Result) -> None:
    assert run(f"return {value}") == result


def test_the_deepest_reply_can_be_sent() -> None:
    result = run("local t = {} for i = 1, 100 do t = {t} end return t")
    assert msgpack.unpackb(msgpack.packb(result)) == result
    assert encode(result, 2) == b"*1\r\n" * 100 + b"*0\r\n"


def test_a_cyclic_table_stops_the_script() -> None:
    with pytest.raises(ScriptStopped, match="reached lua stack limit"):
        run("local t = {} t[1] = t return t")


@pytest.mark.slow
def test_a_reply_of_millions_of_short_values_needs_only_free_memory() -> None:
    script = "local t = {} for i = 1, 2.2e6 do t[i] = 'value' end return t"
    assert run(script, calls=Spacious()) == [b"value"] * 2_200_000


def test_a_shared_table_counts_each_time_it_is_returned() -> None:
    with pytest.raises(ScriptStopped, match="reply is larger than 128 MB"):
        run("local t = {('x'):rep(1e5)} for i = 1, 60 do t = {t, t} end return t")


@pytest.mark.slow
@pytest.mark.parametrize("second", ["s", "nil"])
def test_the_strings_behind_a_nested_table_count_before_it_is_read(second: str) -> None:
    script = "local s, t = ('x'):rep(1e5), {} for i = 1, 32 do t[i] = s end "
    with pytest.raises(ScriptStopped, match="reply is larger than 128 MB"):
        run(script + f"t[1], t[2] = t, {second} return t")

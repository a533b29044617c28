"""What scripts return. The usual cases: test_against_redis.py."""

import msgpack
import pytest

from rafter_kv.data.lua_runtime.runtime import ScriptStopped
from rafter_kv.resp.reply_encoding import encode
from rafter_kv.results import MAP, SET, Result
from tests.kv.data.lua_runtime.runtime_kit import run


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


def test_a_cyclic_table_gives_a_reply_that_can_be_sent() -> None:
    result = run("local t = {} t[1] = t return t")
    assert msgpack.unpackb(msgpack.packb(result)) == result
    assert encode(result, 2).endswith(b"-ERR reached lua stack limit\r\n")


def test_a_shared_table_counts_each_time_it_is_returned() -> None:
    with pytest.raises(ScriptStopped, match="reply is larger than 128 MB"):
        run("local t = {('x'):rep(1e5)} for i = 1, 60 do t = {t, t} end return t")

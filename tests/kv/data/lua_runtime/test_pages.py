"""Tables that pass between Python and Lua in pages are those that pass value by value."""

import json
import random
from typing import Any

import msgpack
import pytest

from rafter_kv.data.lua_runtime.runtime import ScriptStopped
from rafter_kv.results import MAP, Result
from tests.kv.data.lua_runtime.runtime_kit import Calls, run

LENGTHS = (0, 1, 2, 3, 4, 5, 9, 16, 33)
SHOW = """local function show(value, parts)
    if type(value) ~= 'table' then parts[#parts + 1] = type(value) .. tostring(value) return end
    parts[#parts + 1] = '{' .. #value
    for key, item in pairs(value) do parts[#parts + 1] = key show(item, parts) end
    for at = 2, #value, 3 do value[at] = nil parts[#parts + 1] = #value end
    return parts
end """
"""Lists all that a script can tell about a table, even the size of its array part."""


def tree(draw: random.Random, leaves: list[Any], has_maps: bool, depth: int = 0) -> Any:
    """Return a random tree, of which one table may be longer than a page."""
    if depth and (depth == 4 or draw.random() < 0.8):
        return draw.choice(leaves)
    if depth == 1 and draw.random() < 0.03:
        return [draw.choice(leaves[:3]) for _ in range(draw.choice((1023, 2048, 4100)))]
    length = draw.choice(LENGTHS if depth else (*LENGTHS, 300))
    values = [tree(draw, leaves, has_maps, depth + 1) for _ in range(length)]
    if has_maps and draw.random() < 0.5:
        return {f"key {at}": value for at, value in enumerate(values)}
    return values


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_a_result_passes_through_a_script_unchanged(seed: int) -> None:
    result = tree(random.Random(seed), [b"", b"text", -7, None, b"x" * 3000, "+OK"], False)
    result = [b"first", result]
    assert run("return redis.call('x')", calls=Calls(lambda _: result)) == result


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_decoding_gives_the_tables_that_the_lua_implementations_give(seed: int) -> None:
    draw = random.Random(seed)
    value = {"tree": tree(draw, ["", "é", -7, None, 0.25, True, False], True), "long": "x" * 20_000}
    value |= {f"field {at}": at for at in range(draw.choice((0, 1500)))}
    for data, fast, slow in (
        (json.dumps(value).encode(), "cjson.decode(ARGV[1])", "cjson.new().decode(ARGV[1])"),
        (msgpack.packb(value), "cmsgpack.unpack(ARGV[1])", "cmsgpack.unpack_limit(ARGV[1], 0)"),
    ):
        shown = SHOW + "return table.concat(show(%s, {}), ' ')"
        assert run(shown % fast, data) == run(shown % slow, data)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_encoding_gives_the_text_that_the_lua_implementation_gives(seed: int) -> None:
    draw = random.Random(seed)
    leaves = ["", 'a "quote"', "é", -7, None, 0.25, True]
    value = [tree(draw, leaves, True), {f"field {at}": draw.choice(leaves) for at in range(900)}]
    script = """local t = cjson.decode(ARGV[1])
        return {cjson.encode(t), cjson.encode(t[1]), cjson.encode({1})}"""
    text = json.dumps(value).encode()
    assert run(script, text) == run("local cjson = cjson.new() " + script, text)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(12))
def test_packing_gives_the_bytes_that_the_lua_implementation_gives(seed: int) -> None:
    draw = random.Random(seed)
    leaves = [
        *("x" * length for length in (0, 31, 32, 255, 256)), True, False, None,
        *(sign * (2**bits + by) for sign in (1, -1) for bits in (7, 8, 16, 32) for by in (-1, 0)),
        *(draw.randrange(-1 << 25, 1 << 25) * 2.0 ** draw.randrange(-160, 5) for _ in range(40)),
        0.1, 2.0**-126, 2.0**-127, 2.0**-149, 1e300,
    ]  # fmt: skip
    text = json.dumps([leaves, tree(draw, leaves, True)]).encode()
    script = (
        "local t = cjson.decode(ARGV[1]) return cmsgpack.pack(t) .. '\\1' == cmsgpack.pack(t, 1)"
    )
    assert run(script, text) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "value",
    [
        "{0/0, 1/0, -1/0, -1/math.huge, type}",
        "{1, nil, 3}",
        "{1, a = 2}",
        "{a = 1, [2] = 2}",
        "{[2] = 2, [1] = 1}",
        "{[false] = 1, [('x'):rep(40)] = 2}",
        "{[('x'):rep(40)] = 2}",
        "(function(t) for _ = 1, 15 do t = {t} end return t end)({1})",
        "(function(t) for _ = 1, 16 do t = {t} end return t end)({1})",
        "(function(t) for at = 1, 65536 do t[at] = 1 end return t end)({})",
    ],
)
def test_unusual_tables_are_packed_the_same_on_both_paths(value: str) -> None:
    assert run(f"local t = {value} return cmsgpack.pack(t) .. '\\1' == cmsgpack.pack(t, 1)") == 1


@pytest.mark.slow
def test_a_large_table_is_packed_within_the_limit_on_memory() -> None:
    script = "local t = {} for i = 1, 1.2e6 do t[i] = 'a' end return #cmsgpack.pack(t)"
    assert run(script) == 2_400_005


@pytest.mark.slow
@pytest.mark.parametrize("heap", ["", "local ballast = ('x'):rep(4e6)"])
@pytest.mark.parametrize(
    ("value", "result"),
    [
        ("{1, nil, 3}", [1]),
        ("{{1, nil, 3}, nil, 3}", [[1]]),
        ("{{}, false, true, {false}}", [[], None, 1, [None]]),
        ("{{{ok = 'a'}, {map = {b = {1}}}}, 2}", [["+a", [MAP, b"b", [1]]], 2]),
        ("{setmetatable({1}, {__index = error}), 2}", [[1], 2]),
    ],
)
def test_a_reply_ends_at_its_first_nil_at_any_depth(heap: str, value: str, result: Result) -> None:
    assert run(f"{heap} return {value}") == result


def test_one_level_more_than_the_deepest_reply_stops_the_script() -> None:
    with pytest.raises(ScriptStopped, match="reached lua stack limit"):
        run("local t = {} for i = 1, 101 do t = {t} end return t")


def test_a_coroutine_gets_nested_results() -> None:
    result: Result = [[b"%d" % number, [number]] for number in range(3000)]
    script = "return coroutine.wrap(function() return redis.call('x') end)()"
    assert run(script, calls=Calls(lambda _: result)) == result


def test_a_long_array_that_claims_more_than_it_has_is_an_error() -> None:
    data = b"\xdd\x00\x00\x4f\x00" * 100 + bytes(20_500)
    assert "Missing bytes" in str(run("return cmsgpack.unpack(ARGV[1])", data))

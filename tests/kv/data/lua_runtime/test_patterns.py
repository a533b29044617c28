"""The pattern matcher in Lua agrees with the one in C, and long input with short input."""

import random
from importlib.resources import files

import pytest

from rafter_kv.data.lua_runtime.lua_state import new_state
from tests.kv.data.lua_runtime.runtime_kit import run

PIECES = [
    "a",
    "b",
    ".",
    "%a",
    "%d",
    "[ab]",
    "[^a]",
    "[]a-c]",
    "[%]]",
    "*",
    "+",
    "-",
    "?",
    "(",
    ")",
    "()",
    "(a*)",
    "(.-)",
    "^",
    "$",
    "%1",
    "%2",
    "%0",
    "%b()",
    "%f[a]",
    "%f[%z]",
    "%",
    "[",
    "%f",
    "%b",
    "\0",
    "%(",
]
COMPARE = b"""
    local common, patterns = ...
    common = loadstring(common)({}, function(message) error(message, 0) end)
    patterns = loadstring(patterns, '=patterns')(common)
    local function all(library, text, pattern, number, replacement)
        local lines, each = {}, library.gmatch(text, pattern)
        local function add(...)
            for at = 1, select('#', ...) do lines[#lines + 1] = tostring((select(at, ...))) end
            return ...
        end
        add(pcall(library.find, text, pattern, number))
        add(pcall(library.find, text, pattern, number, true))
        add(pcall(library.match, text, pattern, number))
        for _, with in ipairs({replacement, {a = 1, b = {}}, add}) do
            add(pcall(library.gsub, text, pattern, with, number))
        end
        for _ = 1, 12 do if not add(pcall(each)) then break end end
        -- The sandbox replaces the position that C adds to an error.
        return (table.concat(lines, '|'):gsub('patterns:%d+: ', ''))
    end
    return function(limit, ...)
        patterns.limits = setmetatable({}, {__index = function() return limit end})
        return all(patterns, ...), all(string, ...)
    end
"""


@pytest.mark.slow
def test_random_patterns_match_as_in_c() -> None:
    sources = [
        files("rafter_kv.data.lua_runtime").joinpath(f"lua/{name}.lua").read_bytes()
        for name in ("common", "patterns")
    ]
    compare, generator = new_state(0).execute(COMPARE, *sources), random.Random(1)
    for _ in range(10_000):
        text = bytes(generator.choices(b"aaabb1()]^\0", k=generator.randrange(9)))
        pattern = "".join(generator.choices(PIECES, k=generator.randrange(6))).encode()
        number = generator.choice([None, None, -20, -2, 0, 1, 3, 20])
        replacement = generator.choice([b"", b"<%0%1>", b"%2", b"%%x%"])
        # The C matcher gets pieces up to this length: none, some, or the whole text.
        for limit in -1, generator.randrange(10):
            ours, theirs = compare(limit, text, pattern, number, replacement)
            assert ours == theirs, (limit, text, pattern, number, replacement)


READ_IN_C = b"""
    local common, patterns = ...
    local cost = 0
    for _, name in ipairs({'find', 'gmatch', 'gsub'}) do
        local original = string[name]
        string[name] = function(text, pattern, ...)
            if pattern:sub(1, 1) == '[' then cost = cost + #text * #pattern end
            return original(text, pattern, ...)
        end
    end
    patterns = loadstring(patterns)(loadstring(common)({}, error))
    local text, pattern = ('a'):rep(2e4), '[' .. ('b'):rep(1000) .. ']x'
    patterns.find(text, pattern)
    patterns.gmatch(text, pattern)()
    patterns.gsub(text, pattern, '')
    return cost
"""


def test_a_long_class_is_not_read_again_for_each_byte_of_a_long_text() -> None:
    lua = files("rafter_kv.data.lua_runtime").joinpath("lua")
    sources = [lua.joinpath(f"{name}.lua").read_bytes() for name in ("common", "patterns")]
    assert new_state(0).execute(READ_IN_C, *sources) < 100_000


@pytest.mark.slow
def test_a_deep_pattern_is_an_error_and_no_crash() -> None:
    assert "stack overflow" in str(run("return ('a'):rep(1e5):find(('a?'):rep(1e5))"))


@pytest.mark.slow
@pytest.mark.parametrize(
    "claim",
    [
        "s:upper() == ('ABC'):rep(5e5)",
        "s:reverse() == ('cba'):rep(5e5)",
        "(s .. 'd'):find('cd', 1, true) == #s",
        "s:gsub('b', '', 3000) == ('ac'):rep(3000) .. s:sub(9001)",
        "s:gsub('(a)b+', '%1') == ('ac'):rep(5e5)",
        "(s .. 'key=12;'):match('key=(.-);') == '12'",
        "(s .. 'ab1'):gmatch('([ab]+)%d')() == 'ab'",
        "table.concat(t, ',', 2, 9001) == ('x,'):rep(8999) .. 'x'",
        "table.remove(t, 1) == 'first' and #t == 3e5 - 1",
        "not table.insert(t, 1, 'new') and t[2] == 'first' and #t == 3e5 + 1",
    ],
)
def test_functions_that_divide_long_input_give_the_usual_results(claim: str) -> None:
    setup = "local s, t = ('abc'):rep(5e5), {'first'} for i = 2, 3e5 do t[i] = 'x' end"
    assert run(f"{setup} return {claim}") == 1

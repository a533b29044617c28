"""Libraries of functions, beside those of a real redis-server."""

import pytest

from rafter_kv.data.lua_runtime.functions import Functions
from rafter_kv.data.lua_runtime.runtime import ScriptStopped
from rafter_kv.data.state.scripts import ScriptStore
from rafter_kv.results import CommandError
from tests.kv.data.lua_runtime.kit import Group
from tests.kv.data.lua_runtime.runtime_kit import Calls
from tests.kv.differential import Pair

COUNTER = b"""#!lua name=counter
local function add(keys, args)
    return redis.call('incrby', keys[1], args[1] or 1)
end
local function value(keys) return tonumber(redis.call('get', keys[1])) end
redis.register_function('add', add)
redis.register_function{function_name='value', callback=value, flags={'no-writes'}, description='d'}
"""


def library(code: str, name: str = "lib") -> bytes:
    return f"#!lua name={name}\n{code}".encode()


REGISTER = "redis.register_function"


@pytest.mark.slow
@pytest.mark.parametrize(
    "source",
    [
        COUNTER,
        b"return 1",
        b"#!lua name=x",
        b"#!lua\nx",
        b"#!lua name=a.b\nx",
        b"#!lua name=a name=b\nx",
        b"#!lua name=a foo=b\nx",
        b"#!js name=a\nx",
        library("x = "),
        library("return 1"),
        library("error('no')"),
        library("local x = nil + 1"),
        library("redis.call('get','a')"),
        library("return foo"),
        library("a = 1"),
        library("string.upper('a')"),
        library(f"{REGISTER}()"),
        library(f"{REGISTER}('f')"),
        library(f"{REGISTER}('f', 5)"),
        library(f"{REGISTER}({{}}, function() end)"),
        library(f"{REGISTER}('f g', function() end)"),
        library(f"{REGISTER}('f', function() end, 1)"),
        library(f"{REGISTER}('f', function() end) {REGISTER}('f', function() end)"),
        library(f"{REGISTER}{{function_name='f'}}"),
        library(f"{REGISTER}{{callback=function() end}}"),
        library(f"{REGISTER}{{function_name='f', callback=function() end, flags={{'x'}}}}"),
        library(f"{REGISTER}{{function_name='f', callback=function() end, flags=1}}"),
        library(f"{REGISTER}{{function_name='f', callback=function() end, what=1}}"),
    ],
)
def test_libraries_are_accepted_and_refused_as_in_redis(pair: Pair, source: bytes) -> None:
    pair.clear()
    pair.run([[b"FUNCTION", b"FLUSH"], [b"FUNCTION", b"LOAD", source]])


def test_functions_behave_as_in_redis(pair: Pair) -> None:
    pair.clear()
    other = library(f"{REGISTER}('f', function(keys, args) return {{keys, args, #keys}} end)")
    wrong = library(f"{REGISTER}('g', function() return redis.call('nonsense') end)", "wrong")
    taken = library(f"{REGISTER}('add', function() end)", "taken")
    pair.run(
        [
            [b"FUNCTION", b"FLUSH"],
            [b"FUNCTION", b"LOAD", COUNTER],
            [b"FUNCTION", b"LOAD", COUNTER],
            [b"FUNCTION", b"LOAD", b"REPLACE", COUNTER],
            [b"FUNCTION", b"LOAD", b"NOW", COUNTER],
            [b"FUNCTION", b"LOAD", taken],
            [b"FCALL", b"add", b"1", b"n", b"5"],
            [b"FCALL", b"add", b"1", b"n"],
            [b"FCALL", b"value", b"1", b"n"],
            [b"FCALL_RO", b"value", b"1", b"n"],
            [b"FCALL_RO", b"add", b"1", b"n"],
            [b"FCALL", b"Add", b"0"],
            [b"FCALL", b"nothing", b"0"],
            [b"FCALL", b"add", b"x"],
            [b"FCALL", b"add", b"-1"],
            [b"FCALL", b"add", b"2", b"n"],
            [b"FUNCTION", b"LOAD", other],
            [b"FCALL", b"f", b"1", b"k", b"a", b"b"],
            [b"FUNCTION", b"LOAD", wrong],
            [b"FCALL", b"g", b"0"],
            [b"FUNCTION", b"STATS"],
            [b"FUNCTION", b"LIST", b"LIBRARYNAME", b"li*"],
            [b"FUNCTION", b"LIST", b"LIBRARYNAME", b"LI*", b"WITHCODE"],
            [b"FUNCTION", b"LIST", b"LIBRARYNAME"],
            [b"FUNCTION", b"LIST", b"nonsense"],
            [b"FUNCTION", b"DELETE", b"lib"],
            [b"FUNCTION", b"DELETE", b"lib"],
            [b"FCALL", b"f", b"0"],
            [b"FUNCTION", b"FLUSH", b"NOW"],
            [b"FUNCTION", b"FLUSH", b"SYNC"],
            [b"FUNCTION", b"LIST"],
        ]
    )


def test_dumps_go_in_both_directions(pair: Pair) -> None:
    pair.clear()
    pair.run([[b"FUNCTION", b"FLUSH"], [b"FUNCTION", b"LOAD", COUNTER]])
    payload = pair.ours([b"FUNCTION", b"DUMP"])
    assert isinstance(payload, bytes)
    theirs = pair.theirs([b"FUNCTION", b"DUMP"])
    pair.run([[b"FUNCTION", b"FLUSH"], [b"FUNCTION", b"RESTORE", theirs]])
    assert pair.ours([b"FUNCTION", b"DUMP"]) == payload
    pair.run(
        [
            [b"FUNCTION", b"RESTORE", payload],
            [b"FUNCTION", b"RESTORE", payload, b"REPLACE"],
            [b"FUNCTION", b"RESTORE", payload, b"FLUSH"],
            [b"FUNCTION", b"RESTORE", payload, b"NOW"],
            [b"FUNCTION", b"restore", payload, b"REPLACE", b"REPLACE"],
            [b"FUNCTION", b"FLUSH", b"SYNC", b"SYNC"],
            [b"FUNCTION", b"FLUSH", b"NOW"],
            [b"FUNCTION", b"RESTORE", payload[:-1]],
            [b"FCALL", b"add", b"1", b"m"],
        ]
    )


def test_a_library_keeps_nothing_between_two_calls() -> None:
    """A replica that started later would have counted less."""
    group = Group()
    source = library(f"local n = 0 {REGISTER}('f', function() n = n + 1 return n end)")
    assert group.run("FUNCTION", "LOAD", source) == b"lib"
    assert [group.run("FCALL", "f", 0) for _ in range(3)] == [1, 1, 1]


@pytest.mark.slow
def test_a_library_that_loops_ticks_and_is_refused() -> None:
    functions, calls = Functions(ScriptStore()), Calls()
    with pytest.raises(CommandError, match="FUNCTION LOAD timeout"):
        functions.execute([b"FUNCTION|LOAD", b"LOAD", library("while true do end")], calls.tick)
    assert calls.ticks > 1000


@pytest.mark.slow
def test_a_library_that_allocates_without_end_is_stopped() -> None:
    source = library("local s = 'x' while true do s = s .. s end")
    with pytest.raises(ScriptStopped, match="memory"):
        Functions(ScriptStore()).execute([b"FUNCTION|LOAD", b"LOAD", source])

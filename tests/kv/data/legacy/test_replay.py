"""No script in the log stops a replica or makes replicas differ, and old entries replay exactly."""

import pytest

from rafter_core.sessions.batch import Batch
from rafter_core.slices import finish
from rafter_kv.data.legacy import redis_library
from rafter_kv.data.machine.batch_rules import without_growth
from tests.kv.data.lua_runtime.kit import Group


@pytest.mark.slow
@pytest.mark.parametrize(
    ("script", "text"),
    [
        ("return {set = {[cjson.null] = true}}", "differs between replicas"),
        ("return {map = {[{}] = 1}}", "differs between replicas"),
        ("return unpack({}, 0, 2^31 - 1)", "too many results to unpack"),
        ("return unpack({1}, -2^31)", "too many results to unpack"),
        ("return unpack({}, 2^31, '5')", "too many results to unpack"),
        ("return unpack(nil)", "user_script:1: bad argument #1 to 'unpack' (table expected"),
        ("error(setmetatable({}, {__index = function() while 1 do end end}))", "unknown error"),
        ("local s, t = ('x'):rep(1e6), {} for i = 1, 1e5 do t[i] = s end return t", "512 MB"),
        ("local _, real = pairs(_G) real.x = 1", "readonly table"),
        ("local _, real = pairs(redis) real.call = nil", "readonly table"),
        ("error(function() end)", "function: 0x000000000040"),
        ("return _G[{}]", "table: 0x000000000040"),
        ("error(tostring(setmetatable({}, {__metatable = {__tostring = 1}})))", "0x000000000040"),
    ],
)
def test_all_replicas_return_the_same_error(script: str, text: str) -> None:
    group = Group(replicas=2)
    result = group.eval(script)
    assert isinstance(result, str)
    assert text in result
    assert group.eval("return redis.call('incr', 'n')") == 1


@pytest.mark.slow
@pytest.mark.interpreted
@pytest.mark.parametrize("command", ["'rpush', 'l', s", "'set', i, s", "'setrange', i, 1e5, 'x'"])
def test_endless_writes_are_ended(command: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(redis_library, "WRITTEN_BYTES_MAX", 2 << 20)
    group = Group(replicas=2)
    loop = "local s = ('x'):rep(1e5) for i = 1, 500 do pcall(redis.call, {}) end"
    assert group.eval(loop.format("'set', 'same', s")) is None
    assert group.eval(loop.format(command)) == "-ERR The script was ended: it wrote more than 2 MB"


@pytest.mark.slow
@pytest.mark.interpreted
def test_endless_concatenation_is_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(redis_library, "COLLECTED_BYTES_MAX", 64 << 20)
    script = "local s = '' while true do s = s .. 'xxxxxxxx' redis.call('incr', 'n') end"
    assert "allocated more than 64 MB" in str(Group(replicas=3).eval(script))


@pytest.mark.slow
def test_the_memory_limit_is_reached_at_the_same_step() -> None:
    script = """local t, s = {}, ('x'):rep(1e5)
        while true do local n = redis.call('incr', 'n') t[{}] = (s .. n):sub(2) .. n end"""
    assert "96 MB of memory" in str(Group(replicas=3).eval(script))


def test_a_long_script_stays_in_the_selected_database() -> None:
    group = Group(replicas=2)
    group.eval("redis.call('select', 1) for i = 1, 1000 do redis.call('set', i, i) end")
    assert group.machines[0].database_counts[1] == (1000, 0)


def test_a_long_script_that_has_written_continues_at_maxmemory() -> None:
    script = b"redis.call('del', 'a') for i = 1, 1000 do redis.call('incr', 'n') end return 1"
    (command,) = finish(without_growth(Batch(1, 7, 1, 1, [[b"EVAL", script, b"0"]]))).commands
    assert Group(replicas=2).write([*command]) == [1]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("body", "rounds"),
    [
        ("", 3184),
        ("unpack({1,2},1,2)", 2534),
        ("for k in pairs({a=1}) do end", 1503),
        ("tostring(setmetatable({},{__tostring=function() return 'a' end}))", 1051),
        ("pcall(function() return nope end)", 803),
        ("cjson.decode(cjson.encode({a={1,'b'}}))", 133),
        ("cmsgpack.unpack(cmsgpack.pack({1.5,'a'}))", 284),
        ("struct.pack('!4bi',1,bit.bxor(math.random(9),3))", 122),
        ("redis.pcall('ping')", 170),
        ("loadstring('return 1')", 1417),
    ],
)
def test_the_step_limit_is_reached_where_level_1_nodes_reach_it(body: str, rounds: int) -> None:
    group = Group()
    group.machines[0].scripts.steps_max = 2_000_000
    group.eval(f"while true do for i=1,20 do {body} end redis.call('incr','n') end")
    assert group.run("GET", "n") == b"%d" % rounds


def test_the_instructions_before_a_script_count_as_on_level_1_nodes() -> None:
    group = Group()
    group.machines[0].scripts.steps_max = 200_000
    assert group.eval("for i=1,209653 do end return 1") == 1
    assert "was ended" in str(group.eval("for i=1,209654 do end return 1"))


def test_missing_arguments_of_a_vararg_function_do_not_overflow_the_stack() -> None:
    names = ",".join(f"p{number}" for number in range(190))
    script = f"for i = 1, 200 do coroutine.wrap(function({names}, ...) return ... end)() end"
    assert Group().eval(f"{script} loadstring('{script}')() return 1") == 1


@pytest.mark.parametrize(
    ("call", "text"),
    [
        ("coroutine.resume, 1", b"[C]:331: bad argument #1 to 'resume' (coroutine expected)"),
        ("struct.pack, '!4bi3', 1, 2", b"[C]:88: attempt to call field 'padding' (a nil value)"),
        ("unpack, 1", b"bad argument #1 to '?' (table expected, got number)"),
    ],
)
def test_error_texts_are_those_of_level_1_nodes(call: str, text: bytes) -> None:
    assert Group().eval(f"return select(2, pcall({call}))") == text


def test_a_stack_overflow_while_a_result_is_built_ends_the_script() -> None:
    script = "local function f() pcall(f) redis.pcall('nonsense') end f()"
    assert Group(replicas=2).eval(script) == redis_library.TOO_DEEP


@pytest.mark.slow
def test_the_step_limit_may_be_reached_while_a_result_is_built() -> None:
    group = Group(replicas=2)
    group.run("RPUSH", "l", *range(400))
    for padding in range(0, 130_000, 1777):
        script = f"for i = 1, {padding} do end for i = 1, 9 do redis.call('lrange', 'l', 0, -1) end"
        assert group.eval(script) is None

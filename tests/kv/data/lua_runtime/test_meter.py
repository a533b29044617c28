"""Ticks and the memory limit."""

import pytest

from rafter_kv.data.lua_runtime import meter
from rafter_kv.data.lua_runtime.runtime import ScriptStopped
from tests.kv.data.lua_runtime.runtime_kit import OUT_OF_TICKS, Calls, run


@pytest.mark.slow
@pytest.mark.parametrize(
    "script",
    [
        "while true do end",
        "local s = '' while true do s = s .. 'x' end",
        "while true do (''):rep(2^31 - 1) end",
        "('a'):rep(99):find(('a*'):rep(30) .. 'b')",
        "('a'):rep(1e6):gsub('a-b', '')",
        "('a'):rep(4e6):find(('a'):rep(2e6) .. 'b', 1, true)",
        "table.insert({}, -2^31, 1)",
        "loadstring('local a return ' .. ('a or '):rep(2e5) .. 'a')",
        "local function f() while true do pcall(f) end end f()",
        "local function f() while true do coroutine.resume(coroutine.create(f)) end end f()",
        "local t = {} for i = 1, 40 do t = {t, t} end cjson.encode(t)",
    ],
)
def test_work_without_end_ticks(script: str) -> None:
    with pytest.raises(ScriptStopped, match=OUT_OF_TICKS):
        run(script, calls=Calls(ticks_max=5))


@pytest.mark.slow
@pytest.mark.parametrize(
    "body", ["for i = 1, 2000 do x = a < b end", "x = a < b " * 2000], ids=["loop", "line"]
)
def test_a_few_slow_instructions_tick(body: str) -> None:
    with pytest.raises(ScriptStopped, match=OUT_OF_TICKS):
        run(f"local a, x = ('\\0'):rep(1e6) local b = a .. 'x' {body}", calls=Calls(ticks_max=3))


@pytest.mark.slow
@pytest.mark.parametrize(
    "body",
    [
        "s = s .. s",
        "t[i] = s .. i",
        "t[i] = redis.call('x', i) .. s .. i",
        "t[i] = s .. i redis.pcall({})",
        "s:rep(1e6)",
    ],
)
def test_a_script_cannot_catch_the_memory_limit(body: str) -> None:
    with pytest.raises(ScriptStopped, match="more than 96 MB"):
        run(f"local s, t = ('x'):rep(1e6), {{}} for i = 1, 1e9 do pcall(function() {body} end) end")


@pytest.mark.slow
def test_garbage_does_not_count_against_the_limit() -> None:
    assert (
        run("local s, t = ('x'):rep(1e6), {} for i = 1, 400 do t[i % 50] = s .. i end return 1")
        == 1
    )


@pytest.mark.interpreted
def test_running_scripts_share_a_memory_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(meter, "PROCESS_BYTES_MAX", 35 << 20)
    calls = Calls(lambda _: run("redis.call('x')", bytes(10 << 20), calls=calls))
    with pytest.raises(ScriptStopped, match="together needed more than 35 MB"):
        run("redis.call('x')", calls=calls)

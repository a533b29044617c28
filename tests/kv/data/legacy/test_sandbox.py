"""Scripts are isolated from the host and from each other."""

import pytest

from rafter_kv.data.legacy import sandbox
from rafter_kv.data.legacy.redis_library import ScriptContext
from rafter_kv.data.legacy.sandbox import Interpreter, Program
from rafter_kv.data.state.databases import Databases
from tests.kv.data.lua_runtime.kit import Group
from tests.kv.data.lua_runtime.runtime_kit import ABSENT_GLOBALS


@pytest.fixture(scope="module")
def group() -> Group:
    return Group()


def test_logged_scripts_see_nothing_of_later_redis_versions(group: Group) -> None:
    assert group.eval("return {redis.REDIS_VERSION, redis.REDIS_VERSION_NUM}") == [b"7.2.4", 459268]
    assert "Invalid stream ID" in str(group.eval("return redis.pcall('XREAD','STREAMS','s','+')"))


@pytest.mark.slow
@pytest.mark.parametrize("name", ABSENT_GLOBALS)
def test_scripts_cannot_escape_the_sandbox(group: Group, name: str) -> None:
    expected = f"Script attempted to access nonexistent global variable '{name}'"
    assert expected in str(group.eval(f"return {name}"))
    assert expected in str(group.eval(f"return loadstring('return {name}')()"))
    assert group.eval(f"return rawget(_G,'{name}')") is None


@pytest.mark.parametrize(
    "script",
    [
        "x = 1",
        "KEYS = {}",
        "_G.x = 1",
        "string.x = 1",
        "redis.call = nil",
        "rawset(_G, 'x', 1)",
        "rawset(string, 'x', 1)",
        "setmetatable(_G, {})",
        "getmetatable('').__index = nil",
        "getmetatable('').__index.x = 1",
        "cjson.encode = nil",
    ],
)
def test_shared_globals_are_read_only(group: Group, script: str) -> None:
    assert "Attempt to modify a readonly table" in str(group.eval(script))


def test_nothing_is_left_for_the_next_script(group: Group) -> None:
    group.eval("table.insert(math, 5) cjson.encode_number_precision(3) redis.setresp(3)")
    assert group.eval("return math[1]") is None
    assert group.eval("return cjson.encode(1/3)") == b"0.33333333333333"
    assert group.eval("return redis.call('get','nothing') == false") == 1


def test_objects_of_python_are_out_of_reach(group: Group) -> None:
    for name in ("call", "pcall", "log", "sha1hex", "setresp"):
        assert group.eval(f"return type(redis.{name})") == b"function"
        assert "attempt to index" in str(group.eval(f"return redis.{name}.__self__"))
    caught = "local ok, e = pcall(redis.call) return {type(e), type(select(2, xpcall("
    caught += "redis.call, function(e) return e end)))}"
    assert group.eval(caught) == [b"string", b"table"]
    resumed = (
        "return type(select(2, coroutine.resume(coroutine.create(function() redis.call() end))))"
    )
    assert group.eval(resumed) == b"table"


def test_bytecode_is_not_loaded(group: Group) -> None:
    dump = "string.dump(function() return 1 end)"
    assert group.eval(f"return {{loadstring({dump})}}") == []
    assert "bytecode" in str(group.eval(f"return select(2, loadstring({dump}))"))
    assert "bytecode" in str(group.run("EVAL", b"\x1bLuaQ", 0))


def test_table_order_does_not_depend_on_addresses(group: Group) -> None:
    script = "local t = {[{}]=1, [{}]=2, a=3} for k in pairs(t) do redis.call('incr','n') end"
    assert "differs between replicas" in str(group.eval(script))
    assert group.run("GET", "n") is None
    assert group.eval("local t, k = {}, {} t[k] = 5 return t[k]") == 5


def test_errors_name_the_line_also_in_what_a_script_returns(group: Group) -> None:
    reply = str(group.eval("local x = 1\nreturn cjson.decode('[')"))
    assert reply.startswith("-ERR user_script:2: Expected value but found T_END at character 2")
    assert reply.endswith("on @user_script:2.")
    constants = ",".join(map(str, range(60_000)))
    assert group.eval(f"local t = {{{constants}}} return math.max(#t, t[60000])") == 60_000


@pytest.mark.slow
def test_garbage_is_collected_and_a_full_interpreter_replaced(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    group = Group()
    script = "local t = {} for i = 1, 100 do t[i] = string.rep('x', 100000 + i) end return #t"
    for _ in range(30):
        assert group.eval(script) == 100
    monkeypatch.setattr(sandbox, "FUNCTIONS_MAX", 2)
    assert [group.eval(f"return {number}") for number in range(5)] == [0, 1, 2, 3, 4]
    assert group.eval("return 0") == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    "script",
    [
        "local t = {} while true do t[#t+1] = {} end",
        "local t = {} pcall(function() while true do t[#t+1] = {} end end) return 1",
        "local t = {} while true do t[#t+1] = redis.call('get','a') .. #t end",
        "local t = {} while true do t[#t+1] = redis.call('lrange','l',0,-1) end",
        "local t = {} while true do t[#t+1] = cmsgpack.pack(#t + 0.1) end",
        "local t = {} while true do t[#t+1] = redis.pcall('nonsense') end",
        "local t = {} while true do t[#t+1] = redis.sha1hex(#t) end",
        "local s = string.rep('x', 1000) while true do s = s .. s end",
        "local t = {} for i = 1, 1e9 do t[i] = coroutine.create(function() end) end",
        "return string.rep('x', 3e6) .. string.rep('y', 3e6)",
        "local t = {} for i = 1, 40000 do t[i] = i .. 'x' end return t",
    ],
)
def test_a_script_may_run_out_of_memory_anywhere(script: str) -> None:
    """Where Lua raised its error within a call to Python, the process would end."""
    databases = Databases()
    databases.first.put(b"a", b"x" * 10_000)
    for bytes_max in range(1_500_000, 1_600_000, 7_919):
        tried = Interpreter(1 << 40, bytes_max)
        context = ScriptContext(databases.first, 0, is_logged=True, is_full=False)
        tried.library.begin(context)
        result = tried.run(Program(b"name", script.encode(), "name"), [b"a"], [b"b"])
        assert tried.library.is_ended, result
        assert result == "-ERR The script was ended: it needed more than 1 MB of memory"

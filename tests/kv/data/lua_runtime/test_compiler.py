"""Compiling, and the changes to the bytecode."""

import pytest

from rafter_kv.data.lua_runtime.runtime import ScriptStopped, load_script
from tests.kv.data.lua_runtime.runtime_kit import Calls, run


def test_a_long_source_can_be_stopped_while_it_compiles() -> None:
    with pytest.raises(ScriptStopped):
        load_script(b"local a return " + b"a or " * 200_000 + b"a", Calls(ticks_max=2).tick)


def test_an_error_names_the_line_of_a_tail_call_of_a_library() -> None:
    result = str(run("local function f()\nreturn cjson.decode('[') end\nlocal x = f()"))
    assert result.startswith("-ERR user_script:2: Expected value")
    assert result.endswith("on @user_script:2.")


def test_tail_recursion_has_no_limit() -> None:
    assert (
        run("local function f(n) if n == 0 then return 7 end return f(n - 1) end return f(1e5)")
        == 7
    )


def test_the_data_words_of_a_long_constructor_stay_as_they_are() -> None:
    assert run(f"local t = {{{'1,' * 60_000}}} return #table.concat(t)") == 60_000

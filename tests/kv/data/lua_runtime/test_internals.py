"""The views of Lua structures."""

from ctypes import addressof

import pytest

from rafter_kv.data.lua_runtime.internals import LuaThread, thread_at
from tests.kv.data.lua_runtime.runtime_kit import run


def test_a_state_with_another_layout_is_refused() -> None:
    memory = LuaThread(hook_period=5, allows_hook=1)
    assert thread_at(addressof(memory), 5).hook_period == 5
    with pytest.raises(RuntimeError):
        thread_at(addressof(memory), 6)


def test_missing_arguments_of_a_vararg_function_do_not_overflow_the_stack() -> None:
    names = ",".join(f"p{number}" for number in range(190))
    script = f"local function f({names}, ...) return select('#', ...) end "
    assert run(script + "for i = 1, 200 do coroutine.wrap(f)() end return f()") == 0

"""New Lua states."""

import pytest

from rafter_kv.data.lua_runtime.lua_state import new_state


def test_lua_cannot_read_attributes_of_python_objects() -> None:
    with pytest.raises(AttributeError):
        new_state(0).execute(b"return (...).__class__", object())

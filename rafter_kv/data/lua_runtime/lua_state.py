"""Creates Lua 5.1 states, and loads the Lua modules of this package into them."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache
from importlib.resources import files
from typing import Final

from lupa import lua51

from rafter_kv.data.lua_runtime.conversion import LuaValue

TABLE_TYPE: Final[object] = type(lua51.LuaRuntime().table())


def new_state(bytes_max: int) -> LuaValue:
    """Return a `LuaRuntime` whose allocations fail beyond `bytes_max`; 0 is no limit."""
    return lua51.LuaRuntime(
        encoding=None,
        register_eval=False,
        unpack_returned_tuples=True,
        attribute_filter=_refuse_attribute,
        max_memory=bytes_max,
    )


def load_sandbox(
    lua: LuaValue, path: str, modules: Iterable[str], host: dict[bytes, LuaValue]
) -> LuaValue:
    """Run a Lua file with `host` and the code of `modules` as arguments; return its result."""
    codes = {name.encode(): _bytecode(f"lua_runtime/lua/{name}") for name in modules}
    load = lua.execute(b"return function(text, ...) return loadstring(text, '=[C]')(...) end")
    return load(_bytecode(path), lua.table_from(host), lua.table_from(codes))


@cache
def _bytecode(path: str) -> bytes:
    text = _pin_lines(files("rafter_kv.data").joinpath(f"{path}.lua").read_bytes())
    code: bytes = new_state(0).execute(b"return string.dump(assert(loadstring(..., '=[C]')))", text)
    return code


def _pin_lines(text: bytes) -> bytes:
    """Reflow Lua code so that a line with the comment `-- line N` becomes line N.

    Errors of level 1 can contain these numbers, and must be the same in every version.
    """
    if b" -- line " not in text:
        return text
    lines = [b""]
    for line in text.splitlines():
        code, _, comment = (b" " + line).partition(b" --")
        if comment.startswith(b" line "):
            lines += [b""] * (int(comment.split()[1]) - len(lines))
        lines[-1] += code
    return b"\n".join(lines)


def _refuse_attribute(_object: object, _name: object, _is_setting: bool) -> object:
    raise AttributeError("scripts see no Python objects")

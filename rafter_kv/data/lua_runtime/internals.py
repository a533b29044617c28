"""Views of the C structures of Lua 5.1 (`lstate.h`, `lobject.h`), for what its API lacks.

Lua 5.1 has had its last release, so the layouts are fixed.
"""

from __future__ import annotations

from collections.abc import Callable
from ctypes import (
    POINTER,
    Structure,
    c_int,
    c_size_t,
    c_ubyte,
    c_uint32,
    c_ushort,
    c_void_p,
    sizeof,
    string_at,
)
from typing import Final

_SPARE_SLOTS: Final = 3
_NEEDS_ARG: Final = 4


class StringTable(Structure):
    """`stringtable`, the first member of `global_State`: a hash table with chained buckets."""

    _fields_ = (("buckets", c_void_p), ("count", c_uint32), ("size", c_int))


class LuaThread(Structure):
    """The beginning of `lua_State`."""

    _fields_ = (
        ("next", c_void_p),
        ("type_mark_status", c_ubyte * 3),
        ("top_base", c_void_p * 2),
        ("strings", POINTER(StringTable)),
        ("stack_pointers", c_void_p * 6),
        ("stack_sizes", c_int * 2),
        ("c_calls", c_ushort * 2),
        ("hook_mask", c_ubyte),
        ("allows_hook", c_ubyte),
        ("hook_period", c_int),
        ("hook_count", c_int),
    )


class _String(Structure):
    """`TString`, which the bytes follow."""

    _fields_ = (("next", c_void_p), ("flags", c_ubyte * 3), ("hash", c_uint32), ("size", c_size_t))


class _Closure(Structure):
    """The beginning of `LClosure`."""

    _fields_ = (
        ("next", c_void_p),
        ("flags", c_ubyte * 4),
        ("gray_list_environment", c_void_p * 2),
        ("prototype", c_void_p),
    )


class _Prototype(Structure):
    """The beginning of `Proto`."""

    _fields_ = (
        ("next", c_void_p),
        ("type_mark", c_ubyte * 2),
        ("constants_code", c_void_p * 2),
        ("children", POINTER(c_void_p)),
        ("debug_information", c_void_p * 4),
        ("sizes", c_int * 4),
        ("child_count", c_int),
        ("locals_lines", c_int * 3),
        ("gray_list", c_void_p),
        ("upvalues", c_ubyte),
        ("parameters", c_ubyte),
        ("vararg_flags", c_ubyte),
    )


def string_bytes(address: int) -> bytes:
    """Return the content of a node of the string table."""
    return string_at(address + sizeof(_String), _String.from_address(address).size)


def secure_varargs(spend: Callable[[int], None], chunk: bytes) -> None:
    """Work around CVE-2014-5461 in a chunk that was just loaded, given as `tostring` shows it.

    Lua reserves no stack for the missing arguments of a vararg function, and overruns it. It checks
    again if the function is flagged as needing the old-style table `arg`. The bytecode loader
    rejects that flag together with `...`, so it is set here.
    """
    pending = [_Closure.from_address(int(chunk.split()[1], 16)).prototype]
    while pending:
        spend(2)
        function = _Prototype.from_address(pending.pop())
        pending += function.children[: function.child_count]
        if function.vararg_flags and function.parameters > _SPARE_SLOTS:
            function.vararg_flags |= _NEEDS_ARG


def thread_at(address: int, hook_period: int) -> LuaThread:
    """Return a view of a `lua_State`, valid until that is closed.

    Raises RuntimeError unless it shows the period of the count hook that the caller has set.
    """
    thread = LuaThread.from_address(address)
    if thread.hook_period != hook_period or thread.allows_hook != 1:
        raise RuntimeError("lupa.lua51 was not built from the sources of Lua 5.1")
    return thread

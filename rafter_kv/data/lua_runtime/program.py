"""Compiled scripts and functions."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, NamedTuple

from rafter_kv.data.lua_runtime.conversion import LuaValue

SOURCE_BYTES_MAX: Final = 1 << 20


class Program:
    """A script, named by its SHA-1 in hex, or a function with the source of its library.

    `flags` is None for a script without a shebang.
    """

    __slots__ = ("bytecode", "flags", "is_function", "name", "source")

    def __init__(
        self,
        name: bytes,
        source: bytes,
        flags: frozenset[bytes] | None,
        bytecode: bytes,
        is_function: bool = False,
    ) -> None:
        self.name = name
        self.source = source
        self.flags = flags
        self.bytecode = bytecode
        self.is_function = is_function


class Function(NamedTuple):
    """A function that a library has registered."""

    name: bytes
    description: bytes | None
    flags: frozenset[bytes]


class CompileError(Exception):
    """A script or a library cannot be used. `text` says why."""

    def __init__(self, text: bytes) -> None:
        super().__init__(text)
        self.text = text


def read_functions(registered: Iterable[LuaValue]) -> list[Function]:
    """Return the functions that `register_all` in functions.lua has listed."""
    fields = iter(registered)
    return [
        Function(name, description or None, frozenset(flags.split(b",") if flags else ()))
        for name, description, flags in zip(fields, fields, fields, strict=True)
    ]

"""Converts command results to Lua values, and script return values to results.

Scalars pass unchanged. The Lua functions in `Tables` build arrays, a few hundred values at a time.
A return value arrives as a shape string, one letter per value, plus the values: see `answer` in
sandbox.lua.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from rafter_kv.data.lua_runtime.conversion import (
    VALUES_AT_ONCE,
    LuaValue,
    TableBuilder,
    line,
    scalar,
)
from rafter_kv.results import (
    MAP,
    SET,
    Result,
)

_VALUE_BYTES: Final = 100
"""An upper bound on a value's memory overhead."""


class Tables(TableBuilder):
    """Makes Lua tables. `check_memory` and `spend` are those of `RedisLibrary`."""

    __slots__ = ("_array", "_check_memory", "_error", "_extend", "_field", "_map", "_set", "_spend")

    def __init__(
        self, entry: LuaValue, check_memory: Callable[[int], None], spend: Callable[[int], None]
    ) -> None:
        self._check_memory = check_memory
        self._spend = spend
        self._array: Callable[..., LuaValue] = entry[b"array"]
        self._error: Callable[[bytes], LuaValue] = entry[b"error"]
        self._extend: Callable[..., LuaValue] = entry[b"extend"]
        self._field: Callable[..., LuaValue] = entry[b"field"]
        self._map: Callable[..., LuaValue] = entry[b"map"]
        self._set: Callable[..., LuaValue] = entry[b"set"]

    def array(self, values: list[LuaValue]) -> LuaValue:
        """Return an array of Lua values."""
        table: LuaValue = None
        for begin in range(0, len(values), VALUES_AT_ONCE):
            part = values[begin : begin + VALUES_AT_ONCE]
            size = sum([len(value) for value in part if type(value) is bytes])
            self._check_memory(size + _VALUE_BYTES * len(part))
            if begin:
                self._extend(table, begin, *part)
                self._spend(len(part))
            else:
                table = self._array(*part)
        return self._array() if table is None else table

    def error(self, error: str) -> LuaValue:
        """Return an error line as redis.pcall returns it."""
        return self._error(error[1:].encode())

    def field(self, name: bytes, value: LuaValue) -> LuaValue:
        return self._field(name, value)

    def pair(self, first: LuaValue, second: LuaValue) -> LuaValue:
        return self._array(first, second)

    def set_of(self, members: list[LuaValue]) -> LuaValue:
        return self._set(self.array(members), len(members))

    def map_of(self, keys: list[LuaValue], values: list[LuaValue]) -> LuaValue:
        return self._map(self.array(keys), self.array(values), len(keys))

    def converted(self, count: int) -> None:
        self._spend(count)


def composed(
    shape: bytes, values: Iterator[LuaValue], protocol: int, spend: Callable[[int], None]
) -> Result:
    """Return the result that a shape and its values describe. `spend` is that of `RedisLibrary`."""
    stack: list[list[Result]] = [[]]
    for count, code in enumerate(shape, 1):
        if not count % VALUES_AT_ONCE:
            spend(VALUES_AT_ONCE)
        letter = chr(code)
        if letter == "]":
            whole = stack.pop()
            stack[-1].append(whole)
        elif letter == "[":
            stack.append([])
        elif letter == "{":
            stack.append([MAP])
        elif letter == "(":
            stack.append([SET])
        elif letter == "n":
            stack[-1].append(None)
        elif letter in "tf":
            stack[-1].append(scalar(letter == "t", protocol))
        elif letter in "+-":
            stack[-1].append(letter + line(next(values)))
        elif letter == "d":
            stack[-1].append(float(next(values)))
        else:
            stack[-1].append(scalar(next(values), protocol))
    return stack[0][0]

"""Results of commands as scripts see them, and what scripts return as results.

Scalars go over as they are. Arrays are made by functions of the Lua side, `Tables`, some hundred
values at a time. What a script returns comes as a shape, with a letter for each value, and the
values: see `answer` in sandbox.lua.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final, TypeAlias

from rafter_kv.resp.double_text import double_text
from rafter_kv.results import (
    BY_KEY,
    MAP,
    NO_ARRAY,
    NUMBER,
    PAIRS,
    SET,
    Portions,
    Result,
    printable,
)

LuaValue: TypeAlias = Any
"""What lupa hands over: bytes, numbers, booleans, None, or an object of its own."""
VALUES_AT_ONCE: Final = 200
_VALUE_BYTES: Final = 100
"""More than a value takes besides the bytes of a string."""
_INTEGER_END: Final = 1 << 63


class Tables:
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

    def array(self, values: Sequence[LuaValue]) -> LuaValue:
        """Return a table of values that Lua knows."""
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

    def result(self, result: Result, protocol: int) -> LuaValue:
        """Return the result of a command, which is no error, as a script sees it."""
        if type(result) is bytes or type(result) is int:
            return result
        if result is None:
            return None if protocol == 3 else False
        if type(result) is str:
            return self._field(b"ok", result[1:].encode())
        if type(result) is bool:
            return result if protocol == 3 else int(result)
        if type(result) is float:
            return self._double(double_text(result), protocol)
        if isinstance(result, Portions):
            result = result.whole()
        if isinstance(result, dict):
            result = [MAP, *(part for pair in result.items() for part in pair)]
        assert isinstance(result, list), "all other results are lists"
        return self._list(result, protocol)

    def _double(self, text: bytes, protocol: int) -> LuaValue:
        return self._field(b"double", float(text)) if protocol == 3 else text

    def _list(self, result: list[Result], protocol: int) -> LuaValue:
        mark = result[0] if result and type(result[0]) is str else ""
        if mark == NO_ARRAY:
            return None if protocol == 3 else False
        if mark == NUMBER:
            text = result[1]
            assert isinstance(text, bytes | str)
            return self._double(text if isinstance(text, bytes) else text.encode(), protocol)
        if mark not in (MAP, SET, PAIRS, BY_KEY):
            return self.array(self._elements(result, 0, protocol))
        values = self._elements(result, 1, protocol)
        if (mark == BY_KEY and protocol == 2) or (mark == PAIRS and protocol == 3):
            pairs = zip(values[::2], values[1::2], strict=True)
            return self.array([self._array(*pair) for pair in pairs])
        if protocol == 3 and mark == SET:
            return self._set(self.array(values), len(values))
        if protocol == 3 and mark in (MAP, BY_KEY):
            keys = self.array(values[::2])
            return self._map(keys, self.array(values[1::2]), len(values) // 2)
        return self.array(values)

    def _elements(self, result: list[Result], first: int, protocol: int) -> list[LuaValue]:
        values: list[LuaValue] = []
        for at in range(first, len(result)):
            values.append(self._element(result[at], protocol))
            if not len(values) % VALUES_AT_ONCE:
                self._spend(VALUES_AT_ONCE)
        return values

    def _element(self, value: Result, protocol: int) -> LuaValue:
        if type(value) is str and value.startswith("-"):
            return self._field(b"err", value[1:].encode())
        return self.result(value, protocol)


def scalar(value: LuaValue, protocol: int) -> Result:
    """Return what a script returned, which is no table, as a result."""
    if value is None or type(value) is bytes:
        return value
    if type(value) is bool:
        if protocol == 3:
            return value
        return 1 if value else None
    if type(value) is int and -_INTEGER_END <= value < _INTEGER_END:
        return value
    return -_INTEGER_END  # as C casts what does not fit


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


def line(text: bytes) -> str:
    """Return a text of a script as one line."""
    return printable(text.partition(b"\0")[0])

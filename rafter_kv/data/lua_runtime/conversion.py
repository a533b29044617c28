"""The rules of Redis for converting between command results and Lua values."""

from __future__ import annotations

from typing import Any, Final, TypeAlias

from rafter_kv.resp.double_text import double_text
from rafter_kv.results import (
    BY_KEY,
    EITHER,
    MAP,
    NO_ARRAY,
    NUMBER,
    PAIRS,
    SET,
    LongResult,
    Result,
    printable,
)

LuaValue: TypeAlias = Any
"""A value from lupa: bytes, a number, a boolean, None or a Lua object wrapper."""
VALUES_AT_ONCE: Final = 200
_INTEGER_END: Final = 1 << 63


class TableBuilder:
    """Converts command results to Lua values. Subclasses create the tables."""

    __slots__ = ()

    def array(self, values: list[LuaValue]) -> LuaValue:
        """Return an array of Lua values."""
        raise NotImplementedError

    def field(self, name: bytes, value: LuaValue) -> LuaValue:
        """Return a table with one field."""
        raise NotImplementedError

    def pair(self, first: LuaValue, second: LuaValue) -> LuaValue:
        """Return an array of two values."""
        raise NotImplementedError

    def set_of(self, members: list[LuaValue]) -> LuaValue:
        """Return `{set = {[member] = true, ...}}`."""
        raise NotImplementedError

    def map_of(self, keys: list[LuaValue], values: list[LuaValue]) -> LuaValue:
        """Return `{map = {[key] = value, ...}}`."""
        raise NotImplementedError

    def converted(self, count: int) -> None:
        """Account for converting this many values."""
        raise NotImplementedError

    def level(self) -> int:
        """Return the feature level whose rules apply. Scripts in the log are of level 1."""
        return 1

    def result(self, result: Result, protocol: int) -> LuaValue:
        """Convert a command's non-error result to a Lua value."""
        if type(result) is bytes or type(result) is int:
            return result
        if result is None:
            return None if protocol == 3 else False
        if type(result) is str:
            return self.field(b"ok", result[1:].encode())
        if type(result) is bool:
            if protocol == 3:  # compiled, a conditional expression would make an int of it
                return result
            return int(result)
        if type(result) is float:
            return self._double(double_text(result, self.level()), protocol)
        if isinstance(result, LongResult):
            result = result.whole()
        if isinstance(result, dict):
            result = [MAP, *(part for pair in result.items() for part in pair)]
        assert isinstance(result, list), "all other results are lists"
        return self._list(result, protocol)

    def _double(self, text: bytes, protocol: int) -> LuaValue:
        return self.field(b"double", float(text)) if protocol == 3 else text

    def _list(self, result: list[Result], protocol: int) -> LuaValue:
        mark = result[0] if result and type(result[0]) is str else ""
        if mark == NO_ARRAY:
            return None if protocol == 3 else False
        if mark == EITHER:
            return self.result(result[2 if protocol == 3 else 1], protocol)
        if mark == NUMBER:
            text = result[1]
            assert isinstance(text, bytes | str)
            return self._double(text if isinstance(text, bytes) else text.encode(), protocol)
        if mark not in (MAP, SET, PAIRS, BY_KEY):
            return self.array(self._elements(result, 0, protocol))
        values = self._elements(result, 1, protocol)
        if (mark == BY_KEY and protocol == 2) or (mark == PAIRS and protocol == 3):
            pairs = zip(values[::2], values[1::2], strict=True)
            return self.array([self.pair(first, second) for first, second in pairs])
        if protocol == 3 and mark == SET:
            return self.set_of(values)
        if protocol == 3 and mark in (MAP, BY_KEY):
            return self.map_of(values[::2], values[1::2])
        return self.array(values)

    def _elements(self, result: list[Result], first: int, protocol: int) -> list[LuaValue]:
        values: list[LuaValue] = []
        for at in range(first, len(result)):
            values.append(self._element(result[at], protocol))
            if not len(values) % VALUES_AT_ONCE:
                self.converted(VALUES_AT_ONCE)
        return values

    def _element(self, value: Result, protocol: int) -> LuaValue:
        if type(value) is str and value.startswith("-"):
            return self.field(b"err", value[1:].encode())
        return self.result(value, protocol)


def scalar(value: LuaValue, protocol: int) -> Result:
    """Convert a script's non-table return value to a result."""
    if value is None or type(value) is bytes:
        return value
    if type(value) is bool:
        if protocol == 3:
            return value
        return 1 if value else None
    if type(value) is int and -_INTEGER_END <= value < _INTEGER_END:
        return value
    return -_INTEGER_END  # as C casts what does not fit


def line(text: bytes) -> str:
    """Return a text of a script as one line."""
    return printable(text.partition(b"\0")[0])

"""Creates Lua tables for a running script, within its limits."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from rafter_kv.scripting.conversion import LuaValue, TableBuilder
from rafter_kv.scripting.meter import Meter

VALUE_BYTES: Final = 64
"""About what a value takes in Lua, besides the bytes of a string."""
_SHORT_VALUES_MAX: Final = 32


class Tables(TableBuilder):
    """Builds tables without running Lua code. All methods may tick and raise ScriptStopped."""

    def __init__(self, lua: LuaValue, meter: Meter) -> None:
        self._table_from = lua.table_from
        self._meter = meter

    def array(self, values: list[LuaValue]) -> LuaValue:
        """See `TableBuilder`."""
        if len(values) > _SHORT_VALUES_MAX:
            return self._table_from(self._metered(values))
        size = VALUE_BYTES
        for value in values:
            size += _size(value)
        self._meter.allocate(size)
        return self._table_from(values)

    def field(self, name: bytes, value: LuaValue) -> LuaValue:
        """See `TableBuilder`."""
        self._meter.allocate(VALUE_BYTES + _size(value))
        return self._table_from({name: value})

    def pair(self, first: LuaValue, second: LuaValue) -> LuaValue:
        """See `TableBuilder`."""
        return self.array([first, second])

    def set_of(self, members: list[LuaValue]) -> LuaValue:
        """See `TableBuilder`."""
        return self.field(b"set", self._mapping(members, [True] * len(members)))

    def map_of(self, keys: list[LuaValue], values: list[LuaValue]) -> LuaValue:
        """See `TableBuilder`."""
        return self.field(b"map", self._mapping(keys, values))

    def converted(self, count: int) -> None:
        """See `TableBuilder`."""
        self._meter.spend(count)

    def _mapping(self, keys: list[LuaValue], values: list[LuaValue]) -> LuaValue:
        table = self._table_from()
        for key, value in zip(self._metered(keys), self._metered(values), strict=True):
            if key is not None:
                table[key] = value
        return table

    def _metered(self, values: list[LuaValue]) -> Iterator[LuaValue]:
        for value in values:
            self._meter.allocate(_size(value))
            yield value


def _size(value: object) -> int:
    return VALUE_BYTES + len(value) if isinstance(value, bytes) else VALUE_BYTES

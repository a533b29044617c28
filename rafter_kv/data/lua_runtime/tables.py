"""Creates Lua tables for a running script, within its limits."""

from __future__ import annotations

from typing import Final

from rafter_kv.data.lua_runtime.conversion import LuaValue, TableBuilder
from rafter_kv.data.lua_runtime.meter import SMALL_BYTES, Meter
from rafter_kv.data.lua_runtime.similar_strings import SAMPLED_BYTES_MIN, SimilarStrings
from rafter_kv.results import MAP, PAIRS, SET, Result

VALUE_BYTES: Final = 64
"""The approximate size of a Lua value, excluding string contents."""
_SHORT_VALUES_MAX: Final = 32
_ASSIGNED_VALUES_MAX: Final = 6
"""Assigning up to this many is cheaper than the type checks of `table_from`."""
_UNWATCHED_STRINGS_MAX: Final = 256


class Tables(TableBuilder):
    """Builds tables without running Lua code. All methods may tick and raise ScriptStopped."""

    def __init__(self, lua: LuaValue, meter: Meter) -> None:
        self._table_from = lua.table_from
        self._meter = meter
        self._sampled_strings = 0
        self._similar: SimilarStrings | None = None

    def admit(self, value: object) -> int:
        """Account for a value that is about to pass to Lua. Return its size if it is a string."""
        size = len(value) if isinstance(value, bytes) else 0
        self._meter.allocate(VALUE_BYTES + size)
        if size >= SAMPLED_BYTES_MIN and isinstance(value, bytes):
            self._sampled_strings += 1
            if self._sampled_strings > _UNWATCHED_STRINGS_MAX:
                if self._similar is None:
                    self._similar = SimilarStrings(self._table_from, self._meter)
                self._similar.prepare(value)
        return size

    def admit_all(self, values: list[LuaValue]) -> None:
        """Account for values that are about to pass to Lua together."""
        size = 0
        for value in values:
            size += self.admit(value)
        if size > SMALL_BYTES:
            self._meter.make_room(size)

    def flat_values(self, result: list[Result], protocol: int) -> list[LuaValue] | None:
        """Return the admitted elements of a result, if it is a short array without tables."""
        if len(result) > _SHORT_VALUES_MAX:
            return None
        values: list[LuaValue] = []
        for at in range(len(result)):
            value: object = result[at]
            if type(value) is bytes or type(value) is int:
                values.append(value)
            elif protocol == 2 and value is None:
                values.append(False)
            elif not (protocol == 2 and at == 0 and value in (MAP, SET, PAIRS)):
                return None
        self.admit_all(values)
        return values

    def end(self) -> None:
        """Finish a script."""
        self._sampled_strings = 0
        self._similar = None

    def array(self, values: list[LuaValue]) -> LuaValue:
        if len(values) <= _SHORT_VALUES_MAX:
            self.admit_all(values)
            if len(values) > _ASSIGNED_VALUES_MAX:
                return self._table_from(values)
            table = self._table_from()
            for index, value in enumerate(values):
                table[index + 1] = value
            return table
        # Not from a generator: `admit` may call Lua, which clears the stack under `table_from`.
        table = self._table_from()
        for index, value in enumerate(values):
            self.admit(value)
            table[index + 1] = value
        return table

    def field(self, name: bytes, value: LuaValue) -> LuaValue:
        self.admit(value)
        return self._table_from({name: value})

    def pair(self, first: LuaValue, second: LuaValue) -> LuaValue:
        return self.array([first, second])

    def set_of(self, members: list[LuaValue]) -> LuaValue:
        return self.field(b"set", self._mapping(members, [True] * len(members)))

    def map_of(self, keys: list[LuaValue], values: list[LuaValue]) -> LuaValue:
        return self.field(b"map", self._mapping(keys, values))

    def converted(self, count: int) -> None:
        self._meter.spend(count)

    def _mapping(self, keys: list[LuaValue], values: list[LuaValue]) -> LuaValue:
        table = self._table_from()
        for key, value in zip(keys, values, strict=True):
            self.admit(key)
            self.admit(value)
            if key is not None:
                table[key] = value
        return table

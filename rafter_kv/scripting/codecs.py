"""Fast paths of cjson and cmsgpack, by msgspec and msgpack.

Each returns None for input that is invalid, large or unusual. The Lua implementations then take
over: they produce the errors of Redis, and can be interrupted.
"""

from __future__ import annotations

from typing import Final

import msgpack

from rafter_kv.scripting.conversion import LuaValue
from rafter_kv.scripting.meter import Meter
from rafter_kv.scripting.tables import VALUE_BYTES, Tables

JSON_BYTES_MAX: Final = 2 << 20
MSGPACK_BYTES_MAX: Final = 32 << 10
_MSGPACK_ITEMS_MAX: Final = 4096
_unpack: Final = msgpack.unpackb


class _Unusual(Exception):
    """The fast path does not handle this value."""


class Codecs:
    """The fast paths for one interpreter."""

    def __init__(self, lua: LuaValue, meter: Meter, tables: Tables) -> None:
        self.null: LuaValue = lua.globals()[b"newproxy"]()
        """cjson.null."""
        self._table_from = lua.table_from
        self._meter = meter
        self._tables = tables

    def unpack(self, data: bytes) -> LuaValue:
        """Return the table that is the only value in MessagePack data."""
        self._meter.allocate(2 * VALUE_BYTES * len(data))
        try:
            value = _unpack(
                data,
                raw=True,
                ext_hook=_refuse_extension,
                max_bin_len=0,
                max_ext_len=0,
                max_array_len=_MSGPACK_ITEMS_MAX,
            )
            if type(value) is list or type(value) is dict:
                return self._table_from(value, recursive=True)
        except (ValueError, OverflowError, _Unusual):
            pass
        return None


def _refuse_extension(_code: int, _data: bytes) -> None:
    raise _Unusual

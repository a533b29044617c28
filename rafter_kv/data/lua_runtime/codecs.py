"""Fast paths of cjson and cmsgpack, by msgspec and msgpack.

Each returns None for input that is invalid, large or unusual. The Lua implementations then take
over: they produce the errors of Redis, and can be interrupted.
"""

from __future__ import annotations

import re
from typing import Final

import msgpack
import msgspec

from rafter_kv.data.lua_runtime.conversion import LuaValue
from rafter_kv.data.lua_runtime.meter import Meter
from rafter_kv.data.lua_runtime.tables import VALUE_BYTES, Tables

JSON_BYTES_MAX: Final = 2 << 20
MSGPACK_BYTES_MAX: Final = 16 << 10
_MSGPACK_ITEMS_MAX: Final = 4096
_CONTAINERS_MAX: Final = 50_000
_DEPTH_MAX: Final = 64
_INTEGER_END: Final = 1 << 61
_QUOTE: Final = b"\xff"
"""Stands for a quotation mark in codecs.lua. UTF-8 does not use this byte."""
_TO_QUOTES: Final = bytes.maketrans(_QUOTE, b'"')
_ESCAPES: Final = {
    **{byte: b"\\u%04x" % byte for byte in (*range(32), 127)},
    **{
        byte: b"\\%c" % letter for byte, letter in zip(b'"\\/\b\t\n\f\r', b'"\\/btnfr', strict=True)
    },
}
_PLAIN: Final = bytes([byte for byte in range(255) if byte not in _ESCAPES])
_find_minus_zero: Final = re.compile(rb"-0(?:[\s,\]}]|$)").search
_decode_json: Final = msgspec.json.Decoder().decode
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

    def decode(self, text: bytes) -> LuaValue:
        """Return the value of a JSON text."""
        if len(text) > _CONTAINERS_MAX and text.count(b"[") + text.count(b"{") > _CONTAINERS_MAX:
            return None
        try:
            value = _decode_json(text)
            # msgspec drops the sign of the integer -0.
            return None if _find_minus_zero(text) else self._to_lua(value, 0)
        except (msgspec.DecodeError, UnicodeError, RecursionError, _Unusual):
            return None

    def escape(self, text: bytes, quotes: int) -> bytes | None:
        """Escape the strings of a JSON text, given the number of `_QUOTE` marks around them."""
        special = text.translate(None, _PLAIN)
        if len(special) != quotes:
            if special.count(_QUOTE) != quotes:
                return None
            text = text.replace(b"\\", b"\\\\")
            for byte in set(special.translate(None, _QUOTE + b"\\")):
                self._meter.spend(len(text) >> 9)
                text = text.replace(bytes((byte,)), _ESCAPES[byte])
        text = text.translate(_TO_QUOTES)
        self._tables.admit(text)
        return text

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

    def _to_lua(self, value: object, depth: int) -> object:
        if isinstance(value, str):
            return value.encode()
        if isinstance(value, bool):
            return value
        if isinstance(value, int):
            if not -_INTEGER_END < value < _INTEGER_END:
                raise _Unusual
            return value
        if depth > _DEPTH_MAX:
            raise _Unusual
        if isinstance(value, dict):
            fields: dict[bytes, object] = {}
            for key, item in value.items():
                name: str = key
                converted = fields[name.encode()] = self._to_lua(item, depth + 1)
                self._tables.admit(converted)
            return self._table_from(fields)
        if isinstance(value, list):
            self._meter.spend(1)
            return self._tables.array([self._to_lua(item, depth + 1) for item in value])
        return self.null if value is None else value


def _refuse_extension(_code: int, _data: bytes) -> None:
    raise _Unusual

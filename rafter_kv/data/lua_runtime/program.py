"""Compiled scripts and functions, and a cache for them."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from typing import Final, Generic, NamedTuple, TypeVar

from rafter_kv.data.lua_runtime.conversion import LuaValue

SOURCE_BYTES_MAX: Final = 1 << 20

Value = TypeVar("Value")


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


class SourceCache(Generic[Value]):
    """Bounded in entries and bytes. Evicts the oldest first, so that a hit costs one lookup."""

    def __init__(self, count_max: int, bytes_max: int) -> None:
        self._count_max = count_max
        self._free_bytes = bytes_max
        self._values: dict[bytes, Value] = {}
        self._sizes: deque[tuple[bytes, int]] = deque()

    def get(self, key: bytes) -> Value | None:
        """Return the value of a key, None if it is not cached."""
        return self._values.get(key)

    def add(self, key: bytes, value: Value, size_bytes: int) -> None:
        """Cache a value, unless the key has one."""
        if key in self._values:
            return
        self._values[key] = value
        self._sizes.append((key, size_bytes))
        self._free_bytes -= size_bytes
        while self._free_bytes < 0 or len(self._values) > self._count_max:
            oldest, freed = self._sizes.popleft()
            del self._values[oldest]
            self._free_bytes += freed

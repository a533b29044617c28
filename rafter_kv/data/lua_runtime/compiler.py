"""Compiles Lua source to bytecode, in a state of its own, and adjusts the result.

The bytecode format is that of `ldump.c` and `lopcodes.h` in Lua 5.1.
"""

from __future__ import annotations

from collections.abc import Callable
from struct import Struct
from typing import Final

from rafter_kv.data.lua_runtime.lua_state import new_state
from rafter_kv.data.lua_runtime.program import CompileError
from rafter_kv.data.lua_runtime.ticker import LATE_SECONDS, thread_seconds

_CHUNK_BYTES: Final = 256
_CHUNKS_PER_TICK: Final = 32
_ITEMS_PER_TICK: Final = 4096
_SECONDS_MAX: Final = 5.0
_COMPILE: Final = b"""
    local read, name = ...
    collectgarbage('stop')
    debug = nil -- or lupa adds a traceback to the message
    return function()
        local code, message = load(function() return read() end, name)
        return code and string.dump(code), message
    end
"""

_INT: Final = Struct("i")
_SIZE: Final = Struct("N")
_HEADER_BYTES: Final = 12
_STRING: Final = 4
_CONSTANT_BYTES: Final = {0: 0, 1: 1, 3: 8}
"""By type: nil, boolean and number."""
_GET_GLOBAL: Final = 5
_GET_TABLE: Final = 6
_JUMP: Final = 22
_LESS_OR_EQUAL: Final = 25
_CALL: Final = 28
_TAIL_CALL: Final = 29
_SET_LIST: Final = 34


def compile_source(source: bytes, name: bytes, tick: Callable[[], None]) -> bytes:
    """Return the bytecode of a chunk. Raises CompileError, and what `tick` raises."""
    if source.startswith(b"\x1b"):
        raise CompileError(b"bytecode is not loaded")
    reader = _Reader(source, tick)
    bytecode, message = new_state(0).execute(_COMPILE, reader.read, name)()
    if reader.failure is not None:
        raise reader.failure
    if bytecode is None:
        raise CompileError(message)
    patcher = _Patcher(bytecode, tick)
    patcher.patch_function(is_main=True)
    return bytes(patcher.code)


class _Reader:
    """Feeds the parser, which takes quadratic time for some sources, and ticks in between."""

    def __init__(self, source: bytes, tick: Callable[[], None]) -> None:
        self.failure: BaseException | None = None
        self._source = source
        self._tick = tick
        self._chunks = 0
        self._seconds = 0.0
        self._resumed = thread_seconds()

    def read(self) -> bytes:
        if self.failure is not None:
            return b""
        begin = self._chunks * _CHUNK_BYTES
        self._chunks += 1
        seconds = thread_seconds() - self._resumed
        if seconds > LATE_SECONDS or not self._chunks % _CHUNKS_PER_TICK:
            self._seconds += seconds
            if self._seconds > _SECONDS_MAX:
                self.failure = CompileError(b"the code is too complex")
            try:
                self._tick()
            except BaseException as error:  # noqa: BLE001 - `compile_source` raises it
                self.failure = error
            self._resumed = thread_seconds()
        return self._source[begin : begin + _CHUNK_BYTES]


class _Patcher:
    """Walks through the functions of a chunk and changes them in place."""

    def __init__(self, bytecode: bytes, tick: Callable[[], None]) -> None:
        self.code = bytearray(bytecode)
        self._tick = tick
        self._at = _HEADER_BYTES
        self._items = 0

    def patch_function(self, *, is_main: bool) -> None:
        self._skip(self._read(_SIZE) + 2 * _INT.size)  # source name, first and last line
        self._skip(4)  # counts of upvalues and parameters, vararg flags, frame size
        self._keep_frames(is_main)
        for _ in range(self._read(_INT)):
            kind = self.code[self._at]
            self._skip(1)
            self._skip(self._read(_SIZE) if kind == _STRING else _CONSTANT_BYTES[kind])
        for _ in range(self._read(_INT)):
            self.patch_function(is_main=False)
        self._skip(self._read(_INT) * _INT.size)  # line numbers
        for _ in range(self._read(_INT)):  # local variables
            self._skip(self._read(_SIZE) + 2 * _INT.size)
        for _ in range(self._read(_INT)):  # upvalues
            self._skip(self._read(_SIZE))

    def _keep_frames(self, is_main: bool) -> None:
        """Turn tail calls of library functions, and all of the main function, into plain calls.

        Functions that Redis implements in C may be Lua here. A tail call would drop the caller's
        frame, and with it the line number for errors.
        """
        size = self._read(_INT) * _INT.size
        words = memoryview(self.code)[self._at : self._at + size].cast("I")
        from_globals: set[int] = set()
        is_data = False
        for index, word in enumerate(words):
            self._skip(_INT.size)
            operation, register = word & 63, (word >> 6) & 255
            if is_data:
                is_data = False
            elif operation == _SET_LIST:
                is_data = not (word >> 14) & 511
            elif operation == _TAIL_CALL and (is_main or register in from_globals):
                words[index] = word - _TAIL_CALL + _CALL
            elif operation == _GET_GLOBAL or (
                operation == _GET_TABLE and word >> 23 in from_globals
            ):
                from_globals.add(register)
            elif not _JUMP <= operation <= _LESS_OR_EQUAL:
                from_globals.discard(register)

    def _read(self, layout: Struct) -> int:
        number: int = layout.unpack_from(self.code, self._at)[0]
        self._at += layout.size
        return number

    def _skip(self, size: int) -> None:
        self._at += size
        self._items += 1
        if not self._items % _ITEMS_PER_TICK:
            self._tick()

"""One sandboxed Lua interpreter. Scripts can access only `redis` and Redis's libraries."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from itertools import chain
from typing import Final

from lupa import lua51

from rafter_kv.data.legacy.lua_values import Tables, composed
from rafter_kv.data.legacy.redis_library import RESERVE_BYTES, RedisLibrary, ScriptEnded
from rafter_kv.data.lua_runtime.conversion import VALUES_AT_ONCE, LuaValue, line, scalar
from rafter_kv.data.lua_runtime.internals import secure_varargs
from rafter_kv.data.lua_runtime.lua_state import load_sandbox, new_state
from rafter_kv.data.lua_runtime.program import CompileError, Function, read_functions
from rafter_kv.data.lua_runtime.redis_api import (
    CONSTANTS,
    pack_double,
    pack_short_double,
    set_repl,
    sha1hex,
    unpack_double,
)
from rafter_kv.results import Result

GARBAGE_BYTES_MAX: Final = 4 << 20
"""Garbage is collected after a script that leaves this much."""
LIVE_BYTES_MAX: Final = 16 << 20
"""An interpreter whose functions use more memory is replaced."""
FUNCTIONS_MAX: Final = 1000
_MODULES: Final = ("common", "math", "redis", "functions", "cjson", "cmsgpack", "struct", "bit")
_ERROR: Final = b"!"

_VERSION: Final = {b"REDIS_VERSION": b"7.2.4", b"REDIS_VERSION_NUM": 0x070204}
"""Logged scripts must see the same version on every replica, and in every replay."""


class Program:
    """A script, or with `function` one of the functions of a library.

    `name` stands for the code, and `title` for the script in errors.
    """

    __slots__ = ("code", "function", "name", "title")

    def __init__(self, name: bytes, code: bytes, title: str, function: bytes = b"") -> None:
        self.name = name
        self.code = code
        self.title = title
        self.function = function


class Interpreter:
    """Runs scripts one after the other. Nothing of one is left for the next.

    It ends a script after `steps_max` steps, or when Lua's memory exceeds `bytes_max`:
    `library.is_ended` tells so.
    """

    def __init__(self, steps_max: int, bytes_max: int) -> None:
        self._functions: dict[bytes, LuaValue] = {}
        self._used_bytes = 0  # after the last script
        self._values: list[LuaValue] = []
        self._lua = new_state(bytes_max + RESERVE_BYTES)
        library = self.library = RedisLibrary(
            steps_max, bytes_max, self._lua.get_memory_used, self._lua.set_max_memory
        )
        host = {
            b"call": library.call,
            b"pcall": library.pcall,
            b"sha1hex": self._careful(sha1hex),
            b"log": self._careful(library.log),
            b"setresp": self._careful(library.setresp),
            b"set_repl": self._careful(set_repl),
            b"acl_check_cmd": self._careful(library.acl_check_cmd),
            b"seed": self._careful(library.seed),
            b"tick": self._careful(library.tick),
            b"take": self._careful(partial(_take, self._values)),
            b"pack_double": self._careful(pack_double),
            b"pack_short_double": self._careful(pack_short_double),
            b"unpack_double": self._careful(unpack_double),
            b"collected": self._careful(library.collected),
            b"secure_varargs": partial(secure_varargs, library.spend),
            b"explain": library.explain,
            b"memory_is_short": partial(_memory_is_short, library),
            b"constants": self._lua.table_from(CONSTANTS | _VERSION),
        }
        entry = load_sandbox(self._lua, "legacy/sandbox", _MODULES, host)
        self._run: Callable[..., LuaValue] = entry[b"run"]
        self._run_with: Callable[..., LuaValue] = entry[b"run_with"]
        self._call: Callable[..., LuaValue] = entry[b"call"]
        self._register: Callable[..., LuaValue] = entry[b"register"]
        self._compile: Callable[..., LuaValue] = entry[b"compile"]
        self._collect_always: Callable[[], None] = entry[b"collect_always"]
        self._collect: Callable[[], None] = entry[b"collect"]
        self._tables = Tables(entry, library.check_memory, library.spend)
        library.tables = self._tables

    def run(self, program: Program, keys: list[bytes], arguments: list[bytes]) -> Result:
        """Run a script or function after `library.begin`. Raises CompileError."""
        code = self._functions.get(program.name)
        if code is None:
            code = self._compiled(program)
        library = self.library
        size = 0
        for word in keys:
            size += len(word)
        for word in arguments:
            size += len(word)
        if size > library.bytes_max // 2:
            return library.memory_is_short()
        try:
            returned = self._returned(code, program, keys, arguments)
        except lua51.LuaMemoryError:
            return library.memory_is_short()
        except ScriptEnded as end:
            return end.line
        except lua51.LuaError:
            # As with ScriptEnded, a limit was reached while the reply was made.
            if not library.is_ended:
                raise
            return library.too_long()
        self._used_bytes = self._lua.get_memory_used()
        if self._used_bytes > library.bytes_max:
            return library.memory_is_short()
        if type(returned) is bytes:
            return returned
        result = self._result(returned, program)
        if library.failure is not None:
            raise library.failure
        return result

    def _returned(
        self, code: LuaValue, program: Program, keys: list[bytes], arguments: list[bytes]
    ) -> LuaValue:
        tables = self._tables
        if program.function:
            name = program.function
            return self._call(code, name, tables.array(keys), tables.array(arguments))
        if len(keys) + len(arguments) <= VALUES_AT_ONCE:
            return self._run(code, len(keys), *keys, *arguments)
        return self._run_with(code, tables.array(keys), tables.array(arguments))

    def compile(self, program: Program) -> None:
        """Compile a script or a library, to run it later. Raises CompileError."""
        if program.name not in self._functions:
            self._compiled(program)

    def functions(self, code: bytes) -> list[Function]:
        """Run the code of a library, and return what it registers.

        Raises CompileError, with the whole error line.
        """
        compiled = self._compile(code, True)
        if type(compiled) is tuple:
            raise CompileError(b"Error compiling function: " + compiled[1])
        returned = self._register(compiled)
        if type(returned) is not tuple:
            raise CompileError(b"No functions registered")
        if returned[0] is None:
            raise CompileError(b"Error registering functions: " + returned[1])
        return read_functions(returned)

    def collect_always(self) -> None:
        """Free memory also while a script runs."""
        self._collect_always()

    def collect(self) -> bool:
        """Free memory, if there is much to free; return False if too much is left."""
        if self._used_bytes <= GARBAGE_BYTES_MAX:
            return True
        self._collect()
        if self._lua.get_memory_used() > GARBAGE_BYTES_MAX:
            self._functions.clear()
            self._collect()
        return bool(self._lua.get_memory_used() <= GARBAGE_BYTES_MAX)

    def _compiled(self, program: Program) -> LuaValue:
        code = self._compile(program.code, bool(program.function))
        if type(code) is tuple:
            raise CompileError(code[1])
        if len(self._functions) >= FUNCTIONS_MAX:
            self._functions.clear()
        self._functions[program.name] = code
        return code

    def _result(self, returned: LuaValue, program: Program) -> Result:
        if type(returned) is not tuple:
            return scalar(returned, self.library.protocol)
        if returned[0] != _ERROR:
            shape, _, *values = returned
            library = self.library
            result = composed(shape, chain(self._values, values), library.protocol, library.spend)
            self._values.clear()
            return result
        text = returned[1]
        error = f"-{line(text)}" if type(text) is bytes else "-ERR unknown error"
        source, number = returned[2:] or (None, None)
        if type(source) is bytes and type(number) is int and number > 0:
            error += f" script: {program.title}, on {line(source)}:{number}."
        return error

    def _careful(self, function: Callable[..., LuaValue]) -> Callable[..., LuaValue]:
        """Wrap a function so that Lua can call it even when out of memory."""
        return partial(_call_carefully, self.library, function)


# Lua keeps these, so they must not keep the interpreter: see `RedisLibrary.close`.


def _call_carefully(
    library: RedisLibrary, function: Callable[..., LuaValue], *arguments: LuaValue
) -> LuaValue:
    library.check_memory(0)
    return function(*arguments)


def _memory_is_short(library: RedisLibrary) -> bytes:
    return library.memory_is_short()[1:].encode()


def _take(taken: list[LuaValue], *values: LuaValue) -> None:
    taken += values

"""The Python functions that sandbox.lua calls.

They return a value, or a text and its kind: STATUS or ERROR. After the kind ARRAY come the elements
of an array. An exception stops the script: it is kept in `Bridge.failure`, and from then on every
call raises `Unwind`.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

from lupa import lua51

from rafter_kv.data.lua_runtime import redis_api
from rafter_kv.data.lua_runtime.codecs import JSON_BYTES_MAX, MSGPACK_BYTES_MAX, Codecs
from rafter_kv.data.lua_runtime.compiler import compile_source
from rafter_kv.data.lua_runtime.conversion import LuaValue
from rafter_kv.data.lua_runtime.internals import secure_varargs
from rafter_kv.data.lua_runtime.meter import BYTES_MAX, NO_MEMORY, TICK_INSTRUCTIONS, Meter
from rafter_kv.data.lua_runtime.program import SOURCE_BYTES_MAX, CompileError
from rafter_kv.data.lua_runtime.redis_api import ScriptError, to_command
from rafter_kv.data.lua_runtime.replies import LINE_BYTES_MAX
from rafter_kv.data.lua_runtime.stopped import ScriptStopped
from rafter_kv.data.lua_runtime.tables import Tables
from rafter_kv.data.state.string_limit import STRING_BYTES_MAX

STATUS: Final = 1
ERROR: Final = 2
ARRAY: Final = 3
_TOO_DEEP: Final = "-ERR The script was stopped: stack overflow"


class Unwind(Exception):
    """The Lua error that unwinds a stopped script."""


class Bridge:
    """The host of one interpreter."""

    def __init__(self, lua: LuaValue, meter: Meter, tables: Tables) -> None:
        self.protocol = 2
        self.failure: BaseException | None = None
        self._lua = lua
        # The sandbox keeps this one instance. As garbage its finalizer could fail inside lupa.
        self.unwind = Unwind()
        self._meter = meter
        self._tables = tables
        self._codecs = Codecs(lua, meter, tables)

    def exports(self) -> dict[bytes, LuaValue]:
        """Return the table `host` of the sandbox."""
        functions: dict[bytes, Callable[..., LuaValue]] = {
            b"hook": self._hook,
            b"coroutine_hook": self._coroutine_hook,
            b"caught": self._caught,
            b"check_memory": self._meter.check_memory,
            b"secure_varargs": partial(secure_varargs, self._meter.spend),
            b"seed": self._seed,
            b"compile": self._compile,
            b"pack_double": redis_api.pack_double,
            b"pack_short_double": redis_api.pack_short_double,
            b"unpack_double": redis_api.unpack_double,
            b"decode_json": self._codecs.decode,
            b"escape_json": self._codecs.escape,
            b"unpack_msgpack": self._codecs.unpack,
        }
        # These take the arguments of the script in a table, since there may be many or large ones.
        variadic: dict[bytes, Callable[..., LuaValue]] = {
            b"call_with": self.call,
            b"sha1hex": redis_api.sha1hex,
            b"set_repl": redis_api.set_repl,
            b"setresp": self._setresp,
            b"log": self._log,
            b"acl_check_cmd": self._acl_check_cmd,
        }
        for name, function in variadic.items():
            functions[name] = partial(self._spread, function)
        return {
            **{name: partial(self._protected, function) for name, function in functions.items()},
            b"call": self.call,
            b"unwind": self.unwind,
            b"null": self._codecs.null,
            b"constants": self._lua.table_from(redis_api.CONSTANTS),
            b"STATUS": STATUS,
            b"ARRAY": ARRAY,
            b"BYTES_MAX": BYTES_MAX,
            b"JSON_BYTES_MAX": JSON_BYTES_MAX,
            b"MSGPACK_BYTES_MAX": MSGPACK_BYTES_MAX,
            b"TICK_INSTRUCTIONS": TICK_INSTRUCTIONS,
        }

    def call(self, *arguments: LuaValue) -> LuaValue:
        """Execute a command for redis.call or redis.pcall."""
        if self.failure is None:
            try:
                return self._execute(arguments)
            except BaseException as error:  # noqa: BLE001 - the interpreter raises it
                self._stop(error)
        raise self.unwind.with_traceback(None)

    def _protected(self, function: Callable[..., LuaValue], *arguments: LuaValue) -> LuaValue:
        if self.failure is None:
            try:
                return function(*arguments)
            except ScriptError as refusal:
                return refusal.line[1:].encode(), ERROR
            except BaseException as error:  # noqa: BLE001 - the interpreter raises it
                self._stop(error)
        raise self.unwind.with_traceback(None)

    def _stop(self, error: BaseException) -> None:
        if self.failure is None:
            # Calling the garbage collector fails if the script has used up the stack.
            self.failure = ScriptStopped(_TOO_DEEP) if isinstance(error, lua51.LuaError) else error
        self._lua.set_max_memory(0)  # lupa may allocate to pass the exception

    def _execute(self, arguments: tuple[LuaValue, ...]) -> LuaValue:
        command = to_command(arguments, STRING_BYTES_MAX)
        result = command if isinstance(command, str) else self._meter.call(command)
        if isinstance(result, bytes):
            self._tables.admit(result)
            return result
        if result is None and self.protocol == 2:
            return False
        if isinstance(result, str):
            return result[1:].encode(), ERROR if result.startswith("-") else STATUS
        if isinstance(result, list):
            values = self._tables.flat_values(result, self.protocol)
            if values is not None:
                return (False, ARRAY, *values)
        return self._tables.result(result, self.protocol)

    def _spread(self, function: Callable[..., LuaValue], count: int, table: LuaValue) -> LuaValue:
        arguments: list[LuaValue] = [None] * count
        size_bytes = 0
        for position, value in table.items():
            size = len(value) if type(value) is bytes else 0
            size_bytes += size
            if size_bytes > self._meter.bytes_max:
                raise ScriptStopped(NO_MEMORY)
            self._meter.spend(1 + (size >> 9))
            arguments[position - 1] = value
        return function(*arguments)

    def _hook(self, event: bytes, _line: int | None) -> None:
        self._meter.hook(event == b"count")

    def _coroutine_hook(self, _event: bytes, _line: int | None) -> None:
        self._meter.spend(1)
        self._meter.check_memory(0)

    def _caught(self, is_out_of_memory: bool) -> None:
        if is_out_of_memory:
            raise ScriptStopped(NO_MEMORY)
        self._meter.spend(1)

    def _seed(self) -> int:
        return self._meter.calls.seed() & 0xFFFF_FFFF

    def _compile(self, source: bytes, name: bytes) -> LuaValue:
        if len(source) > SOURCE_BYTES_MAX:
            return b"a chunk has at most %d MiB" % (SOURCE_BYTES_MAX >> 20), ERROR
        self._meter.tick()
        try:
            return compile_source(source, name[:SOURCE_BYTES_MAX], self._meter.tick)
        except CompileError as error:
            return error.text, ERROR

    def _setresp(self, *arguments: LuaValue) -> None:
        self.protocol = redis_api.read_protocol(arguments)

    def _log(self, *arguments: LuaValue) -> None:
        level, text = redis_api.read_log_line(arguments)
        self._meter.calls.log(level, text[:LINE_BYTES_MAX])

    def _acl_check_cmd(self, *arguments: LuaValue) -> bool:
        command = to_command(arguments, STRING_BYTES_MAX)
        answer = command if isinstance(command, str) else self._meter.calls.is_permitted(command)
        if isinstance(answer, str):
            raise ScriptError(answer)
        return answer

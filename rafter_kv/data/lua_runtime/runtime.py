"""Runs a script once, and passes its commands to the caller.

The runtime limits memory. Limits of time are up to `ScriptCalls.tick`.
"""

from __future__ import annotations

from collections.abc import Callable
from threading import Thread
from typing import Final

from rafter_kv.data.lua_runtime.calls import ScriptCalls as ScriptCalls  # noqa: PLC0414 - public
from rafter_kv.data.lua_runtime.compiler import compile_source
from rafter_kv.data.lua_runtime.interpreter import Interpreter
from rafter_kv.data.lua_runtime.program import SOURCE_BYTES_MAX, CompileError, Function, SourceCache
from rafter_kv.data.lua_runtime.program import Program as Program  # noqa: PLC0414 - public
from rafter_kv.data.lua_runtime.sources import read_script
from rafter_kv.data.lua_runtime.stopped import ScriptStopped as ScriptStopped  # noqa: PLC0414 - API
from rafter_kv.data.state.scripts import script_name
from rafter_kv.results import CommandError, Result, printable

IDLE_MAX: Final = 64
_KNOWN_MAX: Final = 10_000
_KNOWN_BYTES_MAX: Final = 64 << 20

_by_source: Final[SourceCache[Program]] = SourceCache(_KNOWN_MAX, _KNOWN_BYTES_MAX)
_by_name: Final[SourceCache[Program]] = SourceCache(_KNOWN_MAX, _KNOWN_BYTES_MAX)
_idle: Final[list[Interpreter]] = []


def load_script(source: bytes, tick: Callable[[], None] | None = None) -> Program:
    """Return a compiled script, using the process's cache.

    `tick` is called as in `ScriptCalls` while a long source compiles. Raises CommandError, and what
    `tick` raises.
    """
    program = _by_source.get(source)
    if program is not None:
        return program
    if len(source) > SOURCE_BYTES_MAX:
        raise CommandError(f"-ERR a script has at most {SOURCE_BYTES_MAX >> 20} MiB")
    script = read_script(source)
    try:
        bytecode = compile_source(script.code, b"@user_script", tick or ScriptCalls().tick)
    except CompileError as error:
        text = f"-ERR Error compiling script (new function): {printable(error.text)}"
        raise CommandError(text) from error
    program = Program(script_name(source), source, script.flags, bytecode)
    _by_source.add(source, program, len(source) + len(bytecode))
    _by_name.add(program.name, program, len(source) + len(bytecode))
    return program


def known_script(name: bytes) -> Program | None:
    """Return a script from the cache of `load_script`, by its SHA-1 in lower-case hex."""
    return _by_name.get(name)


def run_script(
    program: Program, keys: list[bytes], arguments: list[bytes], calls: ScriptCalls
) -> Result:
    """Run a script or a function; return its whole reply, or its error as a line.

    Raises ScriptStopped if it needs too much memory or its reply is too large, and whatever `calls`
    raises. Each script in progress has an interpreter of its own; the caller bounds their number.
    """
    interpreter = _take()
    try:
        return interpreter.run(program, keys, arguments, calls)
    finally:
        _release(interpreter)


def load_library(text: bytes, tick: Callable[[], None]) -> tuple[bytes, list[Function]]:
    """Return the bytecode of a library without its shebang, and the functions that it registers.

    Raises CompileError, or as `run_script`.
    """
    try:
        bytecode = compile_source(text, b"@user_function", tick)
    except CompileError as error:
        raise CompileError(b"Error compiling function: " + error.text) from error
    interpreter = _take()
    try:
        return bytecode, interpreter.functions(Program(b"", text, None, bytecode), _Loading(tick))
    finally:
        _release(interpreter)


def prepare_interpreter() -> None:
    """Have an interpreter ready for the next script. Creating the first takes some milliseconds."""
    _release(_take())


class _Loading(ScriptCalls):
    """The server side of a library that is loading, which cannot call commands."""

    def __init__(self, tick: Callable[[], None]) -> None:
        self._tick = tick

    def tick(self) -> None:
        self._tick()


def _take() -> Interpreter:
    return _idle.pop() if _idle else Interpreter()


def _release(interpreter: Interpreter) -> None:
    if not interpreter.is_small():
        # Freeing millions of objects would stall the event loop.
        Thread(target=_recycle, args=(interpreter,), name="script garbage").start()
    elif len(_idle) < IDLE_MAX:
        _idle.append(interpreter)
    else:
        interpreter.close()


def _recycle(interpreter: Interpreter) -> None:
    interpreter.collect()
    if interpreter.is_small():
        _release(interpreter)
    else:
        interpreter.close()

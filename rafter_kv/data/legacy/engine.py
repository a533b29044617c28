"""Executes EVAL, FCALL and related commands for one state machine.

A script starts in an interpreter that the process shares, for up to one loop iteration. If it needs
more time or much memory, it restarts in a new interpreter and is given the recorded results of its
earlier commands, so nothing runs twice. Limits are enforced there, identically on all replicas.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from rafter_core.slices import STEPS_PER_TURN, Incremental
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.scripts import LOW_MEMORY, SOURCE
from rafter_kv.data.legacy.long_run import LongRun
from rafter_kv.data.legacy.redis_library import RedisLibrary, ScriptContext
from rafter_kv.data.legacy.sandbox import Interpreter, Program
from rafter_kv.data.lua_runtime.functions import Functions, LibraryLoader, is_flush_mode
from rafter_kv.data.lua_runtime.program import SOURCE_BYTES_MAX, CompileError, Function
from rafter_kv.data.lua_runtime.sources import Script, read_script
from rafter_kv.data.state.keyspace import KeySpace, ScriptHost
from rafter_kv.data.state.scripts import script_name
from rafter_kv.results import (
    NOT_AN_INTEGER,
    OK,
    Arguments,
    CommandError,
    LongCommand,
    Result,
    in_parts,
    printable,
)

if TYPE_CHECKING:
    from rafter_kv.data.lua_runtime.functions import Library
    from rafter_kv.data.state.scripts import ScriptStore

SHORT_STEPS_MAX: Final = 150_000
SHORT_BYTES_MAX: Final = 64 << 20
STEPS_MAX: Final = 200_000_000
BYTES_MAX: Final = 96 << 20
"""Above the limit of a short script, so whatever fits the shared interpreter fits here too."""
_LOAD_STEPS_MAX: Final = 10_000_000
_LOAD_BYTES_MAX: Final = 64 << 20
_KNOWN_MAX: Final = 10_000
_IDLE_MAX: Final = 4

_NO_SCRIPT: Final = "-NOSCRIPT No matching script. Please use EVAL."
_NO_CLUSTER: Final = "-ERR Can not run script on cluster, 'no-cluster' flag is set."
_WRITES: Final = "-ERR Can not execute a script with write flag using *_ro command."
_NO_MEMORY: Final = (
    "-OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'"
)

_NAME_LENGTH: Final = 40
_SMALL_COUNTS: Final = {b"%d" % count: count for count in range(10)}


class _Command:
    """The properties of a command that runs a script."""

    __slots__ = ("has_source", "is_full", "is_function", "is_logged")

    def __init__(self, name: bytes, is_full: bool) -> None:
        self.is_logged = not name.endswith(b"_RO")
        self.has_source = name in (b"EVAL", b"EVAL_RO")
        self.is_function = name in (b"FCALL", b"FCALL_RO")
        self.is_full = is_full


_COMMANDS: Final = {
    **{
        name: _Command(name, False)
        for name in (b"EVAL", b"EVALSHA", b"EVAL_RO", b"EVALSHA_RO", b"FCALL", b"FCALL_RO")
    },
    **{other: _Command(name, True) for other, name in LOW_MEMORY.items()},
}

_idle: list[Interpreter] = []
"""Idle interpreters, shared by the state machines of a process."""


def _register(text: bytes, _tick: Callable[[], None]) -> tuple[bytes, list[Function]]:
    """Load a library in a new interpreter, so that all replicas hit limits at the same point."""
    interpreter = Interpreter(_LOAD_STEPS_MAX, _LOAD_BYTES_MAX)
    try:
        return text, interpreter.functions(text)
    finally:
        interpreter.library.close()


_LOADER: Final = LibraryLoader(_register)


class ScriptEngine(ScriptHost):
    """Runs the scripts that a state machine keeps in its `ScriptStore`."""

    def __init__(self) -> None:
        self.steps_max = STEPS_MAX
        self.owns_slot: Callable[[int], bool] | None = None
        """Returns whether the group owns a slot; None if it owns all. Equal on all replicas."""
        self.publish: Callable[[bytes, bytes], None] | None = None
        """Receives the messages that scripts publish, while `is_heard`."""
        self.log: Callable[[int, bytes], None] | None = None
        """Receives the log lines of scripts, while `is_heard`."""
        self.is_heard = False
        """Whether this replica proposed the entry. Only the proposer publishes and logs."""
        # Programs by source and by name. Not replicated.
        self._by_source: dict[bytes, Program] = {}
        self._by_name: dict[bytes, Program] = {}
        self._flags: dict[bytes, frozenset[bytes]] = {}
        self._functions: Functions | None = None
        self._store: ScriptStore | None = None

    def execute(self, keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
        """Execute a command such as EVAL, whose canonical name is at [0]."""
        command = _COMMANDS.get(arguments[0])
        if command is None:
            scripts = keyspace.databases.scripts
            if arguments[0] == SOURCE:
                name = arguments[1]
                return scripts.find(name.lower()) if name else self._functions_of(scripts).dump()
            if arguments[0].startswith(b"SCRIPT|"):
                return self._execute_script(scripts, arguments)
            return self._functions_of(scripts).execute(arguments)
        context = ScriptContext(
            keyspace, now_ms, is_logged=command.is_logged, is_full=command.is_full
        )
        if command.is_function:
            library, function = self._find_function(context, arguments[1])
        elif not command.has_source and len(arguments[1]) != _NAME_LENGTH:
            raise CommandError(_NO_SCRIPT)
        count = _SMALL_COUNTS.get(arguments[2], -1)
        keys_end = 3 + (count if count >= 0 else _count_keys(arguments, command))
        if keys_end > len(arguments):
            raise CommandError("-ERR Number of keys can't be greater than number of args")
        if command.is_function:
            self._restrict(context, function.flags)
            title = printable(function.name)
            program = Program(library.source, library.code, title, function.name)
        else:
            program = self._find(context, arguments[1], command.has_source)
            if self._flags and program.name in self._flags:
                self._restrict(context, self._flags[program.name])
        return self._run(context, program, [*arguments[3:keys_end]], [*arguments[keys_end:]])

    def _find_function(self, context: ScriptContext, name: bytes) -> tuple[Library, Function]:
        found = self._functions_of(context.keyspace.databases.scripts).find(name)
        if found is None:
            raise CommandError("-ERR Function not found")
        return found

    def _find(self, context: ScriptContext, argument: bytes, is_source: bool) -> Program:
        """Return the script of an EVAL or EVALSHA, and cache it."""
        store = context.keyspace.databases.scripts
        if is_source:
            program = self._by_source.get(argument) or self._learn(argument)
            if context.is_logged:
                store.use(program.name, argument)
            return program
        name = argument.lower()
        source = store.find(name)
        if source is not None:
            if context.is_logged:
                store.use(name, source)
        elif not (context.is_logged or context.keyspace.repeats_reads) and name in self._by_name:
            return self._by_name[name]  # another has sent it, for reading only and to this replica
        if source is None:
            raise CommandError(_NO_SCRIPT)
        return self._by_name.get(name) or self._learn(source)

    def _learn(self, source: bytes) -> Program:
        """Read a new script. Raises CommandError if it cannot be compiled."""
        if len(source) > SOURCE_BYTES_MAX:
            raise CommandError(f"-ERR a script has at most {SOURCE_BYTES_MAX >> 20} MiB")
        script: Script = read_script(source)
        name = script_name(source)
        program = Program(name, script.code, name.decode())
        interpreter = _take_interpreter()
        try:
            interpreter.compile(program)
        except CompileError as error:
            text = f"-ERR Error compiling script (new function): {printable(error.text)}"
            raise CommandError(text) from error
        finally:
            _idle.append(interpreter)
        if len(self._by_source) >= _KNOWN_MAX:
            self._by_source.clear()
            self._by_name.clear()
            self._flags.clear()
        self._by_source[source] = self._by_name[program.name] = program
        if script.flags is not None:
            self._flags[program.name] = script.flags
        return program

    def _restrict(self, context: ScriptContext, flags: frozenset[bytes]) -> None:
        """Apply a script's flags. Raises CommandError if it may not run."""
        if b"no-cluster" in flags and self.owns_slot is not None:
            raise CommandError(_NO_CLUSTER)
        if b"no-writes" in flags:
            context.is_read_only = True
        elif context.is_read_only:
            raise CommandError(_WRITES)
        elif b"allow-oom" in flags:
            context.is_full = False
        elif context.is_full:
            raise CommandError(_NO_MEMORY)

    def _run(
        self, context: ScriptContext, program: Program, keys: list[bytes], arguments: list[bytes]
    ) -> Result:
        context.owns_slot = self.owns_slot
        if self.is_heard:
            context.publish = self.publish
            context.log = self.log
        interpreter = _take_interpreter()
        interpreter.library.begin(context)
        result = _run_in(interpreter, context, program, keys, arguments)
        if not interpreter.library.is_ended:
            interpreter.library.end()
            if interpreter.collect() and len(_idle) < _IDLE_MAX:
                _idle.append(interpreter)
            else:
                interpreter.library.close()
            return result

        ended = interpreter.library
        ended.close()
        return LongCommand(_run_long(ended, self.steps_max, context, program, keys, arguments))

    def _execute_script(self, store: ScriptStore, arguments: Arguments) -> Result:
        match arguments[0]:
            case b"SCRIPT|LOAD":
                program = self._by_source.get(arguments[2]) or self._learn(arguments[2])
                store.use(program.name, arguments[2])
                return program.name
            case b"SCRIPT|EXISTS":
                return [int(store.find(name.lower()) is not None) for name in arguments[2:]]
        assert arguments[0] == b"SCRIPT|FLUSH", "that is all of them"
        if len(arguments) > 3 or (len(arguments) == 3 and not is_flush_mode(arguments[2])):
            return "-ERR SCRIPT FLUSH only support SYNC|ASYNC option"
        store.clear()
        self._by_name.clear()
        return OK

    def _functions_of(self, store: ScriptStore) -> Functions:
        if self._functions is None or self._store is not store:
            self._functions, self._store = Functions(store, _LOADER), store
        return self._functions


def prepare_interpreter() -> None:
    """Create an interpreter in advance, since that takes a whole loop iteration."""
    _idle.append(_take_interpreter())


def _take_interpreter() -> Interpreter:
    return _idle.pop() if _idle else Interpreter(SHORT_STEPS_MAX, SHORT_BYTES_MAX)


def _run_long(
    ended: RedisLibrary,
    steps_max: int,
    context: ScriptContext,
    program: Program,
    keys: list[bytes],
    arguments: list[bytes],
) -> Incremental[Result]:
    """Restart a script that has exceeded the limits of a short one."""
    yield STEPS_PER_TURN  # for its first run, as a short script
    yield from ended.finish_command()
    prepare_interpreter()  # instead of the one that this has used up
    yield STEPS_PER_TURN
    interpreter = Interpreter(steps_max, BYTES_MAX)
    interpreter.collect_always()
    interpreter.library.replay(ended)
    try:
        yield STEPS_PER_TURN
        run = partial(_run_with_pauses, interpreter, context, program, keys, arguments)
        result = yield from LongRun(run).whole_incrementally()
    finally:
        interpreter.library.close()
    parted: Result = yield from in_parts(result)
    return parted


def _run_with_pauses(
    interpreter: Interpreter,
    context: ScriptContext,
    program: Program,
    keys: list[bytes],
    arguments: list[bytes],
    pause: Callable[[int], None],
) -> Result:
    interpreter.library.pause = pause
    try:
        return _run_in(interpreter, context, program, keys, arguments)
    finally:
        interpreter.library.pause = None  # it leads back to the interpreter


def _run_in(
    interpreter: Interpreter,
    context: ScriptContext,
    program: Program,
    keys: list[bytes],
    arguments: list[bytes],
) -> Result:
    if not context.is_logged:
        return interpreter.run(program, keys, arguments)
    databases = context.keyspace.databases
    before = databases.repeat_reads(True)
    try:
        return interpreter.run(program, keys, arguments)
    finally:
        databases.repeat_reads(before)


def _count_keys(arguments: Arguments, command: _Command) -> int:
    """Return the number of keys. Raises CommandError if that is wrong."""
    count = parse_integer(arguments[2])
    if count is None:
        is_function = command.is_function
        raise CommandError("-ERR Bad number of keys provided" if is_function else NOT_AN_INTEGER)
    if count < 0:
        raise CommandError("-ERR Number of keys can't be negative")
    return count

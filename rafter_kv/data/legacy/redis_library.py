"""The `redis` library of a running script: commands, logging and random numbers.

Work is measured in steps, equally on all replicas: one per Lua instruction, and a few hundred per
command.
"""

from __future__ import annotations

from collections.abc import Callable
from traceback import clear_frames
from typing import TYPE_CHECKING, Final

from lupa import lua51

from rafter_core.slices import Incremental
from rafter_kv.data.command_spec import CommandSpec, Operation
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.hashes import hscan, paired_options
from rafter_kv.data.commands.long_commands import call_metered
from rafter_kv.data.commands.stream_reading import find_keys, xread
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.lua_runtime.conversion import LuaValue
from rafter_kv.data.lua_runtime.redis_api import (
    ScriptError,
    read_log_line,
    read_protocol,
    to_command,
)
from rafter_kv.data.state.databases import DATABASES
from rafter_kv.data.state.key_walk import pick_key
from rafter_kv.data.state.keyspace import LEVEL_3_VALUE_BYTES_MAX
from rafter_kv.results import (
    OK,
    OUT_OF_MEMORY,
    Arguments,
    LongCommand,
    LongResult,
    Result,
)
from rafter_kv.slots import slot_of, slot_of_pattern

if TYPE_CHECKING:
    from rafter_kv.data.legacy.lua_values import Tables
    from rafter_kv.data.state.keyspace import KeySpace

TICK_STEPS: Final = 10_000
"""Instructions between two calls of `tick`; sandbox.lua has the same number."""
COMMAND_STEPS: Final = 500
RESERVE_BYTES: Final = 1 << 20
VALUE_STEPS: Final = 50
"""The cost of one argument, or of one element of a returned array."""
STEP_OF_SLICE: Final = 125
"""The cost of one unit of a long command's work, for scheduling pauses only."""
WRITTEN_BYTES_MAX: Final = 512 << 20
"""The limit on a script's writes, estimated from the arguments of its commands."""
COLLECTED_BYTES_MAX: Final = 32 << 30
"""The sum of Lua's heap sizes over all garbage collections: about what a script has allocated."""

UNKNOWN: Final = "-ERR Unknown Redis command called from script"
WRONG_COUNT: Final = "-ERR Wrong number of args calling Redis command from script"
NOT_ALLOWED: Final = "-ERR This Redis command is not allowed from script"
READ_ONLY_SCRIPT: Final = "-ERR Write commands are not allowed from read-only scripts."
OTHER_GROUP: Final = "-ERR Script attempted to access a non local key in a cluster node"
ALL_GROUPS: Final = (
    "-ERR A script sees the keys of one group only: this command is about those of all"
)
TOO_LONG: Final = "-ERR The script was ended: it took more than {} million steps"
NO_MEMORY: Final = "-ERR The script was ended: it needed more than {} MB of memory"
TOO_DEEP: Final = "-ERR The script was ended: stack overflow"
TOO_MUCH_WRITTEN: Final = "-ERR The script was ended: it wrote more than {} MB"
TOO_MUCH_GARBAGE: Final = "-ERR The script was ended: it allocated more than {} MB in total"

_OVERWRITING: Final = frozenset((b"SET", b"SETEX", b"PSETEX", b"SETNX", b"GETSET"))
_OFFSETS_PER_BYTE: Final = {b"SETRANGE": 1, b"SETBIT": 8}

# Commands of Redis that are not for scripts; any other name is unknown.
_NOT_ALLOWED: Final = frozenset(
    b"ACL ASKING AUTH BGREWRITEAOF BGSAVE CLIENT CLUSTER COMMAND CONFIG DEBUG DISCARD EVAL EVALSHA "
    b"EVALSHA_RO EVAL_RO EXEC FAILOVER FCALL FCALL_RO FUNCTION HELLO INFO LASTSAVE LATENCY MIGRATE "
    b"MODULE MONITOR MULTI PSUBSCRIBE PSYNC PUBSUB PUNSUBSCRIBE QUIT READONLY READWRITE REPLCONF "
    b"REPLICAOF RESET ROLE SAVE SCRIPT SHUTDOWN SLAVEOF SLOWLOG SPUBLISH SSUBSCRIBE SUBSCRIBE "
    b"SUNSUBSCRIBE SYNC UNSUBSCRIBE UNWATCH WAIT WAITAOF WATCH".split()
)
_CONTAINERS: Final = frozenset(name.partition(b"|")[0] for name in DATA_COMMANDS if b"|" in name)
_WORDS_MAX: Final = 1 << 31


class ScriptEnded(Exception):
    """The script is at a limit. It cannot catch this."""

    def __init__(self, line: str) -> None:
        super().__init__(line)
        self.line = line


class Call:
    """A command as scripts call it."""

    __slots__ = ("grows", "is_write", "least", "most", "name", "operation", "spec")

    def __init__(self, spec: CommandSpec, operation: Operation) -> None:
        self.spec = spec
        self.operation = operation
        self.name = spec.name
        self.is_write = spec.is_write
        self.grows = "denyoom" in spec.flags
        # How many words it has, with its name.
        self.least = abs(spec.arity)
        self.most = spec.arity if spec.arity > 0 else _WORDS_MAX


class ScriptContext:
    """What a script may do, and where: given to `RedisLibrary.begin`.

    `is_logged` says that it is in the log, so that all replicas run it. `is_full` says that a node
    of the group has no memory left: then the first write may not need more.
    """

    __slots__ = (
        "changed",
        "is_full",
        "is_logged",
        "is_read_only",
        "keyspace",
        "log",
        "now_ms",
        "owns_slot",
        "publish",
    )

    def __init__(self, keyspace: KeySpace, now_ms: int, *, is_logged: bool, is_full: bool) -> None:
        self.keyspace = keyspace
        self.now_ms = now_ms
        self.is_logged = is_logged
        self.is_read_only = not is_logged
        self.is_full = is_full
        self.owns_slot: Callable[[int], bool] | None = None
        """Tests whether this group owns a slot; None if it owns all."""
        self.publish: Callable[[bytes, bytes], None] | None = None
        self.log: Callable[[int, bytes], None] | None = None


class RedisLibrary:
    """The functions behind the Lua table `redis`, for one interpreter.

    Command results are kept in `results`. A restarted script (see `replay`) receives them in order,
    and executes commands again from where it was stopped.

    Lua's memory has a limit of its own, RESERVE_BYTES above `bytes_max`, where it raises an error.
    Within a call from Lua to Python that must never happen, as it would jump over C that lupa has
    to finish. So each such call ends with `check_memory`, which also takes the limit away where it
    ends the script.
    """

    __slots__ = (
        "_calls",
        "_collected_bytes",
        "_context",
        "_get_used_bytes",
        "_has_written",
        "_keeps_results",
        "_keyspace",
        "_lines",
        "_lines_before",
        "_replayed",
        "_seed",
        "_set_bytes_max",
        "_slices_steps",
        "_string_bytes",
        "_written_bytes",
        "bytes_max",
        "failure",
        "is_ended",
        "pause",
        "protocol",
        "results",
        "steps",
        "steps_max",
        "tables",
    )

    def __init__(
        self,
        steps_max: int,
        bytes_max: int,
        get_used_bytes: Callable[[], int],
        set_bytes_max: Callable[[int], None],
    ) -> None:
        self.steps_max = steps_max
        self.bytes_max = bytes_max
        self._get_used_bytes = get_used_bytes
        self._set_bytes_max = set_bytes_max
        self.steps = 0
        self.protocol = 2
        self.is_ended = False
        """Whether the script was ended at a limit."""
        self.results: list[Result] = []
        self.failure: BaseException | None = None
        """An internal error, which must be hidden from the script."""
        self.pause: Callable[[int], None] | None = None
        """Is called with the steps after each tick and each command."""
        self.tables: Tables | None = None
        self._context: ScriptContext | None = None
        self._keyspace: KeySpace | None = None
        self._calls: dict[bytes, Call] = {}
        self._has_written = False
        self._keeps_results = True
        self._lines = 0  # that were logged
        self._lines_before = 0
        self._replayed = 0
        self._seed: int | None = None
        self._slices_steps = 0  # of commands that take long: they count for pauses alone
        self._collected_bytes = 0
        self._written_bytes = 0
        self._string_bytes: dict[bytes, int] = {}  # the largest size written, by key

    def begin(self, context: ScriptContext) -> None:
        self._context = context
        self._keyspace = context.keyspace
        self.steps = 0
        self.protocol = 2
        self.is_ended = False
        self.results = []
        self.failure = None
        self._has_written = False
        self._lines = self._lines_before = 0
        self._replayed = 0
        self._seed = None
        self._written_bytes = 0
        self._string_bytes = {}

    def end(self) -> None:
        """Drop the references to the script's data, so that it can be freed."""
        self._context = self._keyspace = None

    def finish_command(self) -> Incremental[None]:
        """Finish the command within which a short script was ended, if there is one."""
        context, last = self._context, self.results[-1] if self.results else None
        if context is not None and isinstance(last, LongCommand):
            databases = context.keyspace.databases
            before = databases.repeat_reads(True) if context.is_logged else False
            result = yield from last.executed()
            self.results[-1] = result
            if context.is_logged:
                databases.repeat_reads(before)

    def replay(self, other: RedisLibrary) -> None:
        """Restart the script that `other` ran, replaying its command results."""
        assert other._context is not None
        self.begin(other._context)
        self.results = other.results
        self._replayed = len(other.results)
        self._keeps_results = False
        self._seed = other._seed
        self._lines_before = other._lines
        # Replayed commands are not executed again, so their effects on the script carry over.
        self._keyspace = other._keyspace
        self._has_written = other._has_written
        self._written_bytes = other._written_bytes
        self._string_bytes = other._string_bytes

    def close(self) -> None:
        """Drop all references to the interpreter, which refers back to this object."""
        self.tables = None
        self._get_used_bytes = int
        self._set_bytes_max = _set_nothing

    # What Lua calls ---------------------------------------------------------------------------

    def call(self, *arguments: LuaValue) -> LuaValue:
        """redis.call: execute a command. Raises its error."""
        result = self._execute(arguments)
        if type(result) is bytes:
            self.check_memory(len(result))
            return result
        self.check_memory(0)
        if type(result) is int:
            return result
        if type(result) is str and result.startswith("-"):
            raise ScriptError(result)
        assert self.tables is not None
        return self.tables.result(result, self.protocol)

    def pcall(self, *arguments: LuaValue) -> LuaValue:
        """redis.pcall: execute a command, and return its error as a table."""
        result = self._execute(arguments)
        self.check_memory(len(result) if type(result) is bytes else 0)
        assert self.tables is not None
        if type(result) is str and result.startswith("-"):
            return self.tables.error(result)
        return self.tables.result(result, self.protocol)

    def tick(self) -> bytes | None:
        """Count instructions; return the error that stops the script, if any."""
        self.steps += TICK_STEPS
        if self.steps > self.steps_max:
            return self.too_long()[1:].encode()
        if self._collected_bytes > COLLECTED_BYTES_MAX:
            self.is_ended = True
            return TOO_MUCH_GARBAGE.format(COLLECTED_BYTES_MAX >> 20)[1:].encode()
        if self.pause is not None:
            self.pause(self.steps + self._slices_steps)
        return None

    def collected(self) -> bool:
        """Count a garbage collection; return whether the next tick ends the script."""
        used_bytes = self._get_used_bytes()
        self._collected_bytes += used_bytes
        self.spend(used_bytes >> 13)
        return self._collected_bytes > COLLECTED_BYTES_MAX

    def spend(self, steps: int) -> None:
        """Count work toward the next pause only, and pause if it is due."""
        if self.pause is not None:
            self._slices_steps += STEP_OF_SLICE * steps
            self.pause(self.steps + self._slices_steps)

    def too_long(self) -> str:
        """End the script, and return the error that says why."""
        self.is_ended = True
        return TOO_LONG.format(self.steps_max // 1_000_000)

    def check_memory(self, size: int) -> None:
        """Abort the script unless Lua can allocate this many more bytes."""
        if self._get_used_bytes() + size > self.bytes_max:
            raise ScriptEnded(self.memory_is_short())

    def memory_is_short(self) -> str:
        """Stop the script at its memory limit, and return the error."""
        self.is_ended = True
        self._set_bytes_max(0)
        return NO_MEMORY.format(self.bytes_max >> 20)

    def explain(self, error: BaseException) -> tuple[bytes, bool]:
        """Return the text of an exception that Lua has caught, and whether it ends the script."""
        # lupa keeps the exception. Lua values in its frames must not outlive their coroutine.
        clear_frames(error.__traceback__)
        if self._get_used_bytes() > self.bytes_max:
            return self.memory_is_short()[1:].encode(), True
        if isinstance(error, ScriptError | ScriptEnded):
            return error.line[1:].encode(), isinstance(error, ScriptEnded)
        # These come from the Lua functions that build the result of a command.
        if isinstance(error, lua51.LuaMemoryError):
            return self.memory_is_short()[1:].encode(), True
        if isinstance(error, lua51.LuaError):
            return (self.too_long() if self.is_ended else TOO_DEEP)[1:].encode(), True
        assert isinstance(error, BaseException), f"scripts have no objects of Python: {error!r}"
        self.failure = error
        return b"ERR internal error", True

    def seed(self) -> int:
        """Return a random seed that is the same at all replicas."""
        if self._seed is None:
            assert self._context is not None
            keyspace = self._context.keyspace
            is_logged = self._context.is_logged
            rng = keyspace.rng_for_write() if is_logged else keyspace.rng_for_read()
            self._seed = rng.below(1 << 32)
        return self._seed

    def setresp(self, *arguments: LuaValue) -> None:
        """redis.setresp: have results in the form of RESP2 or RESP3."""
        self.protocol = read_protocol(arguments)

    def log(self, *arguments: LuaValue) -> None:
        """redis.log: write a line to the log of the replica that has proposed the script."""
        level, text = read_log_line(arguments)
        assert self._context is not None
        self._lines += 1
        if self._context.log is not None and self._lines > self._lines_before:
            self._context.log(level, text)

    def acl_check_cmd(self, *arguments: LuaValue) -> bool:
        """redis.acl_check_cmd: allow the command, since level 1 scripts have no ACL."""
        command = to_command([*arguments])
        if isinstance(command, str):
            raise ScriptError(command)
        if isinstance(self._find(command), str) and command[0].upper() not in _NOT_ALLOWED:
            raise ScriptError("-ERR Invalid command passed to redis.acl_check_cmd()")
        return True

    # Commands ---------------------------------------------------------------------------------

    def _execute(self, arguments: tuple[LuaValue, ...]) -> Result:
        if self._replayed:
            place = len(self.results) - self._replayed
            self._replayed -= 1
            result = self._whole(self.results[place])
            if not self._replayed:
                self.results = []
        elif self._written_bytes > WRITTEN_BYTES_MAX:
            self.is_ended = True
            raise ScriptEnded(TOO_MUCH_WRITTEN.format(WRITTEN_BYTES_MAX >> 20))
        else:
            result = self._execute_now(arguments)
            if self._keeps_results:
                self.results.append(result)
        size = len(arguments) + (len(result) if isinstance(result, list) else 0)
        self.steps += COMMAND_STEPS + VALUE_STEPS * size
        if self.steps > self.steps_max:
            raise ScriptEnded(self.too_long())
        if self.pause is not None:
            self.pause(self.steps + self._slices_steps)
        return result

    def _execute_now(self, arguments: tuple[LuaValue, ...]) -> Result:
        command = to_command([*arguments])
        if isinstance(command, str):
            return command
        found = self._calls.get(command[0])
        if found is None:
            result = self._find(command)
            if not isinstance(result, Call):
                return result
            found = result
        context, keyspace = self._context, self._keyspace
        assert context is not None
        assert keyspace is not None
        command[0] = found.name
        if not found.least <= len(command) <= found.most:
            return WRONG_COUNT
        if found.is_write:
            if context.is_read_only:
                return READ_ONLY_SCRIPT
            if context.is_full and not self._has_written and found.grows:
                return OUT_OF_MEMORY
            self._has_written = True
        operation = found.operation
        if context.owns_slot is not None:
            if found.spec.is_keyless:
                return ALL_GROUPS
            refusal = _refuse_keys(found.spec, command, context.owns_slot)
            if refusal is not None:
                return refusal
        result = call_metered(operation, keyspace, command, context.now_ms)
        self._count_written(found, command)
        return self._whole(result)

    def _count_written(self, call: Call, command: list[bytes]) -> None:
        """Count the bytes that a command may have written. A string counts once per key."""
        if not call.grows:
            return
        size = sum([len(word) for word in command])
        name = command[0]
        if name in _OFFSETS_PER_BYTE:
            offset = (parse_integer(command[2]) or 0) // _OFFSETS_PER_BYTE[name]
            size += offset if 0 < offset <= LEVEL_3_VALUE_BYTES_MAX else 0
        if name in _OFFSETS_PER_BYTE or name in _OVERWRITING:
            before = self._string_bytes.get(command[1], 0)
            self._string_bytes[command[1]] = max(before, size)
            size = max(0, size - before)
        self._written_bytes += size

    def _whole(self, result: Result) -> Result:
        """Return the whole of a long result, with pauses if the script may have any.

        Such a result ends a short script, which is then run again, with pauses.
        """
        if not isinstance(result, LongResult):
            return result
        if self.pause is None:
            self.results.append(result)  # the command has begun, so it must not run again
            raise ScriptEnded(self.too_long())
        work = result.whole_incrementally()
        while True:
            try:
                steps = next(work)
            except StopIteration as end:
                whole: Result = end.value
                return whole
            self.spend(steps)

    def _find(self, command: list[bytes]) -> Call | Result:
        """Return a command's handler, or its result if it needs no group."""
        name = command[0].upper()
        if name in _CONTAINERS and len(command) > 1:
            name += b"|" + command[1].upper()
        spec = DATA_COMMANDS.get(name)
        if spec is None or spec.level > 1:
            return self._answer(name, command)
        if "noscript" in spec.flags or name == b"MEMORY|USAGE":  # that differs between replicas
            return NOT_ALLOWED
        assert spec.operation is not None
        operation = spec.operation
        if name == b"HSCAN":
            operation = _hscan
        elif name == b"XREAD":
            operation = _xread
        found = Call(spec, _randomkey if name == b"RANDOMKEY" else operation)
        if b"|" not in name and len(self._calls) < 4 * len(DATA_COMMANDS):
            self._calls[command[0]] = found
        return found

    def _answer(self, name: bytes, command: list[bytes]) -> Result:
        """Execute a command that is not about keys."""
        context = self._context
        assert context is not None
        if name in _NOT_ALLOWED:
            return NOT_ALLOWED
        size = len(command)
        if name == b"TIME":
            seconds, milliseconds = divmod(context.now_ms, 1000)
            return [b"%d" % seconds, b"%d" % (1000 * milliseconds)] if size == 1 else WRONG_COUNT
        if name == b"PING":
            return WRONG_COUNT if size > 2 else "+PONG" if size == 1 else command[1]
        if name == b"ECHO":
            return command[1] if size == 2 else WRONG_COUNT
        if name == b"SELECT":
            return self._select(command[1]) if size == 2 else WRONG_COUNT
        if name == b"PUBLISH":
            if size != 3:
                return WRONG_COUNT
            if context.is_read_only:
                return READ_ONLY_SCRIPT
            if context.publish is not None:
                context.publish(command[1], command[2])
            return 0
        return UNKNOWN

    def _select(self, text: bytes) -> Result:
        number = parse_integer(text)
        if number is None:
            return "-ERR value is not an integer or out of range"
        if not 0 <= number < DATABASES:
            return "-ERR DB index is out of range"
        assert self._context is not None
        databases = self._context.keyspace.databases
        is_logged = self._context.is_logged
        self._keyspace = databases.open(number) if is_logged else databases.find(number)
        return OK


def _hscan(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """HSCAN without NOVALUES, which is a syntax error at feature level 1."""
    options = paired_options(arguments)
    is_known = len(options) == len(arguments) - 3
    return hscan(keyspace, arguments if is_known else [*arguments[:3], b"?"], now_ms)


def _xread(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XREAD without `+`, which is an invalid ID at feature level 1."""
    first = len(arguments) - len(find_keys(arguments))
    ids = [b"?" if text == b"+" else text for text in arguments[first:]]
    return xread(keyspace, [*arguments[:first], *ids], now_ms)


def _randomkey(keyspace: KeySpace, _command: Arguments, now_ms: int) -> Result:
    """RANDOMKEY, whose operation also tells how many keys the group has."""
    return pick_key(keyspace, now_ms)


def _refuse_keys(
    spec: CommandSpec, command: list[bytes], owns_slot: Callable[[int], bool]
) -> str | None:
    """Return an error for a command on keys that the group does not have."""
    for key in spec.keys(command):
        if not owns_slot(slot_of(key)):
            return OTHER_GROUP
    if spec.find_patterns is not None:
        for position in spec.find_patterns(command):
            if b"*" in command[position]:
                slot = slot_of_pattern(command[position])
                if slot is None or not owns_slot(slot):
                    return OTHER_GROUP
    return None


def _set_nothing(_bytes_max: int) -> None:
    """Do nothing: there is no interpreter any more."""

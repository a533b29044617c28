"""Runs scripts in the runtime, without a server."""

from collections.abc import Callable, Sequence

from rafter_kv.results import CommandError, Result
from rafter_kv.scripting.functions import Functions
from rafter_kv.scripting.level1.redis_library import RedisLibrary, ScriptContext
from rafter_kv.scripting.redis_api import ScriptError
from rafter_kv.scripting.runtime import ScriptCalls, ScriptStopped, load_script, run_script
from rafter_kv.state.keyspace import KeySpace
from tests.kv.differential import Pair, canonical_name

OUT_OF_TICKS = "-ERR out of ticks"


class Calls(ScriptCalls):
    """Records commands, answers each by `answer`, and stops the script after `ticks_max` ticks."""

    def __init__(
        self, answer: Callable[[list[bytes]], Result] = len, ticks_max: int = 1 << 30
    ) -> None:
        self.answer = answer
        self.ticks_max = ticks_max
        self.ticks = 0
        self.commands: list[list[bytes]] = []

    def call(self, command: list[bytes]) -> Result:
        self.commands.append(command)
        return self.answer(command)

    def is_permitted(self, command: list[bytes]) -> bool | str:
        return True

    def tick(self) -> None:
        self.ticks += 1
        if self.ticks > self.ticks_max:
            raise ScriptStopped(OUT_OF_TICKS)


def run(script: str, *arguments: bytes, calls: ScriptCalls | None = None) -> Result:
    """Run a script without keys."""
    return run_script(load_script(script.encode()), [], [*arguments], calls or Calls())


class KeySpaceCalls(ScriptCalls):
    """Executes commands directly on a key space, by the dispatcher of level 1."""

    def __init__(self, keyspace: KeySpace, now_ms: int) -> None:
        self._library = RedisLibrary(1 << 60, 1 << 60, int, lambda _: None)
        self._library.begin(ScriptContext(keyspace, now_ms, is_logged=True, is_full=False))
        self._library.pause = lambda _: None

    def call(self, command: list[bytes]) -> Result:
        return self._library._execute_now(tuple(command))

    def is_permitted(self, command: list[bytes]) -> bool | str:
        try:
            return self._library.acl_check_cmd(*command)
        except ScriptError as error:
            return error.line


class RuntimePair(Pair):
    """A `Pair` whose well-formed EVAL, FCALL and FUNCTION commands go to the runtime."""

    def ours(self, command: Sequence[bytes]) -> Result:
        databases = self.machine._databases
        functions = Functions(databases.scripts)
        try:
            if command[0] == b"FUNCTION":
                return functions.execute([canonical_name(command), *command[1:]])
            program = functions.program(command[1]) if command[0] == b"FCALL" else None
            if command[0] == b"EVAL":
                program = load_script(command[1])
        except CommandError as error:
            return error.line
        if program is None or not command[2].isdigit() or int(command[2]) > len(command) - 3:
            return super().ours(command)
        end = 3 + int(command[2])
        calls = KeySpaceCalls(databases.first, self.now_ms)
        return run_script(program, [*command[3:end]], [*command[end:]], calls)

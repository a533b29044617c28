"""Runs scripts in the runtime, without a server."""

from collections.abc import Callable, Sequence

from rafter_core.slices import finish
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.lua_runtime.runtime import (
    Program,
    ScriptCalls,
    ScriptStopped,
    load_script,
    run_script,
)
from rafter_kv.data.machine.effects import replay
from rafter_kv.data.script_requests import RUN
from rafter_kv.data.state.databases import DATABASE_PREFIXES, Databases
from rafter_kv.results import LongResult, Result
from rafter_kv.server.script_effects.evaluator import Evaluator
from rafter_kv.server.script_effects.fiber import Fiber
from rafter_kv.server.script_effects.overlay import AppliedState, Overlay
from rafter_kv.server.script_effects.script_run import ScriptRun
from tests.kv.differential import Pair, canonical_name
from tests.kv.fake_front_end import FakeFrontEnd
from tests.kv.fibers import run_in

OUT_OF_TICKS = "-ERR out of ticks"
_FRONT_END = FakeFrontEnd(1)
ABSENT_GLOBALS = (
    "os", "io", "python", "require", "package", "debug", "print", "dofile", "loadfile", "getfenv",
    "setfenv", "newproxy", "module", "host",
)  # fmt: skip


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


class Spacious(Calls):
    """The calls of a node with memory to spare."""

    def reserve_heap(self, _extra_bytes: int, /) -> bool:
        return True


def run(script: str, *arguments: bytes, calls: ScriptCalls | None = None) -> Result:
    """Run a script without keys."""
    return run_script(load_script(script.encode()), [], [*arguments], calls or Calls())


def evaluator_above(databases: Databases, now_ms: int) -> Evaluator:
    """Return the evaluator of a group that has all slots. Use it in the fiber of its overlay."""
    overlay = Overlay(AppliedState(databases), now_ms, 1, Fiber(_FRONT_END.slices))
    return Evaluator(_FRONT_END.coordinator.environment, overlay)


def run_with_data(
    program: Program, keys: list[bytes], arguments: list[bytes], now_ms: int, ticks_max: int
) -> Result:
    """Run a script with real commands on empty databases, and stop it after so many ticks."""
    evaluator = evaluator_above(Databases(), now_ms)
    fiber = evaluator.overlay.fiber
    calls = Calls(
        ScriptRun(_FRONT_END.coordinator.environment, evaluator, fiber, b"").call, ticks_max
    )
    return run_in(fiber, lambda: run_script(program, keys, arguments, calls))


class RuntimePair(Pair):
    """A `Pair` that evaluates scripting commands as a leader does, and applies their effects."""

    def ours(self, command: Sequence[bytes]) -> Result:
        if (
            command[0] in DATABASE_PREFIXES
            or DATA_COMMANDS[canonical_name(command)].group != "scripting"
        ):
            return super().ours(command)
        evaluator = evaluator_above(self.machine.databases, self.now_ms)
        batch = [[RUN, b"", canonical_name(command), *command[1:]]]
        (effects,) = run_in(evaluator.overlay.fiber, lambda: evaluator.rewrite(batch, None))
        evaluator.overlay.close()
        result = finish(replay(self.machine.databases, effects, lambda _: None))
        return result.whole() if isinstance(result, LongResult) else result

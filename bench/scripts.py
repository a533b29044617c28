"""The CPU time that scripts take at the leader of their group.

Batches of 50 commands, each on a key of its own, are evaluated, packed into an entry and applied.
Between two entries the keys are set again, which is not measured. The figure is that of the
quickest tenth of the entries, since other programs on the machine slow down the rest.

- *Lock released*: EVALSHA of `if redis.call('get',KEYS[1]) == ARGV[1] then return
  redis.call('del',KEYS[1]) else return 0 end`, and DELIFEQ, which does the same.
- *Without commands*: EVALSHA of `return 1`, what a script takes before it does anything.
"""

from __future__ import annotations

import argparse
import time
from collections.abc import Callable
from types import SimpleNamespace
from typing import cast

from bench.figures import Figure, show
from rafter_core.features import FEATURE_LEVEL
from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.slices import Slices
from rafter_core.state_machine import Update
from rafter_kv.compilation import describe
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.script_requests import RUN
from rafter_kv.data.state.scripts import script_name
from rafter_kv.results import Arguments
from rafter_kv.server.front_end.front_end import ClientRegistry, FrontEnd
from rafter_kv.server.script_effects.evaluator import Evaluator
from rafter_kv.server.script_effects.fiber import Fiber
from rafter_kv.server.script_effects.overlay import AppliedState, Overlay
from rafter_kv.server.script_effects.script_run import ScriptEnvironment

ENTRIES = 1000
COMMANDS = 50
TARGET_US = 10.0

RELEASE = (
    b"if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('del',KEYS[1]) "
    b"else return 0 end"
)
NOTHING = b"return 1"


class Leader:
    """A state machine, and the log that it applies."""

    def __init__(self) -> None:
        self._machine = KeyValueMachine()
        self._index = 0
        # Only INFO, WAIT and restricted users need more of a front end.
        parts = SimpleNamespace(clients=ClientRegistry(1), feature_level=FEATURE_LEVEL)
        front_end = cast(FrontEnd, parts)
        self._environment = ScriptEnvironment(front_end, 5.0, time.monotonic, print)

    def evaluate(self, commands: list[tuple[bytes, ...]], now_ms: int) -> list[Arguments]:
        """Run scripts in an overlay, and return their effects."""
        fiber = Fiber(Slices(lambda _callback: None, print))
        overlay = Overlay(AppliedState(self._machine.databases), now_ms, self._index, fiber)
        evaluator = Evaluator(self._environment, overlay)
        runs = [(RUN, b"", *command) for command in commands]
        effects: list[Arguments] = []
        fiber.begin(lambda: effects.extend(evaluator.rewrite(runs, None)))
        for _ in fiber.rest():
            pass
        overlay.close()
        return effects

    def apply(self, commands: list[tuple[bytes, ...]]) -> float:
        """Apply an entry; return the seconds of CPU time. Every command must return 1 or OK."""
        self._index += 1
        batch = Batch(1, 1, self._index, self._index, commands)
        now_ms = 1_000_000 + self._index
        begin = time.process_time()
        if DATA_COMMANDS[commands[0][0]].group == "scripting":
            batch = batch.with_commands(self.evaluate(commands, now_ms))
        update = Update(self._index, pack_payload(now_ms, [batch]), [batch])
        (outcomes,) = self._machine.update([update])
        seconds = time.process_time() - begin
        assert isinstance(outcomes, list)
        assert all(result in (1, "+OK") or type(result) is bytes for result in outcomes[0].results)
        return seconds


def measure(command: Callable[[bytes], tuple[bytes, ...]], entries: int = ENTRIES) -> float:
    """Return the microseconds that a command on a key takes."""
    leader = Leader()
    for source in (RELEASE, NOTHING):
        leader.apply([(b"SCRIPT|LOAD", b"LOAD", source)])
    keys = [b"lock:%d" % number for number in range(COMMANDS)]
    seconds: list[float] = []
    for _ in range(entries):
        leader.apply([(b"SET", key, b"token") for key in keys])
        seconds.append(leader.apply([command(key) for key in keys]))
    return sorted(seconds)[entries // 10] / COMMANDS * 1e6


def main() -> None:
    """Measure and print a table, or JSON."""
    parser = argparse.ArgumentParser(
        prog="python -m bench scripts", description=__doc__.splitlines()[0]
    )
    parser.add_argument("--json", action="store_true")
    arguments = parser.parse_args()
    release, nothing = script_name(RELEASE), script_name(NOTHING)
    figures = [
        Figure(
            "lock released by a script",
            measure(lambda key: (b"EVALSHA", release, b"1", key, b"token")),
            "µs",
            f"{TARGET_US:g}",
        ),
        Figure(
            "script without commands",
            measure(lambda key: (b"EVALSHA", nothing, b"1", key, b"token")),
            "µs",
            "",
        ),
        Figure(
            "lock released by DELIFEQ",
            measure(lambda key: (b"DELIFEQ", key, b"token")),
            "µs",
            "",
        ),
    ]
    if not arguments.json:
        print(describe())
    show(figures, as_json=arguments.json)


if __name__ == "__main__":
    main()

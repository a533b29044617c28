"""A leader that applies entries one yield at a time, in turns with its fibers."""

from __future__ import annotations

from collections.abc import Callable

from rafter_core.slices import STEPS_PER_TURN, Slices, Work
from rafter_kv.server.script_effects.fiber import PAUSE_COST
from tests.daemon.fakes import reraise
from tests.daemon.script_bench import Command, ScriptBench


class InterleavedBench(ScriptBench):
    """Entries yield after each command, and suspended calls wherever they can."""

    def __init__(self) -> None:
        self._is_working = False
        self.on_yield: Callable[[], None] = lambda: None
        super().__init__()
        self.machine.may_stop = True
        self.machine.slices = Slices(self._turns.append, reraise, lambda: 1.0)  # always late
        self.machine.free_with(self.fibers.lazy_free)

    def continue_work(self) -> None:
        if not self._is_working:
            self._is_working = True
            self.fibers.begin_soon(self._work())

    def _work(self) -> Work:
        for _ in self.replica.continue_work():
            yield STEPS_PER_TURN
        self._is_working = False

    def step(self) -> bool:
        """Run up to the next yield; return whether work is left."""
        for workspace in self.scripts._workspaces._open.values():
            if workspace.call is not None:
                workspace.call[1].cost = PAUSE_COST
        self.resume()
        if self.messages:
            self.acknowledge()
            self.echo()
        self.on_yield()
        return bool(self._turns or self.service.in_flight or self.messages)

    def run(self) -> None:
        for _ in range(100_000):
            if not self.step():
                return
        raise AssertionError("the work does not end")

    def begin_paused_call(self, number: int, key: bytes, *commands: Command) -> None:
        """Submit commands to a workspace, behind a read of `key` that suspends the call."""
        self.begin_call(number, [b"BITCOUNT", key, *[b"0"] * PAUSE_COST], *commands)

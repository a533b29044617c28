"""Machines that pause within an entry, so that their long work delays only their own group."""

from __future__ import annotations

from typing import Any

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_core.state_machine import Update
from rafterd.library.api.session_machine import MachineError, SessionMachine


class SteppedMachine(SessionMachine):
    """Adapts a machine whose generator `apply_in_steps` does as `apply`."""

    _paused: Incremental[object] | MachineError | None = None

    def update(self, updates: list[Update]) -> list[object]:
        """Apply entries until one pauses. The replica then calls `update_incrementally` for it."""
        results: list[object] = []
        for update in updates:
            steps = self._steps(update)
            try:
                next(steps)
            except StopIteration as end:
                results.append(end.value)
                continue
            except MachineError as error:
                self._paused = error  # raised from here, it would count as a bug of the server
            else:
                self._paused = steps
            break
        return results

    def update_incrementally(self, update: Update) -> Incremental[object]:
        """Apply one entry, or the rest of it."""
        paused, self._paused = self._paused, None
        if isinstance(paused, MachineError):
            raise paused
        return (yield from paused or self._steps(update))

    def _steps(self, update: Update) -> Incremental[object]:
        outcomes, commands, places = self._admit(update)
        if commands:
            machine: Any = self.machine
            self.is_within_entry = True
            with self._guarded():
                steps = machine.apply_in_steps(commands)
                try:
                    while True:
                        next(steps)
                        yield STEPS_PER_SLICE
                except StopIteration as end:
                    results = end.value
            self.is_within_entry = False
            self._keep(results, places)
        for _ in self._start_digest() if self.check_index == update.index else ():
            yield STEPS_PER_SLICE
        return self._finish(update, outcomes)

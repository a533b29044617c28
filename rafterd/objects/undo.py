"""Undoes a failed command: loads the last checkpoint, and repeats the commands since."""

from __future__ import annotations

import gc
import time
from collections.abc import Callable
from typing import Any, Final

from rafterd.library.api.errors import ProgramRefused
from rafterd.objects.copies import Checkpoint, Copier, Steps
from rafterd.objects.log_time import CLOCK, Clock
from rafterd.objects.records import attributes_of, set_attribute

STEP_SECONDS: Final = 0.002
JOURNAL_SECONDS_MIN: Final = 0.002
JOURNAL_BYTES_MIN: Final = 256 << 10
JOURNAL_BYTES_PER_SECOND: Final = 64 << 20
"""Per second of copying, so that the journal needs no more memory than the checkpoint."""
CALL_BYTES: Final = 200
FREED_ITEMS: Final = 1024


class ResultChanged(ProgramRefused):
    """A call that ran again had another outcome than the first time."""


class Journal:
    """A checkpoint of a state, and the calls that have changed the state since.

    The checkpoint is renewed once repeating the calls would take as long as copying the state. So
    the average cost of a call does not depend on the size of the state.
    """

    def __init__(self, state: object) -> None:
        self._state = state
        self._checkpoint: Checkpoint | None = None
        self._calls: list[tuple[float, Callable[..., object], tuple[Any, ...]]] = []
        self._seconds = 0.0
        self._bytes = 0
        self.is_ready = False
        """Whether the state may be changed. Otherwise `prepare` must run first."""

    def freeze(self) -> Checkpoint:
        """Return a checkpoint of the present state. It may still have to be finished."""
        if self._checkpoint is None or self._calls:
            self._checkpoint, self.is_ready = Checkpoint(self._state), False
            self._calls, self._seconds, self._bytes = [], 0.0, 0
        return self._checkpoint

    def prepare(self) -> Steps[None]:
        """Complete a checkpoint of the present state."""
        yield from self.freeze().finish()
        self.is_ready = True

    def add(
        self, now: float, call: Callable[..., object], arguments: tuple[Any, ...], seconds: float,
        size_bytes: int,
    ) -> None:  # fmt: skip
        """Record that `call(state, *arguments)` has run at the log time `now`, for `seconds`."""
        assert self._checkpoint is not None, "it was ready"
        self._calls.append((now, call, arguments))
        self._seconds += seconds
        self._bytes += CALL_BYTES + size_bytes
        copying = self._checkpoint.seconds
        is_slow = self._seconds > JOURNAL_SECONDS_MIN + copying
        if is_slow or self._bytes > JOURNAL_BYTES_MIN + copying * JOURNAL_BYTES_PER_SECOND:
            self.is_ready = False

    def undo(self) -> Steps[None]:
        """Revert the changes that were not recorded. Raises if a recorded call now fails."""
        assert self._checkpoint is not None, "it was ready"
        saved = yield from self._checkpoint.finish()
        state, flat = self._state, self._checkpoint.flat
        # Free the changed state first, so that there are never three copies, and in steps.
        garbage = gc.get_referents(
            *(
                each
                for name, each in attributes_of(state).items()
                if id(saved.get(name)) not in flat
            )
        )
        for name in [*attributes_of(state)]:
            set_attribute(state, name, None)
        while len(garbage) > FREED_ITEMS:
            yield
            del garbage[-FREED_ITEMS:]
        attributes = yield from Copier(flat=flat, is_tree=not self._checkpoint.shared).copy(saved)
        for name in attributes_of(state).keys() - attributes.keys():
            object.__delattr__(state, name)
        for name, value in attributes.items():
            set_attribute(state, name, value)
        began = time.perf_counter()
        for now, call, arguments in self._calls:
            token = CLOCK.set(Clock(now))
            try:
                call(state, *arguments)
            finally:
                CLOCK.reset(token)
            if (seconds := time.perf_counter() - began) > STEP_SECONDS:
                self._seconds += seconds  # frequent failures are worth an earlier checkpoint
                yield
                began = time.perf_counter()
        self._seconds += time.perf_counter() - began

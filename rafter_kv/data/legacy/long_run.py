"""Scripts that run longer than one event loop iteration.

Lua 5.1 cannot suspend a script, but a thread can block inside it. So a long script runs in its own
thread, never concurrently with the event loop.
"""

from __future__ import annotations

from collections.abc import Callable
from threading import Lock, Thread
from typing import Final

from rafter_core.slices import STEPS_PER_TURN, Incremental
from rafter_kv.results import Result

SLICE_STEPS: Final = 50_000
"""Steps of a script between two turns of the event loop: up to a millisecond."""


class Abandoned(Exception):
    """The result is no longer needed."""


class LongRun:
    """A script that is still to be run, by one call of `whole_incrementally`.

    `run` receives a callback, to which it must frequently report the steps done.
    """

    def __init__(self, run: Callable[[Callable[[int], None]], Result]) -> None:
        self._run = run
        self._loop_turn = Lock()
        self._script_turn = Lock()
        self._next_pause = SLICE_STEPS
        self._is_abandoned = False
        self._is_done = False
        self._result: Result = None
        self._error: BaseException | None = None

    def whole_incrementally(self) -> Incremental[Result]:
        """Run the script, and yield after each slice."""
        self._loop_turn.acquire()
        self._script_turn.acquire()
        thread = Thread(target=self._work, name="script", daemon=True)
        thread.start()
        try:
            while True:
                self._loop_turn.acquire()
                if self._is_done:
                    break
                yield STEPS_PER_TURN
                self._script_turn.release()
        finally:
            if not self._is_done:
                self._is_abandoned = True
                self._script_turn.release()
            thread.join()
        if self._error is not None:
            raise self._error
        return self._result

    def _work(self) -> None:
        try:
            self._result = self._run(self._pause)
        except BaseException as error:  # noqa: BLE001 - `whole_incrementally` raises it
            self._error = error
        self._is_done = True
        self._loop_turn.release()

    def _pause(self, steps: int) -> None:
        if steps < self._next_pause:
            return
        self._next_pause = steps + SLICE_STEPS
        self._loop_turn.release()
        self._script_turn.acquire()
        if self._is_abandoned:
            raise Abandoned

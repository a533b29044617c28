"""Fibers: functions that can be suspended at any depth, also inside Lua, on the loop's thread."""

from __future__ import annotations

import threading
from collections.abc import Callable
from time import thread_time
from typing import Any, Final, TypeVar

from greenlet import getcurrent, greenlet
from mypy_extensions import mypyc_attr

from rafter_core.slices import STEPS_PER_TURN, Incremental, Slices, Work
from rafter_kv.costs import keeping_result
from rafter_kv.data.machine.stopwatch import ticks_of

PAUSE_COST: Final = 8 * STEPS_PER_TURN
"""A fiber lets the event loop run after this much work: a few milliseconds."""
PAUSE_SECONDS: Final = 0.01
"""It also does after this long: costs are estimates, and omit requests answered in this shard."""
_CLOCK_COST: Final = 64
"""The work between two readings of the clock."""
_IDLE_MAX: Final = 64

Value = TypeVar("Value")

_threads: Final = threading.local()
"""Has the idle greenlets of each thread: a new one costs more than a short script."""


class Cancelled(Exception):
    """Raised where a fiber is suspended when it is cancelled. Only the fiber itself catches it."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Gate:
    """Decides when a fiber may run."""

    def is_closed(self) -> bool:
        """Return whether the fiber must stay suspended."""
        raise NotImplementedError

    def call_when_open(self, wake: Callable[[], None]) -> bool:
        """Arrange for a later call of `wake`, or return False to be polled."""
        raise NotImplementedError


class Fiber:
    """Runs one function. Its exceptions propagate to the caller that resumed it.

    The function neither starts nor continues after a suspension while its `gate` is closed.
    """

    __slots__ = (
        "_body",
        "_checked_cost",
        "_gate",
        "_greenlet",
        "_host",
        "_is_cancelled",
        "_is_waiting",
        "_lap_seconds",
        "_pause_seconds",
        "_slices",
        "cost",
        "cpu_seconds",
        "is_done",
    )  # fmt: skip

    def __init__(self, slices: Slices, gate: Gate | None = None) -> None:
        self._gate = gate
        self._slices = slices
        self._body: Callable[[], None] | None = None
        self._greenlet: Any = None
        self._host: Fiber | None = None
        self.cost = 0
        """The work since the last suspension."""
        self._checked_cost = 0
        self._pause_seconds = 0.0
        self._lap_seconds = 0.0  # when the lap began, postponed by its suspensions
        self._is_waiting = False
        self._is_cancelled = False
        self.is_done = False
        self.cpu_seconds = 0.0
        """CPU time used up to the last suspension, not counting the first run."""

    def start(self, body: Callable[[], None]) -> None:
        """Run `body` now, up to its first suspension, and then in later loop iterations."""
        if self.begin(body) and not self._is_waiting:
            self._slices.begin_soon(self.rest())

    def start_soon(self, body: Callable[[], None]) -> None:
        """Like `start`, but in the next loop iteration."""
        self._body = body
        self._slices.begin_soon(self.rest())

    def begin(self, body: Callable[[], None]) -> bool:
        """Run `body` up to its first suspension; return whether the caller has to run `rest`."""
        self._body = body
        self._resume()
        return not self.is_done

    def run_within(self, host: Fiber, body: Callable[[], None]) -> None:
        """Run `body` to its end on the stack of `host`, the calling fiber: no switch is needed.

        Suspending this fiber suspends the host, and waking either wakes both. After `cancel` it
        unwinds when the host is next resumed, and the host continues.
        """
        self._host, self._body = host, body
        self.run_body()
        if host._is_cancelled:
            raise Cancelled
        host.spend(self.cost)

    def rest(self) -> Work:
        """Resume the fiber after each pause, until it ends or waits."""
        while not (self.is_done or self._is_cancelled):  # it may run slices while it unwinds
            began_seconds = thread_time()
            self._resume()
            self.cpu_seconds += thread_time() - began_seconds
            if self._is_waiting or self._greenlet is None:
                return
            yield STEPS_PER_TURN

    def wake(self) -> None:
        """End a `wait` in the next loop iteration; do nothing if the fiber is not waiting."""
        if self._is_waiting:
            self._is_waiting = False
            if self._host is None:
                self._slices.begin_soon(self.rest())
            else:
                self._host.wake()

    def cancel(self) -> None:
        """Unwind a suspended fiber now. Not to be called from within it."""
        self._is_cancelled = True
        if self._greenlet is not None:
            self._resume()
        elif self._host is not None:
            self.wake()
        self.is_done = True

    # Called from within the fiber -------------------------------------------------------------

    def lap(self) -> int:
        """Return for how many ticks it has run since the last call. The first call only starts."""
        since_seconds, self._lap_seconds = self._lap_seconds, self._slices.now_seconds()
        return ticks_of(self._lap_seconds - since_seconds)

    def wait(self) -> None:
        """Suspend until `wake`."""
        self._is_waiting = True
        self.pause()

    def pause(self) -> None:
        """Suspend for one loop iteration, and then for as long as the gate is closed."""
        self._suspend()
        self._pass_gate()

    def _pass_gate(self) -> None:
        gate = self._gate
        while gate is not None and gate.is_closed():
            self._is_waiting = gate.call_when_open(self.wake)
            self._suspend()

    def _suspend(self) -> None:
        self.cost = self._checked_cost = 0
        if not self._is_cancelled:
            began_seconds = self._slices.now_seconds()
            if self._host is None:
                self._greenlet.parent.switch()
            else:
                self._host._is_waiting = self._is_waiting
                self._host.pause()
                self._is_waiting = False
            self._lap_seconds += self._slices.now_seconds() - began_seconds
        if self._is_cancelled:
            raise Cancelled

    def spend(self, cost: int) -> None:
        """Account for work, in the steps of `rafter_core.slices`, and pause when it adds up."""
        self.cost += cost
        if self.cost >= PAUSE_COST or self._is_late():
            self.pause()

    def _is_late(self) -> bool:
        """Return whether PAUSE_SECONDS have passed since the first reading after a suspension."""
        if self.cost < self._checked_cost + _CLOCK_COST:
            return False
        now_seconds = self._slices.now_seconds()
        if not self._checked_cost:
            self._pause_seconds = now_seconds + PAUSE_SECONDS
        self._checked_cost = self.cost
        return now_seconds >= self._pause_seconds

    def tick(self) -> None:
        """Account for up to a millisecond of work in Lua."""
        self.spend(2 * STEPS_PER_TURN)

    def finish(self, work: Incremental[Value]) -> Value:
        """Run incremental work to its end, with pauses."""
        results: list[Value] = []
        for cost in keeping_result(work, results):
            self.spend(cost)
        return results[0]

    def run_body(self) -> None:
        """Run the function; called by the greenlet."""
        body, self._body = self._body, None
        assert body is not None, "a fiber runs once"
        try:
            self._pass_gate()
            body()
        except Cancelled:
            pass
        finally:
            self.is_done = True

    def _resume(self) -> None:
        idle: list[Any] = _threads.__dict__.setdefault("idle", [])
        worker = self._greenlet
        if worker is None:
            if idle:
                worker = idle.pop()
            else:
                worker = greenlet(_work)
                worker.switch()
            self._greenlet = worker
        worker.parent = getcurrent()
        try:
            worker.switch(self)
        finally:
            # A chain of parents must have no cycle, whichever fiber resumes which next.
            while worker.parent.parent is not None:
                worker.parent = worker.parent.parent
            if self.is_done:
                self._greenlet = None
                if not worker.dead and len(idle) < _IDLE_MAX:
                    idle.append(worker)


def _work() -> None:
    """Run one fiber after the other."""
    while True:
        parent: Any = getcurrent().parent
        parent.switch().run_body()

"""Virtual time, the order of events, random draws, and the trace of one simulation.

Everything is a timed event, and simultaneous events run in the order in which they were scheduled.
So a seed determines a whole run.
"""

from __future__ import annotations

import heapq
import random
import traceback
from collections import Counter as Tally
from collections.abc import Callable
from typing import Any, Protocol

import xxhash

NANOSECONDS = 1_000_000_000
WAIT_STEP_SECONDS = 0.02

EPOCH_SECONDS = 1_700_000_000.0


class Process(Protocol):
    """A process that runs in the world, or did: `rafterd.testing.loops.SimLoop`."""

    def end_tasks(self) -> None:
        """Close the coroutines that have not ended."""


class Violation(Exception):
    """An invariant was violated, which ends the run."""


class Trace:
    """A line for each event that matters, hashed, and handed to `show` if there is one."""

    def __init__(self, show: Callable[[str], None] | None = None) -> None:
        self._hash = xxhash.xxh3_64()
        self._show = show
        self.lines = 0

    def add(self, now_seconds: float, line: str) -> None:
        text = f"{now_seconds:.6f} {line}"
        self.lines += 1
        self._hash.update(text.encode())
        if self._show is not None:
            self._show(text)

    @property
    def digest(self) -> str:
        """The hash of all lines so far."""
        return self._hash.hexdigest()


class World:
    """The one clock and the one source of randomness of a simulation."""

    def __init__(self, seed: int, show: Callable[[str], None] | None = None) -> None:
        self.seed = seed
        self.now = 0.0
        """Seconds since the beginning."""
        self.clocks: Clock | None = None
        """The clocks of the host whose code is running; None for the world's own."""
        self.draw = random.Random(seed)
        self.trace = Trace(show)
        self.tally: Tally[str] = Tally()
        """How often each kind of fault, and each rare branch, has occurred."""
        self.loops: list[Process] = []
        """All event loops, including those of dead processes."""
        self._events: list[tuple[float, int, Callable[..., None], tuple[Any, ...]]] = []
        self._planned = 0
        self._is_over = False
        self._is_failed: Violation | None = None

    def at(self, seconds: float, action: Callable[..., None], *arguments: Any) -> None:
        """Schedule an event. One in the past runs next."""
        if self._is_over:
            return
        self._planned += 1
        due = seconds if seconds > self.now else self.now  # noqa: FURB136 - max() is slower
        heapq.heappush(self._events, (due, self._planned, action, arguments))

    def after(self, seconds: float, action: Callable[..., None], *arguments: Any) -> None:
        """Plan an event some time from now."""
        self.at(self.now + seconds, action, *arguments)

    def run_until(self, seconds: float) -> None:
        """Let time pass. Raises the first Violation, at the event that showed it."""
        events = self._events
        while events and events[0][0] <= seconds:
            self.now, _, action, arguments = heapq.heappop(events)
            action(*arguments)
            if self._is_failed is not None:
                raise self._is_failed
        self.now = seconds

    def wait(self, seconds: float, is_over: Callable[[], bool]) -> None:
        """Advance time until a condition holds, or the timeout expires."""
        end = self.now + seconds
        while not is_over() and self.now < end:
            self.run_until(min(self.now + WAIT_STEP_SECONDS, end))

    def end(self) -> None:
        """Release all past and pending events. Nothing can be scheduled afterwards."""
        self._is_over = True
        for loop in self.loops:
            loop.end_tasks()
        self.loops.clear()
        self._events.clear()
        self._is_failed = None

    def violated(self, what: str) -> None:
        """End the run with a violation. Safe to call where exceptions would be swallowed."""
        if self._is_failed is None:
            self.note(f"VIOLATION {what}")
            self._is_failed = Violation(what)

    def raise_violation(self) -> None:
        """Raise the first Violation, if there was one."""
        if self._is_failed is not None:
            raise self._is_failed

    def violated_by(self, what: str, error: BaseException) -> None:
        """End the run with an error that no fault explains, and report its origin."""
        where = "".join(traceback.format_exception(error))
        self.violated(f"{what}\n{where}")

    def note(self, line: str) -> None:
        """Add a line to the trace."""
        self.trace.add(self.now, line)

    def chance(self, probability: float) -> bool:
        """Draw whether something happens."""
        return self.draw.random() < probability

    def between(self, low: float, high: float) -> float:
        """Draw a number from a log-uniform distribution."""
        number: float = low * (high / low) ** self.draw.random()
        return number

    def random_bits(self, k: int) -> int:
        """Draw k bits, for code that wants them of its environment."""
        return self.draw.getrandbits(k)


class Clock:
    """The clocks of a host: a monotonic one that may run fast or slow, a wall clock that jumps."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rate = 1.0
        self._since_world = world.now
        self._since_local = 1000.0 + world.draw.random()
        self._wall_ahead = 0.0

    def seconds(self) -> float:
        """Return the monotonic clock, as an event loop has it."""
        return self._since_local + (self._world.now - self._since_world) * self._rate

    def world_seconds(self, local_seconds: float) -> float:
        """Return when the monotonic clock will show a time."""
        return self._since_world + (local_seconds - self._since_local) / self._rate

    def wall_seconds(self) -> float:
        """Return the wall clock: seconds since the epoch."""
        return EPOCH_SECONDS + self._wall_ahead + self.seconds()

    def drift(self, rate: float) -> None:
        """Let both clocks run `rate` times as fast as the world's from now on."""
        self._since_local = self.seconds()
        self._since_world = self._world.now
        self._rate = rate

    def jump(self, seconds: float) -> None:
        """Set the wall clock forward or back."""
        self._wall_ahead += seconds

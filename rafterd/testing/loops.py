"""An event loop of one process in virtual time.

It implements asyncio's callbacks, timers, futures, tasks, executors and connections. Time advances
only between iterations. A process can be paused or killed there, and its clock may drift.
"""

from __future__ import annotations

import asyncio
import contextlib
import heapq
from asyncio import events
from collections.abc import Callable, Coroutine
from contextvars import Context
from typing import Any, TypeVar

from rafterd.testing.network import Network, PairEnd, SimTransport
from rafterd.testing.world import Clock, World

Result = TypeVar("Result")
ITERATION_SECONDS = (5e-6, 200e-6)
EXECUTOR_SECONDS = (20e-6, 20e-3)
CLOSES_MAX = 5


class SimLoop(asyncio.AbstractEventLoop):
    """The event loop of one process on one host."""

    def __init__(
        self,
        world: World,
        network: Network,
        host: str,
        clock: Clock,
        on_error: Callable[[dict[str, Any]], None],
    ) -> None:
        self.world = world
        self.network = network
        self.host = host
        self.clock = clock
        self.time = clock.seconds  # type: ignore[method-assign]
        self.is_dead = False
        self.unsent: list[SimTransport] = []
        """Connections that were written to in this turn."""
        self.transports: dict[int, SimTransport] = {}
        self.jobs: dict[int, Callable[[], object]] = {}
        """The unfinished jobs of its background threads."""
        self._on_error = on_error
        # Kept to the end of the run: a coroutine that is thrown away runs its `finally` blocks,
        # which a process that is killed does not.
        self._tasks: list[asyncio.Task[Any]] = []
        world.loops.append(self)
        self._ready: list[asyncio.Handle] = []
        self._timers: list[tuple[float, int, asyncio.TimerHandle]] = []
        self._number = 0
        self._next_turn = float("inf")
        self._generation = 0
        self._free_at = 0.0
        self._paused_until = 0.0
        self._is_in_turn = False

    # ---- what a process can suffer ------------------------------------------------------------

    def kill(self) -> None:
        """Run nothing any more."""
        self.is_dead = True
        self._ready.clear()
        self._timers.clear()
        self.jobs.clear()

    def end_tasks(self) -> None:
        """Close the coroutines of this process that have not ended, at the end of the simulation.

        Otherwise they would be finalized at some later, unexpected time. Their `finally` blocks may
        start further tasks. Those must belong to this loop, since a real one would keep them.
        """
        before = events._get_running_loop()
        events._set_running_loop(self)
        try:
            for task in self._tasks:  # which may grow meanwhile
                _close(task)
        finally:
            events._set_running_loop(before)
        self._tasks.clear()

    def pause(self, seconds: float) -> None:
        """Stand still for some time, as after SIGSTOP."""
        self._paused_until = self.world.now + seconds
        self._plan()

    def resume(self) -> None:
        """Resume immediately."""
        self._paused_until = 0.0
        self._plan()

    def enter(self, action: Callable[[], Result]) -> Result:
        """Run something as the code of this process, outside of a turn."""
        before = events._get_running_loop()
        events._set_running_loop(self)
        self._is_in_turn = True
        try:
            return action()
        finally:
            self._is_in_turn = False
            events._set_running_loop(before)
            self._end_turn()

    # ---- turns --------------------------------------------------------------------------------

    def _plan(self) -> None:
        """Schedule the next iteration no later than it is due."""
        if self.is_dead or self._is_in_turn:
            return
        if self._ready:
            due = self.world.now
        elif self._timers:
            due = self.clock.world_seconds(self._timers[0][0])
        else:
            return
        for earliest in self._free_at, self._paused_until, self.world.now:
            due = earliest if earliest > due else due  # noqa: FURB136 - max() is slower
        if due != self._next_turn:
            self._generation += 1
            self._next_turn = due
            self.world.at(due, self._turn, self._generation)

    def replan(self) -> None:
        """Plan again: the clock has changed."""
        self._plan()

    def _turn(self, generation: int) -> None:
        if self.is_dead or generation != self._generation:
            return
        self._next_turn = float("inf")
        if self.world.now < self._paused_until:
            self._plan()
            return
        ready, timers, self._ready = self._ready, self._timers, []
        now = self.clock.seconds() + 1e-9
        while timers and timers[0][0] <= now:
            _, _, timer = heapq.heappop(timers)
            ready.append(timer)
        events._set_running_loop(self)
        self._is_in_turn = True
        try:
            for handle in ready:
                if not handle._cancelled:
                    handle._run()
                if self.is_dead:
                    return
        finally:
            self._is_in_turn = False
            events._set_running_loop(None)
        self._end_turn()

    def _end_turn(self) -> None:
        if self.unsent:
            unsent, self.unsent = self.unsent, []
            for transport in unsent:
                transport.flush()
        least, most = ITERATION_SECONDS
        self._free_at = self.world.now + (least + (most - least) * self.world.draw.random())
        self._plan()

    # ---- callbacks and timers -----------------------------------------------------------------

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        """Run a callback in the next turn."""
        handle = asyncio.Handle(callback, args, self, context)
        if not self.is_dead:
            is_first = not self._ready
            self._ready.append(handle)
            if is_first and not self._is_in_turn:
                self._plan()
        return handle

    def call_soon_threadsafe(  # type: ignore[override]
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        """Run a callback in the next turn: there is only one thread."""
        return self.call_soon(callback, *args, context=context)

    def call_later(  # type: ignore[override]
        self,
        delay: float,
        callback: Callable[..., object],
        *args: Any,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        """Run a callback after some seconds of the host's clock."""
        return self.call_at(self.clock.seconds() + delay, callback, *args, context=context)

    def call_at(  # type: ignore[override]
        self,
        when: float,
        callback: Callable[..., object],
        *args: Any,
        context: Context | None = None,
    ) -> asyncio.TimerHandle:
        """Run a callback when the host's clock shows a time."""
        timer = asyncio.TimerHandle(when, callback, args, self, context)
        if not self.is_dead:
            self._number += 1
            heapq.heappush(self._timers, (when, self._number, timer))
            self._plan()
        return timer

    def _timer_handle_cancelled(self, _timer: asyncio.TimerHandle) -> None:
        """Nothing to do: a cancelled timer is skipped when it is due."""

    # ---- futures and tasks --------------------------------------------------------------------

    def create_future(self) -> asyncio.Future[Any]:
        return asyncio.Future(loop=self)

    def create_task(  # type: ignore[override]
        self,
        coro: Coroutine[Any, Any, Result],
        *,
        name: str | None = None,
        context: Context | None = None,
    ) -> asyncio.Task[Result]:
        task = asyncio.Task(coro, loop=self, name=name, context=context)
        self._tasks.append(task)
        return task

    get_debug = bool
    """Returns False: asyncio's own checks are off. Each callback asks, so it has no frame."""

    def is_running(self) -> bool:
        """Return whether the process lives."""
        return not self.is_dead

    def is_closed(self) -> bool:
        """Return whether the process has ended."""
        return self.is_dead

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Report an uncaught exception."""
        self._on_error(context)

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        """Report an uncaught exception."""
        self._on_error(context)

    # ---- other threads ------------------------------------------------------------------------

    def run_in_executor(  # type: ignore[override]
        self, _executor: object, func: Callable[..., Result], *args: Any
    ) -> asyncio.Future[Result]:
        """Run a function atomically after a delay, and deliver its result on the loop."""
        future: asyncio.Future[Result] = self.create_future()

        def run() -> None:
            try:
                result = func(*args)
            except Exception as error:  # noqa: BLE001 - the caller's to judge
                self.call_soon(_fail, future, error)
            else:
                self.call_soon(_finish, future, result)

        self.begin_job(run, self.world.between(*EXECUTOR_SECONDS))
        return future

    def begin_job(self, job: Callable[[], object], seconds: float) -> None:
        """Run a job on a simulated background thread, which takes virtual time."""
        self._number += 1
        self.jobs[self._number] = job
        self.world.after(seconds, self._run_job, self._number)

    def _run_job(self, number: int) -> None:
        job = self.jobs.pop(number, None)
        if job is not None:
            job()

    # ---- connections --------------------------------------------------------------------------

    has_no_resolver = True
    """Host names reach the simulated network as they are."""

    async def create_server(  # type: ignore[override]
        self,
        protocol_factory: Callable[[], asyncio.Protocol],
        host: str,
        port: int,
        *,
        reuse_port: bool = False,
        **_options: object,
    ) -> Any:
        """Listen at an address of the simulated network."""
        return self.network.listen(self, protocol_factory, (host, port), reuse_port=reuse_port)

    async def create_connection(  # type: ignore[override]
        self, protocol_factory: Callable[[], asyncio.Protocol], host: str, port: int
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        """Connect to an address of the simulated network."""
        made: asyncio.Future[tuple[asyncio.Transport, asyncio.Protocol]] = self.create_future()
        self.network.connect(self, protocol_factory, (host, port), made)
        return await made

    async def connect_accepted_socket(  # type: ignore[override]
        self, protocol_factory: Callable[[], asyncio.Protocol], sock: PairEnd
    ) -> tuple[asyncio.Transport, asyncio.Protocol]:
        """Take over one end of a connection between processes of a host."""
        protocol = protocol_factory()
        sock.transport.begin(self, protocol)
        return sock.transport, protocol


def _close(task: asyncio.Task[Any]) -> None:
    coroutine = task.get_coro()
    # One that waits again in a `finally` block refuses to close, once for each such wait.
    for _ in range(CLOSES_MAX):
        with contextlib.suppress(Exception):
            coroutine.close()
            break


def _finish(future: asyncio.Future[Result], result: Result) -> None:
    if not future.done():
        future.set_result(result)


def _fail(future: asyncio.Future[Any], error: Exception) -> None:
    if not future.done():
        future.set_exception(error)

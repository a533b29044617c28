"""A blocking, thread-safe interface to a node, for programs without an event loop."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import os
import threading
from collections.abc import Awaitable, Callable, Collection, Iterator
from concurrent.futures import Executor, Future
from typing import Any, Self, TypeVar, cast

from rafterd.library.api.blocking import BlockingGroup, BlockingNode
from rafterd.library.api.calls import call_by_name
from rafterd.library.api.config import NodeConfig
from rafterd.library.api.errors import NodeClosed
from rafterd.library.api.events import Event, EventStream
from rafterd.library.api.group import Group
from rafterd.library.api.machine import MakeMachine, Result
from rafterd.library.api.machine_thread import THREAD_NAME
from rafterd.library.api.node import Node

T = TypeVar("T")


class _Loop(asyncio.SelectorEventLoop):
    """Keeps working while the interpreter exits, when thread pools take no more work."""

    def run_in_executor(
        self, executor: Executor | None, func: Callable[..., T], *args: object
    ) -> asyncio.Future[T]:
        if threading.main_thread().is_alive():
            with contextlib.suppress(RuntimeError):
                return super().run_in_executor(executor, func, *args)
        future: asyncio.Future[T] = self.create_future()
        try:
            future.set_result(func(*args))
        except Exception as error:  # noqa: BLE001 - the caller gets it
            future.set_exception(error)
        return future

    async def shutdown_default_executor(self, *args: Any) -> None:  # noqa: ANN401
        with contextlib.suppress(RuntimeError):
            await super().shutdown_default_executor(*args)


class _LoopThread:
    """An event loop in a daemon thread. Every call that it accepts ends before the loop does."""

    def __init__(self) -> None:
        self._thread: threading.Thread | None = None
        self._process = 0
        self._lock = threading.Lock()
        self._pending: set[Future[Any]] = set()
        self.loop: asyncio.AbstractEventLoop | None = None
        """None while no calls are accepted."""

    @property
    def is_inherited(self) -> bool:
        """Whether this is a forked child, in which the thread does not exist."""
        return self._process not in (0, os.getpid())

    def check_caller(self) -> None:
        """Raise RuntimeError if waiting for the loop would block forever."""
        if self.is_inherited:
            raise RuntimeError(
                "this SyncNode was started before a fork: start it in the worker process"
            )
        current = threading.current_thread()
        if current is self._thread or current.name.startswith(THREAD_NAME):
            raise RuntimeError(
                "a state machine or condition cannot call its SyncNode: that would deadlock"
            )

    def start(self) -> None:
        """Start the thread."""
        loop = _Loop()

        def run() -> None:
            with asyncio.Runner(loop_factory=lambda: loop):
                loop.run_forever()

        self._process = os.getpid()
        self._thread = threading.Thread(target=run, name="rafter-node", daemon=True)
        self._thread.start()
        self.loop = loop

    def stop(self) -> None:
        """Refuse new calls, wait for the accepted ones, and end the thread."""
        with self._lock:
            loop, self.loop = self.loop, None
        if loop is not None and self._thread is not None:
            for future in self._pending.copy():
                with contextlib.suppress(concurrent.futures.CancelledError):
                    future.exception()
            loop.call_soon_threadsafe(loop.stop)
            self._thread.join()

    def submit(self, function: Callable[[], Awaitable[T]]) -> Future[T]:
        """Start a coroutine on the loop. Raises NodeClosed."""

        async def run() -> T:
            try:
                return await function()
            except SystemExit as error:  # it would end the loop
                raise RuntimeError(f"{error!r} was raised in the node's thread") from error

        self.check_caller()
        with self._lock:
            if self.loop is None:
                raise NodeClosed("the node is not started, or closed")
            future = asyncio.run_coroutine_threadsafe(run(), self.loop)
            self._pending.add(future)
        future.add_done_callback(self._pending.discard)
        return future

    def call(self, function: Callable[[], Awaitable[T]]) -> T:
        """Run a coroutine on the loop and return its result."""
        future = self.submit(function)
        try:
            return future.result()
        finally:
            future.cancel()  # if the caller was interrupted

    def invoke(self, target: object, name: str, arguments: dict[str, object]) -> object:
        """Call a method on the loop, or read a property there, and return the result."""
        return self.call(lambda: call_by_name(target, name, arguments))


class SyncNode(BlockingNode):
    """A `Node` in its own thread: `with SyncNode(config) as node: …`. Any thread may call it."""

    def __init__(self, config: NodeConfig) -> None:
        """Nothing is opened before `start`."""
        self.config = config
        self._node = Node(config)
        self._thread = _LoopThread()
        self._lifecycle = threading.Lock()

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def start(self) -> None:
        """Start the thread and the node, unless they are running; see `Node.start`."""
        self._thread.check_caller()
        with self._lifecycle:
            if self._thread.loop is not None:
                return
            self._node = Node(self.config)
            self._thread.start()
            try:
                self._thread.call(self._node.start)
            except BaseException:
                self._thread.call(self._node.close)  # it may have started before an interrupt
                self._thread.stop()
                raise

    def close(self) -> None:
        """Close the node and end its thread. Does nothing if closed, or in a forked child."""
        if self._thread.is_inherited:
            return
        self._thread.check_caller()
        with self._lifecycle:
            if self._thread.loop is None:
                return
            try:
                self._thread.call(self._node.close)
            finally:
                self._thread.stop()

    def _call(self, _returns: type[T], name: str, /, **arguments: object) -> T:
        return cast("T", self._thread.invoke(self._node, name, arguments))

    def _open(self, name: str, number: int, **arguments: object) -> SyncGroup:
        return SyncGroup(self._thread, self._call(Group, name, number=number, **arguments))

    def open_group(
        self,
        number: int,
        make: MakeMachine,
        *,
        members: Collection[int] | None = None,
        threaded: bool = False,
    ) -> SyncGroup:
        """See `Node.open_group`. Unless `threaded`, the machine runs in the node's thread."""
        return self._open("open_group", number, make=make, members=members, threaded=threaded)

    def create_group(
        self,
        number: int,
        make: MakeMachine,
        *,
        members: Collection[int] | None = None,
        threaded: bool = False,
        timeout: float = 60.0,
        wait: bool = True,
    ) -> SyncGroup:
        return self._open(
            "create_group", number, make=make, members=members, threaded=threaded, timeout=timeout,
            wait=wait,
        )  # fmt: skip

    def join_group(
        self, number: int, make: MakeMachine, *, threaded: bool = False, timeout: float = 60.0
    ) -> SyncGroup:
        return self._open("join_group", number, make=make, threaded=threaded, timeout=timeout)

    def find_group(self, number: int, *, timeout: float = 60.0) -> SyncGroup:
        return self._open("find_group", number, timeout=timeout)

    def rebuild_group(self, number: int, *, timeout: float = 60.0) -> SyncGroup:
        return self._open("rebuild_group", number, timeout=timeout)

    def close_group(self, number: int) -> None:
        self._thread.call(lambda: self._node.close_group(number))

    def events(self) -> Iterator[Event]:
        """Return a blocking iterator over the events from now on; see `Node.events`."""
        stream = self._call(EventStream, "events")

        def read() -> Iterator[Event]:
            with contextlib.suppress(NodeClosed):
                while event := self._thread.call(lambda: anext(stream, None)):
                    yield event
            yield from stream.remaining()

        return read()


class SyncGroup(BlockingGroup):
    """A `Group` whose calls block, with the same guarantees and errors. Any thread may call it."""

    def __init__(self, thread: _LoopThread, group: Group) -> None:
        self._thread = thread
        self._group = group
        self.number = group.number

    def _call(self, _returns: type[T], name: str, /, **arguments: object) -> T:
        return cast("T", self._thread.invoke(self._group, name, arguments))

    def wait_for(
        self, question: object, condition: Callable[[Any], object] = bool, *, timeout: float = 60.0
    ) -> Result:
        """See `Group.wait_for`. `condition` runs in the node's thread."""
        return self._thread.call(lambda: self._group.wait_for(question, condition, timeout=timeout))

    def _lead_once(self, task: Callable[[int, threading.Event], T]) -> list[T]:
        term = self._thread.call(self._group._wait_elected)
        watch = self._thread.submit(lambda: self._group._wait_deposed(term))
        lost = threading.Event()
        watch.add_done_callback(lambda _: lost.set())
        try:
            result = task(term, lost)
            return [] if lost.is_set() else [result]
        finally:
            watch.cancel()

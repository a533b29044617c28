"""A blocking, thread-safe interface to a node, for programs without an event loop."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import os
import threading
from collections.abc import Awaitable, Callable, Collection, Mapping
from concurrent.futures import Future
from pathlib import Path
from typing import Any, Self, TypeVar

from rafter_core import Membership
from rafterd.library.api.config import NodeConfig
from rafterd.library.api.errors import NodeClosed
from rafterd.library.api.group import Group, SnapshotInfo
from rafterd.library.api.machine import DurableMachine, Machine, Result
from rafterd.library.api.node import Node

T = TypeVar("T")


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
        """Raise RuntimeError where waiting for the loop would never end."""
        if self.is_inherited:
            raise RuntimeError(
                "this SyncNode was started before a fork: start it in the worker process"
            )
        if threading.current_thread() is self._thread:
            raise RuntimeError(
                "a state machine or condition cannot call its SyncNode: that would deadlock"
            )

    def start(self) -> None:
        """Start the thread."""
        loop = asyncio.new_event_loop()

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
            return await function()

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

    def get(self, function: Callable[[], T]) -> T:
        """Run a plain function on the loop and return its result."""

        async def run() -> T:
            return function()

        return self.call(run)


class SyncNode:
    """A `Node` in its own thread: `with SyncNode(config) as node: …`. Any thread may call it."""

    def __init__(self, config: NodeConfig) -> None:
        """Take the configuration; nothing is opened before `start`."""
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

    def open_group(
        self,
        number: int,
        make: Callable[[], Machine | DurableMachine],
        *,
        members: Collection[int] | None = None,
    ) -> SyncGroup:
        """See `Node.open_group`. The state machine runs in the node's thread."""
        group = self._thread.call(lambda: self._node.open_group(number, make, members=members))
        return SyncGroup(self._thread, group)

    def close_group(self, number: int) -> None:
        """See `Node.close_group`."""
        self._thread.call(lambda: self._node.close_group(number))

    def metrics(self) -> Mapping[str, float]:
        """See `Node.metrics`."""
        return self._thread.get(self._node.metrics)


class SyncGroup:
    """A `Group` whose calls block, with the same guarantees and errors. Any thread may call it."""

    def __init__(self, thread: _LoopThread, group: Group) -> None:
        self._thread = thread
        self._group = group
        self.number = group.number

    @property
    def leader(self) -> int | None:
        """See `Group.leader`."""
        return self._thread.get(lambda: self._group.leader)

    @property
    def members(self) -> Membership:
        """See `Group.members`."""
        return self._thread.get(lambda: self._group.members)

    def propose(self, command: bytes, *, timeout: float = 5.0) -> Result:
        """See `Group.propose`."""
        return self._thread.call(lambda: self._group.propose(command, timeout=timeout))

    def read(self, question: object, *, stale: bool = False, timeout: float = 5.0) -> Result:
        """See `Group.read`."""
        return self._thread.call(lambda: self._group.read(question, stale=stale, timeout=timeout))

    def wait_for(
        self, question: object, condition: Callable[[Any], object] = bool, *, timeout: float = 60.0
    ) -> Result:
        """See `Group.wait_for`. `condition` runs in the node's thread."""
        return self._thread.call(lambda: self._group.wait_for(question, condition, timeout=timeout))

    def while_leading(self, task: Callable[[int, threading.Event], T]) -> T:
        """Call `task(term, lost)` in this thread whenever this node leads the group.

        The task should return soon after `lost` is set; it is called again when this node next
        leads. If it returns earlier, or raises, so does this call. See `Group.while_leading`.
        """
        while True:
            result, is_lost = self._lead_once(task)
            if not is_lost:
                return result

    def _lead_once(self, task: Callable[[int, threading.Event], T]) -> tuple[T, bool]:
        term = self._thread.call(self._group._wait_elected)
        watch = self._thread.submit(lambda: self._group._wait_deposed(term))
        lost = threading.Event()
        watch.add_done_callback(lambda _: lost.set())
        try:
            return task(term, lost), lost.is_set()
        finally:
            watch.cancel()

    def add(self, node: int, address: str, *, learner: bool = False, timeout: float = 60.0) -> None:
        """See `Group.add`."""
        self._thread.call(lambda: self._group.add(node, address, learner=learner, timeout=timeout))

    def remove(self, node: int, *, timeout: float = 60.0) -> None:
        """See `Group.remove`."""
        self._thread.call(lambda: self._group.remove(node, timeout=timeout))

    def transfer(self, to: int | None = None, *, timeout: float = 10.0) -> int:
        """See `Group.transfer`."""
        return self._thread.call(lambda: self._group.transfer(to, timeout=timeout))

    def snapshot(self, *, timeout: float = 60.0) -> SnapshotInfo:
        """See `Group.snapshot`."""
        return self._thread.call(lambda: self._group.snapshot(timeout=timeout))

    def export(self, path: Path, *, timeout: float = 60.0) -> SnapshotInfo:
        """See `Group.export`."""
        return self._thread.call(lambda: self._group.export(path, timeout=timeout))

"""State machines that run on a thread of their own, so that they may block."""

from __future__ import annotations

import asyncio
import queue
import threading
from collections.abc import Callable, Generator, Iterable
from concurrent.futures import Future
from functools import partial
from typing import Any, TypeVar

from rafter_core.slices import WAITING, Incremental
from rafter_core.state_machine import Update
from rafterd.library.api.machine_image import Write
from rafterd.library.api.session_machine import SessionMachine
from rafterd.multiraft.routing.group_service import GroupService
from rafterd.multiraft.routing.requests import ReplyStatus, Request

T = TypeVar("T")
THREAD_NAME = "rafter-group"


class MachineThread:
    """Runs functions in order. Unlike a ThreadPoolExecutor, it still works in `atexit` handlers."""

    def __init__(self, group: int) -> None:
        self._jobs: queue.SimpleQueue[tuple[Callable[[], Any], Future[Any]] | None]
        self._jobs = queue.SimpleQueue()
        self._is_stopped = False
        self._lock = threading.Lock()
        threading.Thread(target=self._work, name=f"{THREAD_NAME}-{group}", daemon=True).start()

    def submit(self, function: Callable[[], T]) -> Future[T]:
        """Run a function after all earlier ones. Raises RuntimeError after `stop`."""
        future: Future[T] = Future()
        with self._lock:
            if self._is_stopped:
                raise RuntimeError("the state machine is closed")
            self._jobs.put((function, future))
        return future

    async def stop(self) -> None:
        """End the thread, and wait for the functions that were submitted."""
        last: Future[None] = Future()
        with self._lock:
            self._is_stopped = True
            self._jobs.put((lambda: None, last))
            self._jobs.put(None)
        await asyncio.wrap_future(last)

    def _work(self) -> None:
        while job := self._jobs.get():
            function, future = job
            if future.set_running_or_notify_cancel():
                try:
                    future.set_result(function())
                except BaseException as error:  # noqa: BLE001 - the caller gets it
                    future.set_exception(error)


class ThreadedMachine(SessionMachine):
    """Passes every call to `thread`. `wake` is called on the loop when an entry is applied."""

    thread: MachineThread
    wake: Callable[[], None]

    def update(self, updates: list[Update]) -> list[object]:  # noqa: ARG002
        """Apply nothing at once, so that the replica calls `update_incrementally`."""
        return []

    def update_incrementally(self, update: Update) -> Incremental[object]:
        """Apply one entry."""
        applying = self._call(partial(super().update, [update]))
        applying.add_done_callback(lambda _: self.wake())
        while not applying.done():
            yield WAITING
        return applying.result()[0]

    def lookup_later(self, query: object) -> asyncio.Future[list[Any]]:
        """Do as `lookup`, after the entry that is being applied."""
        return self._call(partial(self.lookup, query))

    def plan_later(self, programs: dict[int, bytes | None]) -> asyncio.Future[Any]:
        """Do as `plan`, after the entry that is being applied."""
        return self._call(partial(self.plan, programs))

    def stream_snapshot(self, write: Write) -> object:
        """See `SessionMachine`. `write` is called on the machine's thread."""
        return self.prepare_snapshot(write)

    def prepare_snapshot(self, write: Write | None = None) -> object:
        """Have the state captured before the next entry."""
        return self.thread.submit(partial(super().prepare_snapshot, write))

    def save_snapshot(self, prepared: object) -> Generator[bytes, None, None]:
        """See `SessionMachine`. It blocks."""
        assert isinstance(prepared, Future), "that was not prepared here"
        yield from super().save_snapshot(prepared.result())

    def recover_from_snapshot(self, chunks: Iterable[bytes]) -> None:
        """See `SessionMachine`. It blocks."""
        self.thread.submit(partial(super().recover_from_snapshot, chunks)).result()

    def close(self) -> None:
        """Close the machine after its present work."""
        self.thread.submit(super().close)

    def _call(self, function: Callable[[], T]) -> asyncio.Future[T]:
        return asyncio.wrap_future(self.thread.submit(function))


class ThreadedService(GroupService):
    """Answers reads when the machine's thread has evaluated them."""

    reading: dict[object, Request]
    """The last attempt of each batch of reads that the thread has."""

    def read(self, requests: list[Request]) -> None:
        """Start confirmed reads. A router's repetition joins the first attempt."""
        machine = self.replica.machine
        assert isinstance(machine, ThreadedMachine), "others have a plain service"
        for request in requests:
            key = request.origin, request.ticket
            if self.replica.is_condemned:
                self.answer(request, ReplyStatus.NOT_LEADER)
                continue
            if key not in self.reading:
                results = machine.lookup_later((request.batch.commands, 0))
                results.add_done_callback(partial(self._answer_read, key))
            self.reading[key] = request

    def _answer_read(self, key: object, results: asyncio.Future[list[Any]]) -> None:
        request = self.reading.pop(key)
        if self.replica.is_condemned:  # it may have seen a half-applied entry
            self.answer(request, ReplyStatus.NOT_LEADER)
        else:
            self.answer(request, ReplyStatus.DONE, results.result())

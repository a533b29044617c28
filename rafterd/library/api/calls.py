"""Calls that wait for their results, and how many may wait."""

from __future__ import annotations

import asyncio
import contextlib
from collections import deque
from collections.abc import AsyncIterator, Awaitable
from typing import Any, TypeVar

from rafter_core.sessions.completion import Completion
from rafter_core.sessions.outcome import Status, status_of
from rafter_core.sessions.session import IDLE_MILLISECONDS_MAX
from rafterd.library.api.errors import GroupError, NotExecuted, OutcomeUnknown
from rafterd.library.api.values import unpack_value

T = TypeVar("T")

PATIENCE_SECONDS_MAX = IDLE_MILLISECONDS_MAX / 4000
"""A command is resent for at most twice this time, well before its session can expire."""


class Call(Completion):
    """One command, and the future that gets its result."""

    def __init__(
        self,
        future: asyncio.Future[Any],
        size_bytes: int,
        budget: ByteBudget,
        patient_until: float = 0.0,
    ) -> None:
        # Concurrent calls are unordered, so each has its own source.
        super().__init__(object(), 1)
        self.future = future
        self._size_bytes = size_bytes
        self._budget = budget
        self._patient_until = patient_until

    def is_patient(self, now_seconds: float, /) -> bool:
        return now_seconds < self._patient_until and not self.future.done()

    def complete(self) -> None:
        """Deliver the result, unless the caller has stopped waiting."""
        self._budget.give_back(self._size_bytes)
        if not self.future.done():
            self.future.set_result(self.replies[0])


def value_of(answer: object) -> Any:  # noqa: ANN401 - a value of any kind
    """Return the value in an answer of a machine, or raise the GroupError that it stands for."""
    if isinstance(answer, bytes):
        return unpack_value(answer)
    if answer is None:
        raise OutcomeUnknown("the command was executed, and its result was lost in a restart")
    if status_of(answer) is Status.DONE:  # an error of the leader, sent with a code in front
        raise GroupError(str(answer).partition(" ")[2])
    if status_of(answer) is Status.UNKNOWN:
        raise OutcomeUnknown(str(answer))
    raise NotExecuted(str(answer))


async def call_by_name(target: object, name: str, arguments: dict[str, Any]) -> object:
    """Return the value of a property, or the result of a plain or asynchronous method."""
    result = getattr(target, name)
    if callable(result):
        result = result(**arguments)
    return await result if asyncio.iscoroutine(result) else result


@contextlib.asynccontextmanager
async def in_time(seconds: float, error: GroupError) -> AsyncIterator[None]:
    """Cancel the block and raise `error` when the time is up."""
    try:
        async with asyncio.timeout(seconds):
            yield
    except TimeoutError:
        raise error from None


async def result_before(work: Awaitable[T], end: Awaitable[None]) -> list[T]:
    """Return the result of `work` in a list, or cancel it at `end` and return an empty one."""
    running, watch = asyncio.ensure_future(work), asyncio.ensure_future(end)
    try:
        await asyncio.wait([running, watch], return_when=asyncio.FIRST_COMPLETED)
        if running.done():
            return [running.result()]
    finally:
        running.cancel()
        watch.cancel()
        await asyncio.wait([running, watch])
    if not running.cancelled():
        running.result()  # raises if its cleanup failed
    return []


class ByteBudget:
    """Bounds the bytes of pending calls. Callers are admitted in arrival order.

    A call that exceeds the whole budget is admitted alone.
    """

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._taken_bytes = 0
        self._waiting: deque[tuple[int, asyncio.Future[None]]] = deque()

    async def take(self, size_bytes: int) -> None:
        """Wait until there is space."""
        if not self._waiting and self._has_space(size_bytes):
            self._taken_bytes += size_bytes
            return
        let_in: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append((size_bytes, let_in))
        try:
            await let_in
        except asyncio.CancelledError:
            # A future that has its result was let in just when the caller gave up.
            self.give_back(0 if let_in.cancelled() else size_bytes)
            raise

    def give_back(self, size_bytes: int) -> None:
        """Return bytes to the budget, and admit waiting callers."""
        self._taken_bytes -= size_bytes
        while self._waiting:
            size_bytes, let_in = self._waiting[0]
            if not let_in.cancelled():
                if not self._has_space(size_bytes):
                    return
                self._taken_bytes += size_bytes
                let_in.set_result(None)
            self._waiting.popleft()

    def _has_space(self, size_bytes: int) -> bool:
        return not self._taken_bytes or self._taken_bytes + size_bytes <= self._bytes_max

"""Calls that wait for their results: how many may wait, and for how long."""

import asyncio
import math
from collections import deque
from typing import Any, Final, final

from rafter_core.sessions.completion import Completion
from rafter_core.sessions.outcome import RequestOutcome, Status, status_of
from rafter_core.sessions.session import IDLE_MILLISECONDS_MAX
from rafterd.library.api.errors import GroupError, NotExecuted, OutcomeUnknown
from rafterd.library.api.values import unpack_value

PATIENCE_SECONDS_MAX: Final = IDLE_MILLISECONDS_MAX / 4000
"""A command is resent for at most twice this time, well before its session can expire."""
CALL_BYTES: Final = 512
"""The approximate memory overhead per call."""
TIMED_OUT: Final = object()
"""The answer of a call whose time is up."""
_SEARCH_PAUSE_SECONDS: Final = 1e-6
"""The pause between two searches for calls that have timed out, for each call that they visit."""


@final
class Call(Completion):
    """One command, and the future that gets its answer, or TIMED_OUT at `end_seconds`."""

    __slots__ = (
        "_budget",
        "_patient_until",
        "_size_bytes",
        "end_seconds",
        "future",
        "group",
        "pending",
    )

    def __init__(
        self,
        future: "asyncio.Future[Any]",
        size_bytes: int,
        budget: "ByteBudget",
        patient_until: float = 0.0,
        end_seconds: float = math.inf,
    ) -> None:
        # Concurrent calls are unordered, so each has its own source.
        super().__init__(object(), 1)
        self.future = future
        self.end_seconds = end_seconds
        self.group = 0
        self.pending: dict[Call, None] | None = None
        """The calls among which it is until it completes."""
        self._size_bytes = size_bytes
        self._budget = budget
        self._patient_until = patient_until

    def is_patient(self, now_seconds: float, /) -> bool:
        return now_seconds < self._patient_until and not self.future.done()

    def complete(self) -> None:
        """Deliver the result, and free the call's space."""
        if self.pending is not None:
            del self.pending[self]
        self._budget.give_back(self._size_bytes)
        self.answer(self.replies[0])

    def answer(self, answer: object) -> None:
        """End the caller's wait, unless it has ended."""
        if not self.future.done():
            self.future.set_result(answer)


@final
class PendingCalls:
    """The calls that a node's router has yet to complete.

    One timer ends all their waits, since a timer for each would cost more than the rest of a call.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._calls: dict[Call, None] = {}
        self._timer: Any = None  # uvloop's is no TimerHandle
        self._timer_seconds = math.inf

    def add(self, call: Call, group: int) -> None:
        """Keep a call until it completes."""
        call.group, call.pending = group, self._calls
        self._calls[call] = None
        if call.end_seconds < self._timer_seconds:
            self._set_timer(call.end_seconds)

    def awaited_groups(self) -> list[int]:
        """Return the group of each call whose caller still waits."""
        return [call.group for call in self._calls if not call.future.done()]

    def give_up(self, groups: set[int], reason: str) -> None:
        """Tell the callers of some groups that their outcomes are unknown."""
        for call in self._calls:
            if call.group in groups:
                call.answer(RequestOutcome(Status.UNKNOWN, reason))

    def close(self) -> None:
        """Stop the timer."""
        self._set_timer(math.inf)

    def _set_timer(self, seconds: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_seconds = seconds
        self._timer = self._loop.call_at(seconds, self._expire) if seconds < math.inf else None

    def _expire(self) -> None:
        now_seconds = max(self._loop.time(), self._timer_seconds)  # a timer may be a little early
        next_seconds = math.inf
        for call in self._calls:
            if call.end_seconds <= now_seconds:
                call.end_seconds = math.inf
                call.answer(TIMED_OUT)
            elif call.end_seconds < next_seconds:
                next_seconds = call.end_seconds
        self._set_timer(max(next_seconds, now_seconds + _SEARCH_PAUSE_SECONDS * len(self._calls)))


def size_of(command: list[bytes]) -> int:
    """Return how much of a node's budget a call takes."""
    size_bytes = CALL_BYTES
    for argument in command:
        size_bytes += len(argument)
    return size_bytes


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


@final
class ByteBudget:
    """Bounds the bytes of pending calls. Callers are admitted in arrival order.

    A call that exceeds the whole budget is admitted alone.
    """

    def __init__(self, bytes_max: int) -> None:
        self._bytes_max = bytes_max
        self._taken_bytes = 0
        self._waiting: deque[tuple[int, asyncio.Future[None]]] = deque()

    def take_now(self, size_bytes: int) -> bool:
        """Take space if that needs no wait; return whether it was taken."""
        if self._waiting or not self._has_space(size_bytes):
            return False
        self._taken_bytes += size_bytes
        return True

    async def take(self, size_bytes: int) -> None:
        """Wait until there is space."""
        if self.take_now(size_bytes):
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

"""Calls that wait for their results, and how many may wait."""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Any

from rafter_core.sessions.completion import Completion
from rafterd.library.api.errors import GroupError, NotExecuted, OutcomeUnknown
from rafterd.library.api.session_machine import FAILED
from rafterd.library.api.values import unpack_value

_UNKNOWN = "-TIMEOUT"


class Call(Completion):
    """One command, and the future that gets its result."""

    def __init__(self, future: asyncio.Future[Any], size_bytes: int, budget: ByteBudget) -> None:
        # Nothing is known of the order in which a program makes calls: each stands for itself.
        super().__init__(object(), 1)
        self.future = future
        self._size_bytes = size_bytes
        self._budget = budget

    def complete(self) -> None:
        """Hand over the result; perhaps nobody waits for it any more."""
        self._budget.give_back(self._size_bytes)
        if not self.future.done():
            self.future.set_result(self.replies[0])


def value_of(answer: object) -> Any:  # noqa: ANN401 - a value of any kind
    """Return the value in an answer of a machine, or raise the GroupError that it stands for."""
    if isinstance(answer, bytes):
        return unpack_value(answer)
    if answer is None:
        raise OutcomeUnknown("the command was executed, and its result was lost in a restart")
    code, _, reason = str(answer).partition(" ")
    if code == _UNKNOWN:
        raise OutcomeUnknown(reason)
    if code == FAILED:
        raise GroupError(reason)
    raise NotExecuted(reason)


class ByteBudget:
    """Bounds what waits to be executed, in bytes. Callers get space in order of arrival.

    A call that is larger than all space is let in alone.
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
        """Let others in."""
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

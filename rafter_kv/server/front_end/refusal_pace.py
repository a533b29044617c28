"""Paces the refusals of requests that have just arrived.

Each reply makes way for another request, and reading those could take all of a shard's time.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final, final

_DELAY_SECONDS: Final = 0.1
"""Long enough to see that a client has closed without waiting for its reply."""
_POLL_SECONDS: Final = 0.005
_ITERATION_SECONDS: Final = 0.04
"""Executing commands gets half of an iteration of this length: see `Slices.keeps_up`."""
_COUNT_MIN: Final = 32

Clock = Callable[[], float]
CallLater = Callable[[float, Callable[[], None]], object]


@final
class RefusalPace:
    """Holds at most one refusal of each connection."""

    __slots__ = ("_count", "_sent_seconds", "_waiting")

    def __init__(self) -> None:
        self._waiting: deque[tuple[float, Callable[[], None]]] = deque()
        self._count = _COUNT_MIN
        self._sent_seconds = 0.0

    def add(self, refuse: Callable[[], None], clock: Clock, call_later: CallLater) -> None:
        """Call `refuse` after a short delay, or later if the loop is slow."""
        self._waiting.append((clock() + _DELAY_SECONDS, refuse))
        if len(self._waiting) == 1:
            call_later(_DELAY_SECONDS, partial(self._send, clock, call_later))

    def is_behind(self, now_seconds: float) -> bool:
        """Return whether clients ask faster than they can even be refused."""
        return bool(self._waiting) and self._waiting[0][0] + _DELAY_SECONDS < now_seconds

    def _send(self, clock: Clock, call_later: CallLater) -> None:
        waiting, now_seconds = self._waiting, clock()
        is_quick = now_seconds - self._sent_seconds < _ITERATION_SECONDS
        count_max = max(_COUNT_MIN, self._count * (9 if is_quick else 6) // 8)
        due: list[Callable[[], None]] = []
        # The sockets have been polled after the last call, but perhaps long before this one.
        while waiting and len(due) < count_max and waiting[0][0] <= self._sent_seconds:
            due.append(waiting.popleft()[1])
        self._count, self._sent_seconds = len(due), now_seconds
        if waiting:
            call_later(_POLL_SECONDS, partial(self._send, clock, call_later))
        for refuse in due:
            refuse()

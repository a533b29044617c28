"""Paces the refusals of requests that have just arrived.

Each reply makes way for another request, and refusing those could take all of a shard's time.
So beyond a modest rate, refusals wait, for up to as long as their clients safely can. That leaves
the excess in the clients' pools, where it costs the shard nothing.
"""

from collections.abc import Callable
from functools import partial
from heapq import heappop, heappush
from typing import Final, final

from rafter_kv.server.front_end.overload.patience import CLOSE_SECONDS

_DELAY_SECONDS_MAX: Final = 1.0
_GAP_SECONDS: Final = 0.005
_POLL_SECONDS: Final = 0.015
_LAG_SECONDS_MAX: Final = 0.2
_SENT_MAX: Final = 512

Clock = Callable[[], float]
CallLater = Callable[[float, Callable[[], None]], object]


@final
class RefusalPace:
    """Holds the refusals of about the last second."""

    __slots__ = ("_count", "_lag_seconds", "_polled_seconds", "_turn_seconds", "_waiting")

    def __init__(self) -> None:
        self._waiting: list[tuple[float, int, Callable[[], None]]] = []
        self._count = 0
        self._polled_seconds = 0.0
        self._lag_seconds = 0.0  # between the last two polls
        self._turn_seconds = 0.0  # when the last refusal is due

    def add(
        self,
        refuse: Callable[[], None],
        patience_seconds: float,
        clock: Clock,
        call_later: CallLater,
    ) -> None:
        """Call `refuse` after a short delay and in its turn, but within `patience_seconds`."""
        now_seconds = clock()
        turn_seconds = self._turn_seconds + _GAP_SECONDS - now_seconds
        patience_seconds -= 2 * self._lag_seconds
        seconds = max(CLOSE_SECONDS, min(turn_seconds, patience_seconds, _DELAY_SECONDS_MAX))
        self._turn_seconds = max(self._turn_seconds, now_seconds + seconds)
        self._count += 1
        heappush(self._waiting, (now_seconds + seconds, self._count, refuse))
        if len(self._waiting) == 1:
            self._polled_seconds = now_seconds
            call_later(_POLL_SECONDS, partial(self._send, clock, call_later))

    def is_in_time(self) -> bool:
        """Return whether requests are being refused, by a loop that is quick enough for more."""
        return bool(self._waiting) and self._lag_seconds < _LAG_SECONDS_MAX

    def _send(self, clock: Clock, call_later: CallLater) -> None:
        waiting, now_seconds = self._waiting, clock()
        due: list[Callable[[], None]] = []
        # The sockets have been polled after the last call, but perhaps long before this one.
        while waiting and len(due) < _SENT_MAX and waiting[0][0] <= self._polled_seconds:
            due.append(heappop(waiting)[2])
        self._lag_seconds, self._polled_seconds = now_seconds - self._polled_seconds, now_seconds
        if waiting:
            call_later(_POLL_SECONDS, partial(self._send, clock, call_later))
        for refuse in due:
            refuse()

"""Tracks the requests that a shard has sent to other shards: numbers, answers and timeouts."""

from collections import deque
from collections.abc import Callable, Hashable, Iterable
from typing import Any, Final, Generic, TypeVar

State = TypeVar("State")
Answers = dict[Any, Any]
"""By peer, in order of arrival."""

REQUESTS_MAX: Final = 64
LOCAL: Final = "local"
"""The peer that stands for this shard. Its answer cannot be lost, so it has no timeout."""


class RpcTracker(Generic[State]):
    """The requests of one kind that are in flight. Use it on the shard's event loop.

    Send a request under `next_number()`, then call `begin`. `finish` is called exactly once, with
    the request's state and answers, when each peer has answered, lost its link or timed out.
    """

    def __init__(
        self,
        finish: Callable[[State, Answers], object],
        timeout_seconds: float,
        call_later: Callable[..., object],
        *,
        requests_max: int = REQUESTS_MAX,
        last_number: int = 0,
    ) -> None:
        self._finish = finish
        self._timeout_seconds = timeout_seconds
        self._call_later = call_later
        self._requests_max = requests_max
        self._number = last_number
        self._requests: dict[int, tuple[State, set[Hashable], Answers]] = {}
        self.on_timeout: Callable[[set[Any]], object] | None = None
        """Called with the peers that have not answered in time."""

    @property
    def is_full(self) -> bool:
        """Whether further requests should be refused."""
        return len(self._requests) >= self._requests_max

    def next_number(self) -> int:
        """Return the number for a new request."""
        self._number += 1
        return self._number

    def begin(self, number: int, peers: Iterable[Hashable], state: State) -> None:
        """Wait for the answers of `peers`. Without any, the request finishes at once."""
        waiting = set(peers)
        if not waiting:
            self._finish(state, {})
            return
        self._requests[number] = state, waiting, {}
        if LOCAL not in waiting or len(waiting) > 1:
            self._call_later(self._timeout_seconds, self._expire, number)

    def awaiting(self, number: int, peer: Hashable) -> State | None:
        """Return the state of a request if it still waits for `peer`."""
        request = self._requests.get(number)
        return request[0] if request is not None and peer in request[1] else None

    def answer(self, number: int, peer: Hashable, value: object = None) -> None:
        """Handle an answer. Late or repeated ones, and those from the wrong peer, are ignored."""
        request = self._requests.get(number)
        if request is not None and peer in request[1]:
            request[2][peer] = value
            request[1].remove(peer)
            if not request[1]:
                del self._requests[number]
                self._finish(request[0], request[2])

    def link_lost(self, peer: Hashable) -> None:
        """Stop waiting for a peer."""
        for number in [*self._requests]:
            if number in self._requests:
                self._stop_waiting(number, (peer,))

    def _expire(self, number: int) -> None:
        if number in self._requests:
            overdue = self._requests[number][1] - {LOCAL}
            if self.on_timeout is not None:
                self.on_timeout(overdue)
            self._stop_waiting(number, overdue)

    def _stop_waiting(self, number: int, peers: Iterable[Hashable]) -> None:
        state, waiting, answers = self._requests[number]
        waiting.difference_update(peers)
        if not waiting:
            del self._requests[number]
            self._finish(state, answers)


class TickTimers:
    """Timers of equal length that `tick` fires: cheap enough to have one for each command."""

    def __init__(self, now_seconds: Callable[[], float]) -> None:
        self._now_seconds = now_seconds
        self._timers: deque[tuple[float, Callable[[int], None], int]] = deque()

    def call_later(self, seconds: float, callback: Callable[[int], None], number: int) -> None:
        """Call `callback(number)` in the first tick after `seconds`."""
        self._timers.append((self._now_seconds() + seconds, callback, number))

    def tick(self) -> None:
        """Fire the timers that are due."""
        now_seconds = self._now_seconds()
        while self._timers and self._timers[0][0] <= now_seconds:
            _, callback, number = self._timers.popleft()
            callback(number)

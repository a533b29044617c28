"""The request timeout of a router, from which the deadlines of its commands start.

Each `Submission` has a deadline, which it keeps when it moves to another queue. A batch starts with
that of its first submission. Nothing times out before `Route.idle_deadline_seconds`.

The engine extends a deadline in four cases: a request is large (`OutboundBatch.note_posted`), a
keepalive or page of its reply arrives (`Router._page_arrived`), that reply queues behind a long one
(`Router._prolong_behind_pages`), or its caller has a longer timeout (`Router._is_late`).
"""

from collections.abc import Callable
from typing import final


@final
class RequestTimeout:
    """Starts and extends deadlines, which are times on the monotonic clock of the router."""

    __slots__ = ("_now_seconds", "seconds")

    def __init__(self, seconds: float, now_seconds: Callable[[], float]) -> None:
        self.seconds = seconds
        self._now_seconds = now_seconds

    def start(self) -> float:
        """Return the deadline of a command that arrives now."""
        return self._now_seconds() + self.seconds

    def extend(self, deadline_seconds: float) -> float:
        """Return a deadline that leaves at least the whole timeout, and is never an earlier one."""
        return max(deadline_seconds, self.start())

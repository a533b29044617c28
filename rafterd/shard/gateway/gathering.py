"""The waves of a gateway, which let the clients of the last wave join the next.

A batch costs its leader as much as a hundred commands in it. But clients that send one command at
a time fall into two halves that take turns: the commands of one half are waiting when the other
gets its replies, and would leave a few microseconds before that half sends again.

So after an answer, the gateway looks at its sockets up to POLLS_MAX more times, until as many
commands wait as were in flight or waiting before. It does not sleep, since the shortest timer of
the loop is longer than a round trip. A single client that sends one command at a time never waits.
"""

from collections.abc import Callable
from typing import Final

from rafterd.multiraft.engine.interfaces import RoundScheduler
from rafterd.multiraft.routing.waves import BatchSender, Waves

POLLS_MAX: Final = 24
"""A poll that finds nothing takes two or three microseconds."""
COMMANDS_MAX: Final = 128
"""A larger wave saves little, and the leader would idle while the gateway reads it."""
RETURN_SECONDS: Final = 0.002
"""Nobody waits for the clients of a wave that was answered longer ago."""


class GatheringWaves(Waves):
    """Like `Waves`, but a wave may begin a few rounds later."""

    __slots__ = ("_expected_count", "_polls_left", "_return_seconds", "_sent_count")

    def __init__(
        self, router: BatchSender, scheduler: RoundScheduler, now_seconds: Callable[[], float]
    ) -> None:
        super().__init__(router, scheduler, now_seconds)
        self._sent_count = 0
        self._expected_count = 0
        self._polls_left = 0
        self._return_seconds = 0.0

    def begin_round(self) -> None:
        router = self._router
        if not router.has_work:
            return
        count, ticket = router.waiting_count(), router.newest_ticket
        is_short = self._polls_left > 0 and count < self._expected_count
        if is_short and self._now_seconds() < self._return_seconds:
            self._polls_left -= 1
            self._scheduler.schedule()
            return
        self._polls_left = 0
        super().begin_round()
        if router.newest_ticket > ticket:
            self._sent_count = count

    def end_round(self) -> None:
        was_in_flight = self._is_in_flight
        super().end_round()
        if was_in_flight and not self._is_in_flight:
            count = self._sent_count + self._router.waiting_count()
            self._expected_count = min(count, COMMANDS_MAX)
            self._polls_left = POLLS_MAX
            self._return_seconds = self._now_seconds() + RETURN_SECONDS

"""Waves: the batches of all groups leave together.

Batches that are sent at the same time share frames, syncs and iterations of the event loops, here
and on all nodes of their groups. But each group may send its next batch as soon as its last is
answered, so without waves the groups would drift apart, and each would need rounds of its own. The
next wave begins when the first answer to the last wave arrives: the answers of the other groups
come with it. By then the clients have their replies, and their next commands are part of the wave.

Batches that finish a transaction do not count as a wave: the client usually has its reply by then,
and its next command would wait for them.

A group that is slower than the others, or does not answer at all, delays them by at most
WAIT_SECONDS_MAX.
"""

from collections.abc import Callable
from typing import Final

from mypy_extensions import mypyc_attr

from rafterd.multiraft.engine.interfaces import RoundScheduler

WAIT_SECONDS_MAX: Final = 0.005
"""How long commands wait at most for the first answer to the last wave."""


@mypyc_attr(allow_interpreted_subclasses=True)
class BatchSender:
    """The part of the router that waves use; `Router` extends it."""

    def __init__(self, first_ticket: int) -> None:
        self.newest_ticket = first_ticket
        """The ticket of the batch that was formed last; tickets ascend."""
        self.newest_awaited = first_ticket
        """The ticket of the newest batch that does more than finish a transaction."""
        self.newest_answered = first_ticket
        """The highest ticket of a batch that was answered or timed out."""

    @property
    def has_work(self) -> bool:
        """Whether `form_batches` would look at any group."""
        raise NotImplementedError

    def waiting_count(self) -> int:
        """Return how many commands wait in the groups that `form_batches` would look at."""
        raise NotImplementedError

    def form_batches(self) -> None:
        """Form batches and send those that can be sent."""
        raise NotImplementedError


class Waves:
    """Decides in which rounds of a shard's engine its router forms batches. On the loop only."""

    __slots__ = (
        "_begin_ticket",
        "_is_in_flight",
        "_is_timed",
        "_now_seconds",
        "_router",
        "_scheduler",
        "_wave_end_seconds",
    )

    def __init__(
        self,
        router: BatchSender,
        scheduler: RoundScheduler,
        now_seconds: Callable[[], float],
    ) -> None:
        self._router = router
        self._scheduler = scheduler
        self._now_seconds = now_seconds
        self._is_in_flight = False
        self._begin_ticket = 0
        self._wave_end_seconds = 0.0
        self._is_timed = False

    def begin_round(self) -> None:
        """Let the router work, unless a wave is in flight. The engine's rounds begin with it."""
        router = self._router
        if not router.has_work:
            return
        if self._is_in_flight:
            if router.newest_answered > self._begin_ticket:
                return  # `end_round` asks for the next round: a timer would wake us for nothing
            missing_seconds = self._wave_end_seconds - self._now_seconds()
            if missing_seconds > 0:
                if not self._is_timed:
                    self._is_timed = True
                    self._scheduler.call_later(missing_seconds, self._wave_timed_out)
                return
        self._begin_ticket = router.newest_ticket
        router.form_batches()
        self._is_in_flight = router.newest_awaited > self._begin_ticket
        if self._is_in_flight:
            self._wave_end_seconds = self._now_seconds() + WAIT_SECONDS_MAX

    def end_round(self) -> None:
        """Let the next wave begin if this one has an answer. Called when replies have left."""
        if self._is_in_flight and self._router.newest_answered > self._begin_ticket:
            self._is_in_flight = False
            if self._router.has_work:
                self._scheduler.schedule()

    def _wave_timed_out(self) -> None:
        self._is_timed = False
        if self._router.has_work:
            self._scheduler.schedule()

"""Runs the leader's checks of a write: at once, or in slices if it has many commands.

Meanwhile no entry is applied, and later requests of the group wait. So a check sees the same state,
and requests keep the same order, as if it took one step.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from rafter_core.slices import Work
from rafter_kv.script_requests import DIRECT_REQUESTS
from rafterd.library.engine.interfaces import RoundScheduler
from rafterd.library.routing.group_service import SLICES_PER_KEEPALIVE, GroupService
from rafterd.library.routing.requests import ReplyStatus, Request

SLICES_AT_ONCE: Final = 64

Receive = Callable[[Request], None]


class WriteChecks:
    """The check that is in progress in one group, and the requests behind it.

    These are bounded: each router has only few batches of a group in flight.
    """

    __slots__ = ("_current", "_scheduler", "is_busy", "waiting")

    def __init__(self, scheduler: RoundScheduler) -> None:
        self._scheduler = scheduler
        self._current: Request | None = None
        self.is_busy = False
        """Whether new requests have to join `waiting`."""
        self.waiting: deque[Request] = deque()

    def run(self, service: GroupService, request: Request, check: Work, receive: Receive) -> None:
        """Run the check of a request. If it takes long, `receive` then gets those that wait."""
        for _ in range(SLICES_AT_ONCE):
            if next(check, None) is None:
                return
        self._current, self.is_busy = request, True
        rest = self._continue(service, request, check, receive)
        self._scheduler.read_slowly(service.replica, rest)

    def _continue(
        self, service: GroupService, request: Request, check: Work, receive: Receive
    ) -> Work:
        slices = 0
        while self._current is request:
            if slices % SLICES_PER_KEEPALIVE == 0:
                service.keep_alive(request)
                for each in [*self.waiting]:
                    if each.batch.commands[0][0] not in DIRECT_REQUESTS:
                        service.report_waiting(each)
            slices += 1
            steps = next(check, None)
            if steps is not None:
                yield steps
                continue
            self._current = None
            while self.waiting and self._current is None:
                receive(self.waiting.popleft())
            self.is_busy = self._current is not None

    def refuse_all(self, service: GroupService) -> None:
        """Abandon the check, since the replica no longer leads. Nothing was proposed."""
        refused = [*self.waiting] if self._current is None else [self._current, *self.waiting]
        self._current, self.is_busy = None, False
        self.waiting.clear()
        for request in refused:
            service.answer(request, ReplyStatus.NOT_LEADER)

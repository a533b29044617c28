"""Holds scripts at a leader that has yet to learn the cluster's feature level.

As a cluster forms, a router can learn the level first. Only such a router sends scripts in the form
of level 2, and they would miss newer commands here. They are held, not refused: a refusal makes the
router resend all its batches, which fails reads that a later write has passed.
"""

from collections.abc import Callable
from functools import partial
from typing import Final

from rafter_core.features import EFFECTS_LEVEL
from rafter_kv.data.machine.direct_requests import Execute, Open
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.script_requests import has_scripts
from rafterd.multiraft.engine.interfaces import RoundScheduler
from rafterd.multiraft.routing.clock import Clock
from rafterd.multiraft.routing.group_service import GroupService
from rafterd.multiraft.routing.requests import ReplyStatus, Request

POLL_SECONDS: Final = 0.01


class LevelGate:
    """The scripts that wait for the level in one group, and the later requests of their routers.

    These are bounded: each router has only few batches in flight, and all are refused after
    `timeout_ms`.
    """

    __slots__ = ("_cancel_poll", "_clock", "_held", "_machine", "_scheduler", "_timeout_ms")

    def __init__(
        self, machine: KeyValueMachine, scheduler: RoundScheduler, clock: Clock, timeout_ms: int
    ) -> None:
        self._machine = machine
        self._scheduler = scheduler
        self._clock = clock
        self._timeout_ms = timeout_ms
        self._held: dict[tuple[int, int] | None, list[Request]] = {}
        self._cancel_poll: Callable[[], object] | None = None

    def holds(self, service: GroupService, request: Request) -> bool:
        """Return whether a request has to wait. It is then resubmitted in order, or refused."""
        if self._held and request.origin in self._held:
            self._held[request.origin].append(request)
            return True
        if self._machine.feature_level() >= EFFECTS_LEVEL or not service.replica.is_leader:
            return False
        if not (isinstance(request.step, (Open, Execute)) or has_scripts(request.batch.commands)):
            return False
        if not self._held:
            self._poll_later(service, self._clock.elapsed_ms() + self._timeout_ms)
        self._held[request.origin] = [request]
        return True

    def refuse_all(self, service: GroupService) -> None:
        """Have the routers retry. Nothing was proposed."""
        for request in self._take():
            service.answer(request, ReplyStatus.NOT_LEADER)

    def _poll_later(self, service: GroupService, deadline_ms: int) -> None:
        poll = partial(self._poll, service, deadline_ms)
        self._cancel_poll = self._scheduler.call_later(POLL_SECONDS, poll)

    def _poll(self, service: GroupService, deadline_ms: int) -> None:
        if self._machine.feature_level() >= EFFECTS_LEVEL:
            for request in self._take():
                service.submit(request)
        elif self._clock.elapsed_ms() < deadline_ms:
            self._poll_later(service, deadline_ms)
        else:
            self.refuse_all(service)

    def _take(self) -> list[Request]:
        if self._cancel_poll is not None:
            self._cancel_poll()
        held, self._held, self._cancel_poll = self._held, {}, None
        return [request for requests in held.values() for request in requests]

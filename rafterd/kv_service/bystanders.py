"""Keeps the deadlines of the connections that share a route with a long command.

The keepalives and pages of a batch name the command that the leader is working on. They extend the
deadline of the batch, but only that command's connection, the *owner*, waits for it. The others are
answered at the original deadline: their clients would otherwise resend, and a write could count
twice. The batch stays in flight, so their later commands still follow it.
"""

from itertools import accumulate
from typing import Any, Final

from rafter_core.sessions.completion import Completion, deliver
from rafter_kv.data.machine.steps import NOT_STARTED
from rafter_kv.results import PagedArray
from rafter_kv.server.front_end.in_flight.reply_slot import Replies
from rafter_kv.slot_table import MOVED
from rafterd.kv_service.router_errors import UNKNOWN_OUTCOME
from rafterd.multiraft.routing.outbound import OutboundBatch, Route

_GRACE_SHARE: Final = 0.125
"""An owner stops being one when others have been named for this fraction of the timeout."""


class _Answered(Replies):
    """Takes the place of a slot that has had its replies, and discards the late ones."""

    __slots__ = ()

    def replans(self) -> bool:
        return True  # so that nothing is sent again for it

    def complete(self) -> None:
        """See `Replies`."""


class Owners:
    """The connections and lanes of a router whose commands are taking long."""

    __slots__ = ("_named", "_timeout_seconds")

    def __init__(self, timeout_seconds: float) -> None:
        self._timeout_seconds = timeout_seconds
        # Where and when each was last named.
        self._named: dict[object, tuple[Route, float]] = {}

    def add(self, owner: object, route: Route, now_seconds: float) -> None:
        """Record that the leader of a route works for a connection or a lane."""
        self._named[owner] = route, now_seconds
        route.named_seconds = now_seconds

    def has(self, owner: object) -> bool:
        """Return whether a connection or a lane may wait beyond its deadline."""
        return owner in self._named

    def expire(self, now_seconds: float) -> bool:
        """Forget those whose work has ended; return whether there were any before."""
        if not self._named:
            return False
        grace_seconds = _GRACE_SHARE * self._timeout_seconds
        self._named = {
            owner: (route, seconds)
            for owner, (route, seconds) in self._named.items()
            if seconds
            >= max(route.named_seconds - grace_seconds, now_seconds - self._timeout_seconds)
        }
        return True

    def answer_others(self, outbound: OutboundBatch) -> int:
        """Answer the connections of an overdue batch that are no owners.

        Returns the number of writes whose outcome is unknown.
        """
        slots: list[Completion] = []
        positions: list[int] = []
        results: list[Any] = []
        written = outbound.batch.write_positions
        writes = None if written is None else set(written)
        for at, slot in enumerate(outbound.slots):
            if isinstance(slot, _Answered) or self.has(slot.source):
                if outbound.is_unit:
                    break
                continue
            if isinstance(slot, Replies) and not slot.needs_outcome():
                slots.append(slot)
                positions.append(outbound.positions[at])
                results.append(_result_so_far(outbound, at, slot, writes is None or at in writes))
                outbound.slots[at], outbound.positions[at] = _Answered(slot.connection, 1), 0
        deliver(slots, positions, results)
        return sum([result is UNKNOWN_OUTCOME for result in results])

    def restart_waits(self, route: Route, now_seconds: float) -> None:
        """Move the unsent commands of owners to the end of the queue, as if they arrived now."""
        is_other = [not self.has(slot.source) for slot in route.slots]
        if all(is_other):
            return
        if not any(is_other):
            route.restart_wait(now_seconds)
            return
        others_before = [0, *accumulate(map(int, is_other))]
        order = [at for at, is_kept in enumerate(is_other) if is_kept]
        order += [at for at, is_kept in enumerate(is_other) if not is_kept]
        sizes = dict(route.units)
        route.units = [(to, sizes[at]) for to, at in enumerate(order) if at in sizes]
        if order[0]:
            route.packed, route.packed_count = [], 0
        route.commands = [route.commands[at] for at in order]
        route.slots = [route.slots[at] for at in order]
        route.positions = [route.positions[at] for at in order]
        route.writes = [route.writes[at] for at in order]
        route.recalled_count = others_before[min(route.recalled_count, len(order))]
        arrivals = {others_before[count]: seconds for count, seconds in route.arrivals}
        arrivals[others_before[-1]] = now_seconds
        if 0 in arrivals:
            route.waiting_since_seconds = arrivals.pop(0)
        route.arrivals = [*arrivals.items()]


def _result_so_far(outbound: OutboundBatch, at: int, slot: Replies, is_write: bool) -> object:
    """Return the result of a command if all its pages have arrived, and otherwise an error."""
    if at < len(outbound.results) and at not in outbound.poisoned:
        result = outbound.results[at]
        if not isinstance(result, PagedArray):
            if result != MOVED:
                return result
        elif at + 1 < len(outbound.results):
            outbound.results[at] = None
            return result.whole() if slot.reads_values() else result.result()
    return UNKNOWN_OUTCOME if is_write else NOT_STARTED

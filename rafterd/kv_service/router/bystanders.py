"""Keeps the deadlines of the connections that share a route with a long command.

The keepalives and pages of a batch name the command that the leader is working on. They extend the
deadline of the batch, but only that command's connection, the *owner*, waits for it. The others are
answered at the original deadline: their clients would otherwise resend, and a write could count
twice. The batch stays in flight, so their later commands still follow it.
"""

from typing import Any, Final

from rafter_core.sessions.completion import Completion, deliver
from rafter_kv.data.machine.steps import NOT_STARTED
from rafter_kv.results import PagedArray
from rafter_kv.server.front_end.in_flight.reply_slot import Replies
from rafter_kv.slot_table import MOVED
from rafterd.kv_service.deferred_reads import is_deferred
from rafterd.kv_service.kv_route import KvBatch, KvRoute
from rafterd.kv_service.router_errors import UNKNOWN_OUTCOME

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
        self._named: dict[object, tuple[KvRoute, float]] = {}

    def add(self, owner: object, route: KvRoute, now_seconds: float) -> None:
        """Record that the leader of a route works for a connection or a lane."""
        self._named[owner] = route, now_seconds
        route.named_seconds = now_seconds

    def add_waiting(self, owners: list[object], route: KvRoute, now_seconds: float) -> None:
        """Let connections wait like owners, while others are named for up to the timeout."""
        for owner in owners:
            self._named[owner] = route, now_seconds + (1 - _GRACE_SHARE) * self._timeout_seconds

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

    def answer_others(self, outbound: KvBatch) -> int:
        """Answer the connections of an overdue batch that are no owners.

        Returns the number of writes whose outcome is unknown.
        """
        slots: list[Completion] = []
        positions: list[int] = []
        results: list[Any] = []
        written = outbound.batch.write_positions
        writes = None if written is None else set(written)
        repeated: set[object] = set()  # their results are void from a deferred read on
        for at, slot in enumerate(outbound.slots):
            if isinstance(slot, _Answered) or self.has(slot.source):
                if outbound.is_unit:
                    break
                continue
            if isinstance(slot, Replies) and not slot.needs_outcome():
                slots.append(slot)
                positions.append(outbound.positions[at])
                if at < len(outbound.results) and is_deferred(outbound.results[at]):
                    repeated.add(slot.source)
                is_write = writes is None or at in writes
                is_void = slot.source in repeated
                results.append(
                    NOT_STARTED if is_void else _result_so_far(outbound, at, slot, is_write)
                )
                outbound.slots[at], outbound.positions[at] = _Answered(slot.connection, 1), 0
        deliver(slots, positions, results)
        return sum([result is UNKNOWN_OUTCOME for result in results])

    def postpone(self, route: KvRoute) -> None:
        """Move the unsent commands of owners to the end of the queue, as if they arrived now."""
        route.queue.postpone_others([not self.has(slot.source) for slot in route.queue.slots])


def _result_so_far(outbound: KvBatch, at: int, slot: Replies, is_write: bool) -> object:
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

"""Answers the connections that share a batch with a long command, at their own deadline.

Keepalives keep the batch in flight, but only the *owner* of the long command waits for it: see
`deadlines.py`. The clients of the others would resend, and a write could then count twice. The
batch stays in flight, so their later commands still follow it.
"""

from typing import Any

from rafter_core.sessions.completion import Completion, deliver
from rafter_kv.data.machine.steps import NOT_STARTED
from rafter_kv.results import PagedArray
from rafter_kv.server.front_end.in_flight.reply_slot import Replies
from rafter_kv.slot_table import MOVED
from rafterd.kv_service.deferred_reads import is_deferred
from rafterd.kv_service.kv_route import KvBatch, KvRoute
from rafterd.kv_service.router.deadlines import Owners
from rafterd.kv_service.router_errors import UNKNOWN_OUTCOME


class _Answered(Replies):
    """Takes the place of a slot that has had its replies, and discards the late ones."""

    __slots__ = ()

    def replans(self) -> bool:
        return True  # so that nothing is sent again for it

    def complete(self) -> None:
        """See `Replies`."""


def answer_bystanders(route: KvRoute, owners: Owners, now_seconds: float) -> int:
    """Answer the connections that are no owners, in the overdue batches of a route.

    Returns the number of writes whose outcome is unknown.
    """
    unknown_count = 0
    for outbound in [*route.batches]:
        if outbound.due_seconds <= now_seconds < outbound.deadline_seconds:
            unknown_count += _answer_batch(outbound, owners)
    return unknown_count


def _answer_batch(outbound: KvBatch, owners: Owners) -> int:
    slots: list[Completion] = []
    positions: list[int] = []
    results: list[Any] = []
    written = outbound.batch.write_positions
    writes = None if written is None else set(written)
    repeated: set[object] = set()  # their results are void from a deferred read on
    for at, slot in enumerate(outbound.slots):
        if isinstance(slot, _Answered) or owners.has(slot.source):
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
            results.append(NOT_STARTED if is_void else _result_so_far(outbound, at, slot, is_write))
            outbound.slots[at], outbound.positions[at] = _Answered(slot.connection, 1), 0
    deliver(slots, positions, results)
    return sum([result is UNKNOWN_OUTCOME for result in results])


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

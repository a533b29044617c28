"""Answers the writes that wait for another client's long command, and cannot be taken back.

Such a write shares a batch, an entry or an evaluation with that command, or had entered the log
when it began. It will be executed. A client that had no reply would time out and send it again, so
that it would count twice without anybody noticing. So it gets -TIMEOUT after the request timeout.
The batch stays in flight, and the later commands of its connections still follow it.

The *owner* of the long command waits. So does everybody while the leader goes on from command to
command: within a quarter of the timeout, or for a bulk load within all of it.
"""

from typing import Any, Final

from rafter_core.sessions.completion import Completion, deliver
from rafter_kv.data.machine.steps import NOT_STARTED, is_finish, transaction_start
from rafter_kv.results import PagedArray
from rafter_kv.server.front_end.client_memory import MemoryHolder
from rafter_kv.server.front_end.in_flight.reply_slot import Replies
from rafter_kv.slot_table import MOVED
from rafterd.kv_service.deferred_reads import is_deferred
from rafterd.kv_service.kv_route import KvBatch, KvRoute, Report
from rafterd.kv_service.router.backlog import is_loader
from rafterd.kv_service.router.silence import BUSY_SECONDS
from rafterd.kv_service.router_errors import UNKNOWN_OUTCOME

_LONG_SHARE: Final = 0.25
"""A command is long once it has run for this part of the timeout."""


class _Answered(Replies):
    """Takes the place of a slot that has had its replies, and discards the late ones.

    All commands of the slot share it. The router decides once for each slot whether to drop its
    commands, and only so does a transaction stay whole.
    """

    __slots__ = ()

    def replans(self) -> bool:
        return True  # so that nothing is sent again for it

    def complete(self) -> None:
        """See `Replies`."""


def note_report(outbound: KvBatch, attempt: int, at: int, now_seconds: float) -> None:
    """Take a keepalive or page that names a position. A transaction counts as one command."""
    if at < len(outbound.slots):
        route = outbound.kv_route
        route.owner, route.owner_seconds = outbound.slots[at].source, now_seconds
        at = transaction_start(outbound.batch.commands, at)
    report = outbound.report
    if report is None or report.attempt != attempt or report.position != at:
        outbound.report = Report(attempt, at, now_seconds)


def is_commit_overdue(lane: KvRoute, now_seconds: float) -> bool:
    """Return whether the clients of a transaction are bystanders, so that its step must time out.

    A decision that is held can still be dropped. The steps that follow a decision cannot.
    """
    for outbound in lane.batches:
        slot, report = outbound.slots[0], outbound.report
        clients = slot.commits_for() if isinstance(slot, Replies) else 0
        may_drop = outbound.is_held() and not is_finish(outbound.batch.commands)
        if report is None or not clients or may_drop:
            continue
        is_owner = clients == 1 and report.position < len(outbound.slots)
        if not is_owner and _stalled_share(outbound, now_seconds) >= _LONG_SHARE:
            return True
    return False


def answer_bystanders(route: KvRoute, now_seconds: float) -> int:
    """Answer all commands on a route of the connections that have such a write.

    Returns the number of writes whose outcome is unknown.
    """
    sources: set[object] = set()
    for outbound in route.batches:
        share = 0.0 if outbound.is_held() else _stalled_share(outbound, now_seconds)
        if share >= _LONG_SHARE:
            written = outbound.batch.write_positions
            slots = outbound.slots if written is None else [outbound.slots[at] for at in written]
            for slot in {*slots}:
                if _may_answer(slot) and (share >= 1.0 or not is_loader(slot)):
                    sources.add(slot.source)
    if now_seconds < route.owner_seconds + BUSY_SECONDS:
        sources.discard(route.owner)
    if not sources:
        return 0
    # The server's own commands, which may put back popped elements, must not be refused.
    clients = {each for each in sources if isinstance(each, MemoryHolder)}
    route.queue.fail_chosen([slot.source in clients for slot in route.queue.slots], NOT_STARTED)
    return sum([_answer_batch(outbound, sources) for outbound in [*route.batches]])


def _stalled_share(outbound: KvBatch, now_seconds: float) -> float:
    """Return for which part of the timeout one command has held up a batch; 0 before it is due.

    A batch whose reply is queued behind a long one gets no keepalives, and goes by the first.
    """
    route = outbound.kv_route
    reported = route.batches[0] if outbound.report is None else outbound
    report = reported.report
    if report is None or report.attempt != reported.attempt or now_seconds < outbound.due_seconds:
        return 0.0
    since_seconds = max(report.since_seconds, outbound.formed_seconds)
    return (reported.reported_seconds - since_seconds) / route.timeout.seconds


def _may_answer(slot: Completion) -> bool:
    return isinstance(slot, Replies) and not (isinstance(slot, _Answered) or slot.needs_outcome())


def _answer_batch(outbound: KvBatch, sources: set[object]) -> int:
    slots: list[Completion] = []
    positions: list[int] = []
    results: list[Any] = []
    written = outbound.batch.write_positions
    writes = None if written is None else set(written)
    repeated: set[object] = set()  # their results are void from a deferred read on
    stand_ins: dict[Completion, _Answered] = {}
    for at, slot in enumerate(outbound.slots):
        if isinstance(slot, _Answered) or slot.source not in sources:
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
            if slot not in stand_ins:
                stand_ins[slot] = _Answered(slot.connection, 1)
            outbound.slots[at], outbound.positions[at] = stand_ins[slot], 0
    deliver(slots, positions, results)
    return sum([result is UNKNOWN_OUTCOME for result in results])


def _result_so_far(outbound: KvBatch, at: int, slot: Replies, is_write: bool) -> object:
    """Return the result of a command if all its pages have arrived, and otherwise an error."""
    if at < len(outbound.results):
        result = outbound.results[at]
        if not isinstance(result, PagedArray):
            if result != MOVED:
                return result
        elif at + 1 < len(outbound.results):
            outbound.results[at] = None
            return result.whole() if slot.reads_values() else result.result()
    return UNKNOWN_OUTCOME if is_write else NOT_STARTED

"""Decides about the commands that queue on a route because its leader is saturated.

A route has a *backlog* while its leader answers batches that could not take the whole queue.

- A *loader*, a connection whose pipeline exceeds its window, only waits. Its commands would
  otherwise still be in its socket, where no timeout runs. A few commands of others may pass them.
- Other commands are refused at their deadline, or once their client is about to give up.

Lanes have no backlog, so no step of a transaction that holds locks is refused here.
"""

from typing import Final

from rafter_core.sessions.completion import Completion
from rafter_kv.data.machine.steps import NOT_STARTED
from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource, Gather
from rafter_kv.server.front_end.overload.control import OVERLOADED
from rafterd.kv_service.kv_route import KvBatch, KvRoute
from rafterd.kv_service.router.batch_pace import WORK_SECONDS, BatchPace
from rafterd.kv_service.router.bystanders import Owners
from rafterd.multiraft.routing.batch_forming import BATCH_COMMANDS_MAX
from rafterd.multiraft.routing.outbound import OutboundBatch
from rafterd.multiraft.routing.requests import LATE_SHARE

_BACKLOG_SHARE: Final = 0.5
"""A backlog lasts for this part of the timeout after an answer."""
_GRACE_SHARE: Final = 0.25
_GRACE_BATCHES: Final = 4
_STANDING_SECONDS: Final = 0.1
_FLIGHTS_MIN: Final = 1.3
"""This much of a queue is admitted in any case, so that batches stay full even as they grow."""
_SWEPT_PER_SECOND: Final = 250_000
"""A longer queue is swept less often, so that the sweeps take a small part of the time."""
_PASSING_COMMANDS_MAX: Final = 1024
_PASSING_SHARE_MAX: Final = 0.5
"""Others pass the loaders only if they leave them the rest of the next batch."""


def has_backlog(route: KvRoute, now_seconds: float) -> bool:
    """Return whether commands wait on a route because of load."""
    return now_seconds < route.backlog_seconds + _BACKLOG_SHARE * route.timeout.seconds


def grant_time(outbound: KvBatch, now_seconds: float) -> None:
    """Give a batch of a backlog time to finish, so that its outcome is not in doubt.

    Each keepalive renews that time, until the batch itself has taken the whole timeout.
    """
    route = outbound.kv_route
    seconds = route.timeout.seconds
    if not _is_loader(outbound.slots[0]):
        seconds = min(seconds, max(_GRACE_SHARE * seconds, _GRACE_BATCHES * route.batch_seconds))
    outbound.start_late(min(now_seconds + seconds, outbound.formed_seconds + route.timeout.seconds))


def awaits_recall(route: KvRoute, now_seconds: float) -> bool:
    """Return whether overdue batches wait for locks at a saturated leader, or for a loader.

    It hands them back once the batches before them have run, so their outcome will be known.
    """
    first, timeout_seconds = route.batches[0], route.timeout.seconds
    if route.main is None or now_seconds >= route.locked_seconds + _GRACE_SHARE * timeout_seconds:
        return False
    end_seconds = first.formed_seconds + timeout_seconds
    if False in _are_others(first.slots):  # a recall from a distant leader outlasts the reserve
        return now_seconds < end_seconds + _BACKLOG_SHARE * timeout_seconds
    return has_backlog(route.main, first.formed_seconds) and now_seconds < end_seconds


def expected_seconds(route: KvRoute, ahead_count: int) -> float:
    """Estimate the wait of a new command in a backlog; 0 if the next batch is likely to take it.

    `ahead_count` commands will join the queue before it.
    """
    slots = route.queue.slots
    if slots and _is_loader(slots[0]):
        return 0.0
    flights = (len(slots) + ahead_count) / route.flight_count
    if flights <= _FLIGHTS_MIN:
        return 0.0
    return _STANDING_SECONDS + (1 + flights) * route.batch_seconds


def is_standing(route: KvRoute) -> bool:
    """Return whether the queue of a route with a backlog is more than a short peak."""
    return route.queue.waited_seconds >= min(_STANDING_SECONDS, route.timeout.seconds / 2)


def sweep(route: KvRoute, pace: BatchPace, now_seconds: float) -> None:
    """Apply the rules above to a standing queue."""
    queue, timeout_seconds = route.queue, route.timeout.seconds
    if now_seconds < route.sweep_seconds:
        return
    route.sweep_seconds = now_seconds + min(
        _STANDING_SECONDS / 2 + len(queue.slots) / _SWEPT_PER_SECOND, _GRACE_SHARE * timeout_seconds
    )
    # One slow batch must not get the whole queue refused.
    batch_seconds = min(route.batch_seconds, route.idle_seconds + 2 * WORK_SECONDS)
    _refuse_hopeless(route, pace, route.sweep_seconds + batch_seconds)
    reserve_seconds = max(route.batch_seconds / 2, timeout_seconds / LATE_SHARE)
    late_count = queue.count_due(now_seconds + min(reserve_seconds, _GRACE_SHARE * timeout_seconds))
    if late_count:
        queue.fail_chosen(_are_others(queue.slots[:late_count]), NOT_STARTED)
    if not queue.commands or not _is_loader(queue.slots[0]):
        return
    are_others = _are_others(queue.slots)
    if 0 < are_others.count(True) <= _PASSING_COMMANDS_MAX:
        others = [queue.commands[at] for at, is_other in enumerate(are_others) if is_other]
        pace.fitting(others, len(others))
        if pace.filled <= _PASSING_SHARE_MAX:
            queue.postpone_others(are_others)


def carry_over(route: KvRoute, now_seconds: float) -> None:
    """Renew the deadlines that loaders have used up while their leader made progress.

    It may be stalled or lost by now, and they wait for that about as long as a new command would.
    """
    queue, end_seconds = route.queue, route.progress_seconds + route.timeout.seconds
    if now_seconds < end_seconds:
        worn_count = queue.count_due(end_seconds - _GRACE_SHARE * route.timeout.seconds)
        if False in _are_others(queue.slots[:worn_count]):
            queue.postpone_others(_are_others(queue.slots))


def note_progress(route: KvRoute, owners: Owners, now_seconds: float) -> None:
    """Give the loaders in flight the whole timeout again: their leader has ended a command.

    The others in flight get a part of it, so that load leaves no outcome in doubt.
    """
    route.progress_seconds = now_seconds
    for each in route.outstanding:
        if not each.is_read:
            each.start_late(now_seconds + _GRACE_SHARE * route.timeout.seconds)
    slots = {slot for each in route.outstanding for slot in each.slots}
    loaders = [slot.source for slot in slots if _is_loader(slot)]
    if loaders:
        owners.add_waiting(loaders, route, now_seconds)
        for each in route.outstanding:
            each.prolong(now_seconds)


def requeue_late(late: KvBatch, tickets: dict[int, OutboundBatch], now_seconds: float) -> bool:
    """Queue the batches of a route again, if the leader has handed back one with loaders.

    None of them was executed, since they follow a gap in their session. Returns whether it did.
    """
    route = late.kv_route
    batches = route.outstanding
    is_moving = now_seconds < route.progress_seconds + _BACKLOG_SHARE * route.timeout.seconds
    if not is_moving or late.unresolved or late is not batches[0]:
        return False
    if any(each.poisoned or each.is_local for each in batches):
        return False
    if not any(False in _are_others(each.slots) for each in batches):
        return False
    while batches:
        outbound = batches.pop()
        del tickets[outbound.ticket]
        queue = outbound.as_queue()
        queue.set_deadline(outbound.due_seconds)
        route.queue.put_first(queue, are_recalled=True)
    route.queue.fail_chosen(_are_others(late.slots), NOT_STARTED)
    route.queue.postpone_others(_are_others(route.queue.slots))
    return True


def _refuse_hopeless(route: KvRoute, pace: BatchPace, answer_seconds: float) -> None:
    """Refuse the commands whose clients will not wait until `answer_seconds`."""
    slots = route.queue.slots
    if pace.fitting(route.queue.commands, min(len(slots), BATCH_COMMANDS_MAX)) == len(slots):
        return  # nobody would gain
    # A request that has begun is finished.
    verdicts: dict[object, bool] = {each.slots[-1].source: False for each in route.outstanding}
    chosen: list[bool] = []
    last: Completion | None = None
    is_chosen = False
    for slot in slots:
        if slot is not last:
            last, source = slot, slot.source
            if source not in verdicts and isinstance(source, CommandSource):
                verdicts[source] = source.gives_up_before(answer_seconds)
            is_chosen = verdicts.get(source, False) and not isinstance(slot, Gather)
        chosen.append(is_chosen)
    if True in verdicts.values():
        pace.refused_seconds = answer_seconds
        route.queue.fail_chosen(chosen, OVERLOADED)


def _are_others(slots: list[Completion]) -> list[bool]:
    are_others: list[bool] = []
    last: Completion | None = None
    is_other = False
    for slot in slots:
        if slot is not last:
            last, is_other = slot, not _is_loader(slot)
        are_others.append(is_other)
    return are_others


def _is_loader(slot: Completion) -> bool:
    source = slot.source
    return isinstance(source, CommandSource) and source.only_waits

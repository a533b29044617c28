"""Tells from the state of a router's routes what their connections wait for."""

from collections.abc import Container
from typing import Final

from rafter_kv.server.front_end.monitoring.wait_survey import COMMANDS_MAX, WaitSurvey
from rafter_kv.server.front_end.wait_reasons import WaitReason
from rafterd.kv_service.kv_route import KvRoute
from rafterd.kv_service.router.backlog import has_backlog
from rafterd.kv_service.router.detours import STAY_SECONDS
from rafterd.multiraft.routing.group_service import KEEPALIVE_MILLISECONDS

_LONG_WORK_SECONDS: Final = 2.5 * KEEPALIVE_MILLISECONDS / 1000
"""Long work has ended if its keepalives stop for this long."""
_FULL_BATCH_SECONDS: Final = 0.5
"""Under load, a batch of short commands may take this long, and have keepalives too."""
_STANDING_SECONDS: Final = 0.1
"""A shorter wait behind full batches is ordinary batching."""


def report_route(survey: WaitSurvey, route: KvRoute, has_leader: bool, now_seconds: float) -> None:
    """Add the commands of a route to a survey."""
    obstacle = _obstacle(route, has_leader, now_seconds)
    for outbound in route.outstanding:
        slots = outbound.slots[:1] if outbound.is_unit else outbound.slots
        survey.add_commands(slots, obstacle or WaitReason.LEADER)
    survey.add_commands(route.queue.slots, obstacle or WaitReason.QUEUE)


def report_deferred(survey: WaitSurvey, route: KvRoute, deferred: Container[int]) -> None:
    """Add the reads that wait for memory for their replies. `deferred` has their identities."""
    queue = route.queue
    count = max(0, min(len(queue.commands), COMMANDS_MAX - survey.cost))
    slots = [queue.slots[at] for at in range(count) if id(queue.commands[at]) in deferred]
    survey.add_commands(slots, WaitReason.CLIENT_MEMORY)


def _obstacle(route: KvRoute, has_leader: bool, now_seconds: float) -> WaitReason | None:
    """Return what holds up a whole route. Only detours wait for locks for more than a moment."""
    if route.detour and now_seconds < route.locked_seconds + STAY_SECONDS:
        return WaitReason.KEY_LOCK
    is_unsent = len(route.outstanding) > 0 and not route.outstanding[0].has_target()
    if is_unsent or not has_leader:
        return WaitReason.NO_LEADER
    is_flowing = now_seconds < route.backlog_seconds + _FULL_BATCH_SECONDS
    if now_seconds < route.busy_seconds + _LONG_WORK_SECONDS and not is_flowing:
        return WaitReason.LONG_COMMAND
    is_standing = len(route.queue.commands) > 0 and route.queue.waited_seconds >= _STANDING_SECONDS
    return WaitReason.OVERLOAD if is_standing and has_backlog(route, now_seconds) else None

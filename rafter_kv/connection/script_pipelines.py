"""Scripts outside MULTI, in a cluster of several groups.

A script may touch any key, so it begins when the connection's earlier commands are answered, and
later commands wait for it. To keep pipelines fast, the scripts that were read together become one
job, with the single-key commands between them.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from rafter_core.sessions.completion import deliver
from rafter_kv.connection.routes import find_route
from rafter_kv.data_commands.scripts import RUNNING_SCRIPTS
from rafter_kv.front_end.jobs import Job, Step
from rafter_kv.front_end.reply_slot import ReplySlot
from rafter_kv.results import OK, Result
from rafter_kv.script_requests import EFFECTS_LEVEL

if TYPE_CHECKING:
    from rafter_kv.connection.flow_control import FlowControl


def submit_scripts(connection: FlowControl, slot: ReplySlot, first: int) -> int:
    """Submit the script at a position of a slot, and those after it; hold the connection.

    Returns the position after the last command that was taken.
    """
    commands, end = slot.requests, first + 1
    may_join = connection.front_end.feature_level >= EFFECTS_LEVEL
    for at in range(end, len(commands) if may_join else end):
        route = find_route(commands[at][0])
        if route is None or not route[1] <= len(commands[at]) <= route[2]:
            break
        if route[0] in RUNNING_SCRIPTS:
            end = at + 1
        elif not route[3]:
            break
        commands[at][0] = route[0]
    job = Job(slot, connection.user, partial(_end, connection, slot, range(first, end)))
    for at in range(first, end):
        slot.note(at, commands[at][0])
        job.steps.append(Step(connection.database, commands[at], at))
    connection.hold()
    connection.when_first(partial(connection.front_end.coordinator.submit, job))
    return end


def _end(connection: FlowControl, slot: ReplySlot, positions: range, outcome: Result) -> None:
    if outcome != OK:
        deliver([slot] * len(positions), positions, [outcome] * len(positions))
    connection.release()

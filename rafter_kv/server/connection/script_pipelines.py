"""Scripts outside MULTI, in a cluster of several groups.

A script may touch any key, so it begins when the connection's earlier commands are answered, and
later commands wait for it. To keep pipelines fast, the scripts that were read together become one
transaction, with the single-key commands between them. Client-side caching sends some commands
the same way: see `tracked_commands`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from rafter_core.features import EFFECTS_LEVEL
from rafter_kv.data.commands.scripts import RUNNING_SCRIPTS
from rafter_kv.server.connection.execution import submit_held
from rafter_kv.server.connection.routes import find_route
from rafter_kv.server.connection.tracked_commands import marks_writes, valid_spec
from rafter_kv.server.dispatch.splitter import ARGUMENTS_PER_PART_MAX
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafter_kv.server.front_end.in_flight.transaction import Step

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection


def submit_scripts(connection: ClientConnection, slot: ReplySlot, first: int) -> int:
    """Submit the script at a position of a slot, and those after it; hold the connection.

    Returns the position after the last command that was taken.
    """
    commands, end = slot.requests, first + 1
    spec, joins_writes = valid_spec(commands[first]), marks_writes(connection)
    assert spec is not None, "the caller has checked"
    commands[first][0] = spec.name
    may_join = connection.front_end.feature_level >= EFFECTS_LEVEL
    for at in range(end, len(commands) if may_join else end):
        route = find_route(commands[at][0])
        if route is None or not route[1] <= len(commands[at]) <= route[2]:
            break
        if route[0] in RUNNING_SCRIPTS or (joins_writes and route[3] and route[4]):
            end = at + 1
        elif not route[3]:
            break
        commands[at][0] = route[0]
    steps = [Step(connection.database, commands[at], slot, at) for at in range(first, end)]
    for step in steps:
        slot.note(step.position, step.command[0])
        if len(step.command) > ARGUMENTS_PER_PART_MAX:
            slot.shorten(step.position)
    submit_held(connection, steps, is_tracked=True)
    return end

"""SCRIPT and FUNCTION. Every group has all functions; a script is cached if any group has it."""

from __future__ import annotations

from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Final

from rafter_core.sessions.completion import deliver
from rafter_kv.data.command_spec import CommandSpec, Routing, Trait
from rafter_kv.data.commands.combining import combined
from rafter_kv.data.commands.declare import EVERY_SHARD
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.direct_requests import Kill
from rafter_kv.data.script_requests import FUNCTION_KIND, RUN, SCRIPT_KIND
from rafter_kv.results import OK, Result
from rafter_kv.server.commands.local_command import bind_handler, server_commands
from rafter_kv.server.front_end.in_flight.reply_slot import (
    PENDING,
    RepeatedGather,
    ReplySlot,
    combine_sum,
    joined_error,
)
from rafter_kv.server.front_end.in_flight.transaction_lanes import StepResults

if TYPE_CHECKING:
    from collections.abc import Sequence

    from rafter_kv.server.front_end.front_end import ClientConnection, Groups

_SCRIPT_HELP: Final = (
    "EXISTS <sha1> [<sha1> ...]",
    "    Return information about the existence of the scripts in the script cache.",
    "FLUSH [ASYNC|SYNC]",
    "    Flush the Lua scripts cache.",
    "KILL",
    "    Kill the currently executing Lua script.",
    "LOAD <script>",
    "    Load a script into the scripts cache without executing it.",
)
_FUNCTION_HELP: Final = (
    "LOAD [REPLACE] <FUNCTION CODE>",
    "    Create a new library with the given library name and code.",
    "DELETE <LIBRARY NAME>",
    "    Delete the given library.",
    "LIST [LIBRARYNAME PATTERN] [WITHCODE]",
    "    Return general information on all the libraries:",
    "    * Library name",
    "    * The engine used to run the Library",
    "    * Functions list",
    "    * Library code (if WITHCODE is given)",
    "    It also possible to get only function that matches a pattern using LIBRARYNAME argument.",
    "STATS",
    "    Return the number of libraries and functions.",
    "KILL",
    "    Kill the current running function.",
    "FLUSH [ASYNC|SYNC]",
    "    Delete all the libraries.",
    "DUMP",
    "    Return a serialized payload representing the current libraries, can be restored using",
    "    FUNCTION RESTORE command",
    "RESTORE <PAYLOAD> [FLUSH|APPEND|REPLACE]",
    "    Restore the libraries represented by the given payload, it is possible to give a restore",
    "    policy to control how to handle existing libraries (default APPEND).",
)
_NOT_BUSY: Final = "-NOTBUSY No scripts in execution right now."

local: Final = server_commands(
    group="scripting",
    tips=(*EVERY_SHARD, "response_policy:one_succeeded"),
    differs="Works on all nodes, and also after writes, which are undone.",
)


def with_handler(spec: CommandSpec) -> CommandSpec:
    """Give a subcommand of SCRIPT or FUNCTION a handler that sends it to the groups."""

    def ask(connection: ClientConnection, command: list[bytes]) -> Result:
        slot, position = connection.own_slot(), connection.current_position
        groups = connection.groups
        if len(groups.groups) == 1:
            # If the group has split meanwhile, this is refused and rerouted as a transaction.
            run = [RUN, connection.packed_rules, spec.name, *command[1:]]
            groups.submit(groups.groups[0], run, spec.is_write, slot, position)
        elif changes_functions(command):
            connection.execute_alone(slot, position, [*command])
        else:
            _ask_groups(groups, spec, [RUN, b"", spec.name, *command[1:]], slot, position)
        return PENDING

    return bind_handler(replace(spec, operation=None), ask)


def changes_functions(command: Sequence[bytes]) -> bool:
    """Return whether a FUNCTION subcommand writes. All groups run it in one transaction."""
    if command[0] != b"FUNCTION":
        return False
    spec = DATA_COMMANDS.get(b"|".join(command[:2]).upper())
    return spec is not None and spec.is_write


def _ask_groups(
    groups: Groups, spec: CommandSpec, command: list[bytes], slot: ReplySlot, position: int
) -> None:
    asked = groups.groups[:1] if spec.routing is Routing.ANY_GROUP else groups.groups
    combine = partial(combined, spec, command[command.index(spec.name) :])
    gather = RepeatedGather(slot, position, len(asked), combine, spec.is_write)
    gather.ask = partial(_ask_groups, groups, spec, command, slot, position)
    for part, group in enumerate(asked):
        groups.submit(group, [*command], spec.is_write, gather, part)


@local(b"SCRIPT|KILL", 2, ("noscript", "allow_busy"), "2.6.0",
       "Stops the scripts that have run for more than 0.1 s.")  # fmt: skip
@local(b"FUNCTION|KILL", 2, ("noscript", "allow_busy"), "7.0.0",
       "Stops the functions that have run for more than 0.1 s.")  # fmt: skip
def _kill(connection: ClientConnection, command: list[bytes]) -> Result:
    """SCRIPT KILL and FUNCTION KILL: ask all leaders, past the requests that wait there."""
    front_end = connection.front_end
    lanes, lane = front_end.lanes, front_end.lanes.take()
    if not lane:
        return "-BUSY Too many cross-group transactions are in flight; retry later"
    slot, position = connection.own_slot(), connection.current_position
    counts: list[Result] = []
    groups = front_end.groups

    def take(_group: int, results: list[Result]) -> None:
        counts.extend(results)
        if len(counts) == len(groups):
            lanes.give_back(lane)
            reply = OK if combine_sum(counts) else joined_error(counts, False) or _NOT_BUSY
            deliver((slot,), (position,), (reply,))

    kill = Kill.encode(SCRIPT_KIND if command[0] == b"SCRIPT" else FUNCTION_KIND)
    for group in groups:
        lanes.call(lane, group, [kill], StepResults(connection, group, 1, take))
    return PENDING


local.container(b"SCRIPT", "2.6.0", "script cache", _SCRIPT_HELP, Trait.NEEDS_CLUSTER)
local.container(b"FUNCTION", "7.0.0", "function library", _FUNCTION_HELP, Trait.NEEDS_CLUSTER)

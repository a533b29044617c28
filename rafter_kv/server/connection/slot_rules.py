"""Which commands of a read may share a reply slot, and which wait for the earlier ones.

The commands of a connection take effect in order. A route to a group keeps that order, so a command
that follows the earlier ones on their route never waits. Any other command starts when the earlier
ones are answered (`CommandDispatcher.when_answered`), and holds the connection for as long as later
ones could overtake it. That applies to:

- blocking commands, searches, and transactions not routed like a single command. They begin a slot
  (`needs_own_slot`), and wait once they are planned;
- every command that cannot join a run or a deferred message, while there may be any (`is_barrier`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.data.command_spec import NO_WAIT, CommandSpec, Trait
from rafter_kv.data.commands.scripts import RUNNING_SCRIPTS
from rafter_kv.data.machine.effects import MESSAGES
from rafter_kv.data.machine.steps import SMALL_BYTES_MAX, SMALL_COMMANDS, TRANSACTION_COMMANDS_MAX
from rafter_kv.resp.marked_values import RefusedCommand
from rafter_kv.results import CommandError
from rafter_kv.server.commands.local_command import find_subcommand
from rafter_kv.server.commands.table import commands_with
from rafter_kv.server.connection.command_order import AFTER_FAILURE
from rafter_kv.server.connection.routes import find_route, valid_route
from rafter_kv.server.connection.tracked_commands import marks_writes, needs_transaction
from rafter_kv.server.dispatch.splitter import ARGUMENTS_PER_PART_MAX, BY_KEYS, is_across
from rafter_kv.server.front_end.in_flight.transaction import QueuedCommands

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection, Groups

_FIRST_IN_SLOT: Final = commands_with(Trait.SETS_PROTOCOL) | commands_with(Trait.UNSUBSCRIBES)
_INDEPENDENT: Final = commands_with(Trait.INDEPENDENT)


def is_small(queued: QueuedCommands) -> bool:
    """Tell whether a MULTI writes, and may share a log batch with other commands."""
    if queued.small_count == len(queued.commands):
        return True
    if len(queued.commands) > TRANSACTION_COMMANDS_MAX or queued.size_bytes > SMALL_BYTES_MAX:
        return False
    has_writes = False
    for command in queued.commands:
        fitting = SMALL_COMMANDS.get(command[0])
        if fitting is None or len(command) > fitting[0]:
            return False
        has_writes = has_writes or fitting[1]
    queued.small_count = len(queued.commands) if has_writes else -1
    return has_writes


def needs_own_slot(
    groups: Groups, spec: CommandSpec, command: list[bytes], unanswered: int
) -> bool:
    """Return whether a command must start a new reply slot.

    Earlier replies and messages must not wait for it or use its new protocol, and a transaction may
    have to wait for the `unanswered` commands before it.
    """
    if spec.blocking is not None or spec.name in _FIRST_IN_SLOT:
        return True
    may_wait = spec.name == b"EXEC" or spec.group == "search"
    return unanswered > 0 and (may_wait or is_across(groups, spec, command))


def is_barrier(connection: ClientConnection, command: list[bytes]) -> bool:
    """Return whether a command must wait for the runs and the deferred messages before it.

    This applies to all but connection commands and those that fit a run (see `command_order`).
    """
    route = valid_route(command)
    if route is None:
        return False
    if needs_transaction(connection, command):
        return True
    spec = route.spec
    if route.key_position:
        return len(command) > ARGUMENTS_PER_PART_MAX and spec.division is not None
    if spec.name == b"EXEC":
        queued = connection.queued
        is_special = bool(connection.watched) or marks_writes(connection)
        return queued is not None and (is_special or not is_small(queued))
    if spec.handler is not None:
        is_independent = spec.group == "connection" or spec.name in _INDEPENDENT
        return not is_independent and writing_subcommand(spec, command) is None
    command[0] = spec.name
    return (
        not (spec.routing in BY_KEYS or _reads_one_stream_at_once(spec, command))
        or spec.group == "scripting"
        or spec.find_patterns is not None
        or len(command) > ARGUMENTS_PER_PART_MAX
        or connection.groups.coordinator.is_needed(command)
    )


def writing_subcommand(spec: CommandSpec, command: list[bytes]) -> CommandSpec | None:
    """Return the subcommand if it writes to one key, as those of XGROUP do. It fits a run."""
    found = find_subcommand(spec, command)
    if isinstance(found, str) or found.handler is not None or not found.is_write:
        return None
    return found


def _reads_one_stream_at_once(spec: CommandSpec, command: list[bytes]) -> bool:
    if spec.blocking is None or len(command) > ARGUMENTS_PER_PART_MAX:
        return False
    try:
        return spec.blocking.timeout_seconds(command) == NO_WAIT and len(spec.keys(command)) == 1
    except CommandError:
        return False


def refuse_writes(connection: ClientConnection, commands: list[list[bytes]]) -> None:
    """Replace the writes and messages among commands that waited for one that has failed."""
    if commands and connection.queued is not None:
        connection.queued.refuse()
    for position, command in enumerate(commands):
        route = find_route(command[0])
        if route is not None and (
            route.is_write
            or route.name in MESSAGES
            or route.name in RUNNING_SCRIPTS
            or (route.accepts(command) and writing_subcommand(route.spec, command) is not None)
        ):
            commands[position] = RefusedCommand(AFTER_FAILURE)

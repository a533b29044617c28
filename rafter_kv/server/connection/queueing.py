"""Checks and queues the commands between MULTI and EXEC."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_core.features import FEATURE_LEVEL
from rafter_kv.data.command_spec import Trait
from rafter_kv.resp.marked_values import RefusedCommand
from rafter_kv.results import wrong_arity
from rafter_kv.server.commands.local_command import find_subcommand
from rafter_kv.server.commands.table import commands_with
from rafter_kv.server.connection.refusals import refuse_forbidden
from rafter_kv.server.connection.routes import find_route
from rafter_kv.server.front_end.level_errors import founding_refusal, level_refusal

if TYPE_CHECKING:
    from rafter_kv.data.command_spec import CommandSpec
    from rafter_kv.server.front_end.front_end import ClientConnection, FrontEnd

_ENDS: Final = commands_with(Trait.ENDS_MULTI)
_QUEUED: Final = RefusedCommand("+QUEUED")
_NOT_INSIDE: Final = {
    b"MULTI": RefusedCommand("-ERR MULTI calls can not be nested"),
    b"WATCH": RefusedCommand("-ERR WATCH inside MULTI is not allowed"),
}
"""Errors that do not abort the transaction."""


def queue_commands(connection: ClientConnection, commands: list[list[bytes]], first: int) -> None:
    """Queue the commands of a transaction, from `commands[first]` on, up to the one that ends it.

    Their replies replace them in `commands`. Commands without a route remain, and get their own
    errors. Any error makes EXEC refuse the transaction.
    """
    queued = connection.queued
    assert queued is not None, "the caller has looked"
    refuse_forbidden(connection, commands, first)
    front_end = connection.front_end
    obstacle = front_end.clients.founding_obstacle
    knows_all = front_end.feature_level >= FEATURE_LEVEL and not obstacle
    for position in range(first, len(commands)):
        command = commands[position]
        route = find_route(command[0])
        if route is None:
            queued.refuse()
            continue
        name, key_position, spec = route.name, route.key_position, route.spec
        if not route.accepts(command):
            queued.refuse()
            if name == b"EXEC":
                connection.discard()
                reason = wrong_arity(name).removeprefix("-ERR ")
                commands[position] = RefusedCommand(
                    f"-EXECABORT Transaction discarded because of: {reason}"
                )
                return
            continue
        if name in _ENDS:
            return
        if name in _NOT_INSIDE:
            commands[position] = _NOT_INSIDE[name]
            continue
        # Commands of one key may all be queued.
        error = None if key_position and knows_all else _check(front_end, spec, command)
        if error is None and not queued.is_refused:
            command[0] = name
            error = queued.add(command)
        if error is None:
            commands[position] = _QUEUED
        else:
            queued.refuse()
            commands[position] = RefusedCommand(error)


def _check(front_end: FrontEnd, spec: CommandSpec, command: list[bytes]) -> str | None:
    """Return why a command with valid arity cannot be queued."""
    found = find_subcommand(spec, command)
    if isinstance(found, str):
        return found
    if "no_multi" in found.flags:
        return "-ERR Command not allowed inside a transaction"
    if front_end.clients.founding_obstacle:
        return founding_refusal(front_end)
    level = spec.needed_level(command)
    return level_refusal(command, level, front_end) if level > front_end.feature_level else None

"""The commands that get -LOADING while a restore is unfinished: all that read or change data.

Logins, administration, Pub/Sub and PING pass, so that load balancers still reach the nodes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.data.command_spec import Trait
from rafter_kv.resp.marked_values import RefusedCommand
from rafter_kv.server.commands.local_command import find_subcommand
from rafter_kv.server.connection.routes import valid_route
from rafter_kv.version import RESTORE_CLIENT_NAME

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection

_GROUPS_WITHOUT_DATA: Final = ("cluster", "connection", "pubsub", "server", "transactions")
"""Their commands pass, unless a Raft group executes them or they have `Trait.USES_DATA`."""


def loading_error(connection: ClientConnection, commands: list[list[bytes]]) -> str:
    """Return the error for commands that may not run now, such as a transaction; else ""."""
    error = connection.front_end.clients.loading_error
    is_kept_out = bool(error) and connection.name != RESTORE_CLIENT_NAME
    return error if is_kept_out and any(map(_uses_data, commands)) else ""


def refuse_while_loading(connection: ClientConnection, commands: list[list[bytes]]) -> None:
    """Put refusals in the place of the commands that may not run now."""
    if connection.name == RESTORE_CLIENT_NAME:
        return
    refusal = RefusedCommand(connection.front_end.clients.loading_error)
    is_stranger = connection.state.must_log_in  # who gets -NOAUTH
    for position, command in enumerate(commands):
        if is_stranger:
            route = valid_route(command)
            is_stranger = route is None or Trait.LOGS_IN not in route.spec.traits
        elif _uses_data(command):
            commands[position] = refusal


def _uses_data(command: list[bytes]) -> bool:
    route = valid_route(command)
    if route is None:
        return False
    spec = find_subcommand(route.spec, command)
    if isinstance(spec, str):
        return False
    if spec.handler is None or spec.group not in _GROUPS_WITHOUT_DATA:
        return True
    return Trait.USES_DATA in spec.traits | route.spec.traits

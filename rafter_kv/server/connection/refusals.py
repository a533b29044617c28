"""Commands that a connection does not execute: it submits refusals in their place, or waits.

Each function changes `commands`, the requests of one read, in place.
"""

from __future__ import annotations

from itertools import chain
from typing import TYPE_CHECKING, Final

from rafter_kv.data.command_spec import Trait
from rafter_kv.resp.marked_values import RefusedCommand
from rafter_kv.server.commands.client_line import log_refusal
from rafter_kv.server.commands.local_command import unknown_command
from rafter_kv.server.commands.permissions import why_forbidden
from rafter_kv.server.commands.table import commands_with
from rafter_kv.server.connection.routes import valid_route
from rafter_kv.server.front_end.level_errors import founding_refusal, level_refusal

if TYPE_CHECKING:
    from rafter_kv.data.command_spec import CommandSpec
    from rafter_kv.server.front_end.client_pause import ClientPause
    from rafter_kv.server.front_end.front_end import ClientConnection, FrontEnd


_HTTP_NAMES: Final = frozenset((b"POST", b"HOST:"))
_TRANSACTION_MARKS: Final = commands_with(Trait.ENDS_MULTI) | {b"MULTI"}
_LOGINS: Final = commands_with(Trait.LOGS_IN)
_NO_LOGIN: Final = RefusedCommand("-NOPERM This user cannot log in within a transaction")
_SHUT_OUT: Final = RefusedCommand(
    "-CLUSTERDOWN The other nodes reject this node, see its log; nothing was executed"
)
_NO_USERS: Final = RefusedCommand(
    "-CLUSTERDOWN No Raft leader has sent this node the cluster's users; nothing was executed"
)
_REPLICATED: Final = commands_with(Trait.MAY_REPLICATE)


def answer_unroutable(command: list[bytes]) -> str | None:
    """Return the error for an unknown command.

    None means an HTTP request, possibly forged by a web page: the connection must close without
    running anything more. Redis checks for the same two names.
    """
    if type(command) is RefusedCommand:
        return command.reason or None
    return None if command[0].upper() in _HTTP_NAMES else unknown_command(command)


def refuse_long_keys(commands: list[list[bytes]], limit: int) -> None:
    """Refuse the commands with a key of more than `limit` bytes."""
    if max(map(len, chain.from_iterable(commands))) <= limit:
        return
    for position, command in enumerate(commands):
        route = valid_route(command)
        if route is not None and any(len(key) > limit for key in route.spec.keys(command)):
            commands[position] = RefusedCommand(f"-ERR key exceeds the limit of {limit} bytes")


def refuse_above_level(
    commands: list[list[bytes]], front_end: FrontEnd, may_wait: bool
) -> list[list[bytes]]:
    """Refuse the commands that need a higher feature level than the cluster has.

    If the cluster is about to have the level, and the client `may_wait`, the first of them and all
    later commands are removed and returned instead: they have to wait. MULTI is never refused, or
    what follows would be executed: the commands of the transaction are.

    Commands wait in the same way while the node does not know the cluster's users, and while a new
    cluster is incomplete.
    """
    clients, cluster_level = front_end.clients, front_end.feature_level
    unavailable = _why_unavailable(front_end)
    passed = b""  # a name that passes with any arguments
    for position, command in enumerate(commands):
        if command[0] == passed:
            continue
        route = valid_route(command)
        if unavailable is not None and route and _needs_cluster(route.spec):
            if may_wait and not clients.is_shut_out:
                return take_from(commands, position)
            commands[position] = unavailable
            continue
        level = 0 if route is None else route.spec.needed_level(command)
        if level <= cluster_level:
            if route is not None and route.spec.find_level is None:
                passed = command[0]
            continue
        if may_wait and not front_end.nodes_below(level):
            return take_from(commands, position)
        if command[0].upper() != b"MULTI":
            refusal = RefusedCommand(level_refusal(command, level, front_end))
            commands[position] = refusal if unavailable is None else unavailable
    return []


def _why_unavailable(front_end: FrontEnd) -> RefusedCommand | None:
    """Return the refusal of all commands that need the cluster, if this node has none yet."""
    clients = front_end.clients
    if clients.is_shut_out:
        return _SHUT_OUT
    if clients.founding_obstacle:
        return RefusedCommand(founding_refusal(front_end))
    return _NO_USERS if clients.awaits_users else None


def take_from(commands: list[list[bytes]], position: int) -> list[list[bytes]]:
    """Remove and return the commands from a position on, or from the MULTI that is open there.

    Commands that were held apart from their MULTI would be executed instead of queued.
    """
    for before in reversed(range(position)):
        route = valid_route(commands[before])
        if route is not None and route.name in _TRANSACTION_MARKS:
            if route.name != b"MULTI":
                break
            position = before
    taken = commands[position:]
    del commands[position:]
    return taken


def _needs_cluster(spec: CommandSpec) -> bool:
    """Whether a command would wait for the cluster, and might run once the node is admitted."""
    return spec.handler is None or Trait.NEEDS_CLUSTER in spec.traits


def refuse_forbidden(
    connection: ClientConnection, commands: list[list[bytes]], first: int = 0
) -> int:
    """Refuse the commands that the user may not execute, from `commands[first]` on.

    Returns where the check stopped, since commands after a login may belong to another user. Logins
    inside a transaction are refused, because they could try many passwords at once.
    """
    user = connection.user
    if not connection.is_restricted:
        return len(commands)
    is_transaction = connection.queued is not None
    for position in range(first, len(commands)):
        command = commands[position]
        route = valid_route(command)
        if route is None:
            continue
        if is_transaction and route.name in _LOGINS:
            commands[position] = _NO_LOGIN
            continue
        if is_transaction and route.name == b"EXEC":
            is_transaction = False
            continue  # see `execute_queued`: a forbidden EXEC discards the transaction
        forbidden = why_forbidden(user, route.spec, command)
        if forbidden is not None:
            commands[position] = RefusedCommand(f"-NOPERM {forbidden.text}")
            context = b"multi" if is_transaction else b"toplevel"
            log_refusal(connection, forbidden.reason, forbidden.about, user.name, context)
        elif route.name in _LOGINS or route.name == b"RESET":
            return position + 1
        elif route.name in _TRANSACTION_MARKS:
            is_transaction = route.name == b"MULTI"
    return len(commands)


def take_paused(commands: list[list[bytes]], pause: ClientPause) -> list[list[bytes]]:
    """Remove and return the first command that has to wait for the end of a pause, and the rest."""
    for position, command in enumerate(commands):
        route = valid_route(command)
        if route is None:
            continue
        runs_others = route.spec.group == "scripting" or route.name == b"EXEC"
        if pause.is_for_growth and not (runs_others or "denyoom" in route.spec.flags):
            continue
        if (
            pause.holds_all
            or route.is_write
            or "write" in route.spec.flags
            or route.name in _REPLICATED
        ):
            return take_from(commands, position)
    return []

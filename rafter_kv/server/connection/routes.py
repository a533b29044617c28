"""The command table, in a form for fast lookup by connections."""

from __future__ import annotations

import sys
from collections.abc import Container
from typing import TYPE_CHECKING, Final, TypeAlias

from rafter_kv.data.command_spec import CommandSpec, Routing, Trait
from rafter_kv.server.commands.local_command import Handler, find_subcommand
from rafter_kv.server.commands.table import COMMANDS, commands_with

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

Route: TypeAlias = tuple[bytes, int, int, int, bool, CommandSpec, bool]
"""(name, least and most arguments with the name, position of the one key or 0, is_write, spec,
whether its reply may be large)."""

_RETURNS_DATA: Final = Trait.DROPPABLE_REPLY | Trait.TAKES_VALUE | Trait.MULTI_POP | Trait.LIST_MOVE


def find_route(name: bytes) -> Route | None:
    """Return the route of a name in any case; `ROUTES` holds the usual ones."""
    return ROUTES.get(name.upper())


def _route(spec: CommandSpec) -> Route:
    least = abs(spec.arity)
    most = least if spec.arity > 0 else sys.maxsize
    key_position = spec.first_key if spec.routing is Routing.KEY else 0
    return spec.name, least, most, key_position, spec.is_write, spec, _may_reply_much(spec)


def _may_reply_much(spec: CommandSpec) -> bool:
    """Return whether a command counts against the window. For SET, its options decide."""
    if not spec.is_write:
        return Trait.INDEPENDENT not in spec.traits
    returns_fields = spec.name in (b"HGETDEL", b"HGETEX")
    returns_data = bool(spec.traits & _RETURNS_DATA) and spec.name != b"SET"
    return returns_data or returns_fields or spec.blocking is not None or spec.group == "scripting"


ROUTES: Final[dict[bytes, Route]] = {
    name: _route(spec)
    for spec in COMMANDS.values()
    for name in (spec.name, spec.name.lower(), spec.name.capitalize())
}


def _restricted(allowed: Container[bytes], refuse: Handler) -> dict[bytes, Route]:
    """Return routes by canonical name, where `refuse` answers all but the allowed commands."""
    refusal = CommandSpec(name=b"", arity=-1, handler=refuse)
    return {
        name: ROUTES[name]
        if name in allowed
        else (name, *ROUTES[name][1:3], 0, False, refusal, False)
        for name in COMMANDS
    }


# -- before a client has logged in


def _refuse(_connection: ClientConnection, _command: list[bytes]) -> Result:
    return "-NOAUTH Authentication required."


_ROUTES_BEFORE_LOGIN: Final = _restricted(
    {name for name, spec in COMMANDS.items() if "no_auth" in spec.flags}, _refuse
)


def find_route_before_login(name: bytes) -> Route | None:
    """Return the route of a name in any case for a client that has yet to log in.

    Every command has a route here, so that `find_route` is not asked for it.
    """
    return _ROUTES_BEFORE_LOGIN.get(name.upper())


# -- while a client of version 2 has subscriptions: it could not tell a reply from a message

_COMMANDS_WHILE_SUBSCRIBED: Final = commands_with(Trait.SUBSCRIBES | Trait.WHILE_SUBSCRIBED)


def _refuse_subscribed(_connection: ClientConnection, command: list[bytes]) -> Result:
    spec = find_subcommand(COMMANDS[command[0]], command)
    if isinstance(spec, str):
        return spec
    return (
        f"-ERR Can't execute '{spec.name.decode().lower()}': only (P|S)SUBSCRIBE / "
        "(P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
    )


_ROUTES_WHILE_SUBSCRIBED: Final = _restricted(_COMMANDS_WHILE_SUBSCRIBED, _refuse_subscribed)


def find_route_while_subscribed(name: bytes) -> Route | None:
    """Return the route of a name, in any case, for a subscribed RESP2 client."""
    return _ROUTES_WHILE_SUBSCRIBED.get(name.upper())


def counted_name(route: Route, command: list[bytes]) -> bytes:
    """Return a command's name for the statistics, including its subcommand."""
    name, subcommands = route[0], route[5].subcommands
    if not subcommands or len(command) == 1:
        return name
    full_name = name + b"|" + command[1].upper()
    return next((part.name for part in subcommands if part.name == full_name), b"")

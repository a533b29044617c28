"""The decorator for server commands, which the connection answers itself, and subcommand dispatch.

It works like the one for data commands; see `rafter_kv.data.commands.declare`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Final, TypeAlias

from rafter_kv.data.command_spec import CommandSpec, Trait
from rafter_kv.data.commands.declare import Declarations
from rafter_kv.resp.reply_encoding import error_text
from rafter_kv.results import Arguments, wrong_arity
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING
from rafter_kv.slots import slot_of

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

Handler: TypeAlias = "Callable[[ClientConnection, list[bytes]], Result]"
"""Runs on the connection: (connection, arguments with the name at [0]) -> result."""

QUOTED_BYTES_MAX: Final = 128

# Flags, as COMMAND reports them.
ANYTIME: Final = ("loading", "stale")
FAST: Final = (*ANYTIME, "fast")
NO_SCRIPT: Final = ("noscript", *ANYTIME)
ADMIN: Final = ("admin", *NO_SCRIPT)

_STANDALONE: Final = (
    "-ERR This instance has cluster support disabled. For cluster clients, run "
    "CONFIG SET announce-mode cluster, or set client.announce_mode on each node"
)
"""Clients look for the start, which is from Redis. JuiceFS takes any error with the words
"cluster mode" as the sign of a cluster."""
_MODE_UNKNOWN: Final = "-CLUSTERDOWN No Raft leader has sent this node the cluster's settings"

REGISTRY: Final[dict[bytes, CommandSpec]] = {}
"""`table.COMMANDS`, for the handlers of COMMAND and ACL, which that module imports."""


def bind_handler(spec: CommandSpec, handler: Handler) -> CommandSpec:
    """Give a server command its handler, behind the checks that its declaration asks for."""
    if Trait.CLUSTER_MODE not in spec.traits:
        return replace(spec, handler=handler)

    def checked(connection: ClientConnection, command: list[bytes]) -> Result:
        front_end = connection.front_end
        if front_end.limits.announced_mode == "cluster":
            return handler(connection, command)
        return _MODE_UNKNOWN if front_end.clients.awaits_users else _STANDALONE

    return replace(spec, handler=checked)


server_commands = Declarations(CommandSpec, bind_handler).with_defaults
"""Returns the decorator for a module of server commands."""


def with_subcommands(container: CommandSpec, subcommands: Sequence[CommandSpec]) -> CommandSpec:
    """Return a container that dispatches to these subcommands and to a generated HELP.

    A subcommand without a handler has one key and is executed by that key's group.
    The container's own handler, if any, answers the bare command.
    """
    name, handler = container.name.decode(), container.handler
    first = f"{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"
    lines = (first, *container.help, "HELP", "    Prints this help.")
    help_spec = CommandSpec(
        container.name + b"|HELP", 2, ANYTIME, max(container.since, "5.0.0"),
        "Returns helpful text about the different subcommands.", group=container.group,
        level=container.level, categories=container.categories,
        handler=lambda *_: [f"+{line}" for line in lines],
    )  # fmt: skip
    specs = (*subcommands, help_spec)
    by_name = {spec.name.partition(b"|")[2]: spec for spec in specs}
    level = max(spec.level for spec in specs)

    def answer(connection: ClientConnection, command: list[bytes]) -> Result:
        if len(command) == 1:
            return handler(connection, command) if handler else wrong_arity(container.name)
        spec = by_name.get(command[1].upper())
        if spec is None:
            return unknown_subcommand(name, command[1])
        if not spec.accepts(len(command)):
            return wrong_arity(spec.name)
        if spec.handler is None:
            return _ask_group(connection, spec, command)
        return spec.handler(connection, command)

    def find(command: Arguments) -> CommandSpec:
        spec = by_name.get(command[1].upper()) if len(command) > 1 else None
        return spec if spec is not None and spec.accepts(len(command)) else container

    has_keys = any(spec.first_key for spec in specs)
    return replace(
        container,
        complexity="Depends on subcommand.",
        find_keys=(lambda command: find(command).key_positions(command)) if has_keys else None,
        level=level,
        find_level=lambda command: max(level, find(command).needed_level(command)),
        handler=answer,
        subcommands=specs,
    )


def _ask_group(connection: ClientConnection, spec: CommandSpec, command: list[bytes]) -> Result:
    """Have the group of the key execute a subcommand, under its full name."""
    slot, position = connection.own_slot(), connection.current_position
    groups = connection.groups
    command[0] = spec.name
    group = groups.group_by_slot[slot_of(command[spec.first_key])]
    groups.submit(group, command, spec.is_write, slot, position)
    return PENDING


def find_subcommand(spec: CommandSpec, command: list[bytes]) -> CommandSpec | str:
    """Return the subcommand that a command names, `spec` if it names none, or why it is wrong."""
    if not spec.subcommands or len(command) == 1:
        return spec
    name = spec.name + b"|" + command[1].upper()
    found = next((part for part in spec.subcommands if part.name == name), None)
    if found is None:
        return unknown_subcommand(spec.name.decode(), command[1])
    return found if found.accepts(len(command)) else wrong_arity(name)


def quoted(argument: bytes) -> str:
    """Return the part of a client's bytes that Redis would quote in an error: 128, or to a NUL."""
    return error_text(argument[:QUOTED_BYTES_MAX].partition(b"\0")[0])


def unknown_subcommand(name: str, subcommand: bytes) -> str:
    """Return Redis's answer to a subcommand that a container does not have."""
    return f"-ERR unknown subcommand '{quoted(subcommand)}'. Try {name} HELP."


def unknown_command(command: list[bytes]) -> str:
    """Return Redis's error for an unknown command, quoting its first arguments."""
    arguments = ""
    length = 0
    for argument in command[1:]:
        if length >= QUOTED_BYTES_MAX:
            break
        part = argument[: QUOTED_BYTES_MAX - length].partition(b"\0")[0]
        length += len(part) + 3
        arguments += f"'{error_text(part)}' "
    name = quoted(command[0])
    return f"-ERR unknown command '{name}', with args beginning with: {arguments}"

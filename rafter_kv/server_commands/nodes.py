"""RAFTER.NODE and RAFTER.RESHARD: changes of the cluster's nodes, replicas and groups."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.front_end.reply_slot import PENDING
from rafter_kv.results import SYNTAX_ERROR
from rafter_kv.server_commands.local_command import container, local

if TYPE_CHECKING:
    from rafter_kv.command_spec import CommandSpec
    from rafter_kv.front_end.front_end import ClientConnection
    from rafter_kv.results import Result

_HELP: Final = (
    "ADD <host:port>",
    "    Let a new node join, which other nodes will reach at this address.",
    "DRAIN <id> [FORCE]",
    "    Move all replicas of a node to others; it stays a node.",
    "SERVE <id>",
    "    Let a node have replicas again.",
    "REMOVE <id> [FORCE]",
    "    Move all replicas of a node to others, and take it out of the cluster.",
    "TOKEN <id>",
    "    Return the token of a node, and nodes to join, as ADD does.",
    "REPLICATION <count> [FORCE]",
    "    Let each group have this many replicas.",
    "BACKUP <unix-time-milliseconds>",
    "    Record the time of a complete backup, for monitoring.",
)
_ADMIN: Final = ("admin", "noscript", "loading", "stale")


def _change(connection: ClientConnection, command: list[bytes]) -> Result:
    is_forced = len(command) == 4 and command[3].upper() == b"FORCE"
    if len(command) > 3 and not is_forced:
        return SYNTAX_ERROR
    slot, position = connection.own_slot(), connection.current_position
    action, argument = command[1].decode().lower(), command[2].decode("utf-8", "replace")
    connection.front_end.request_node_change(action, argument, is_forced, slot, position)
    return PENDING


def _reshard(connection: ClientConnection, command: list[bytes]) -> Result:
    slot = connection.own_slot()
    connection.front_end.request_resharding(command[1:], slot, connection.current_position)
    return PENDING


def _subcommand(name: str, summary: str) -> CommandSpec:
    arity = -3 if name in ("DRAIN", "REMOVE", "REPLICATION") else 3
    return local(f"RAFTER.NODE|{name}", arity, _change, summary, since="7.2.4", flags=_ADMIN)


SPECS: Final[tuple[CommandSpec, ...]] = (
    container(
        "RAFTER.NODE",
        "A container for commands that change the nodes of the cluster.",
        _HELP,
        (
            _subcommand("ADD", "Lets a new node join; returns its id, its token and whom to join."),
            _subcommand("BACKUP", "Records the time of a complete backup, for monitoring."),
            _subcommand("DRAIN", "Moves all replicas of a node to others."),
            _subcommand("SERVE", "Lets a node that was drained have replicas again."),
            _subcommand("REMOVE", "Drains a node, and takes it out of the cluster."),
            _subcommand("TOKEN", "Returns the id of a node, its token and whom to join."),
            _subcommand("REPLICATION", "Lets each group have this many replicas."),
        ),
        since="7.2.4",
    ),
    local(
        "RAFTER.RESHARD",
        -2,
        _reshard,
        "Moves slots between groups, or returns the progress of that.",
        since="7.2.4",
        flags=_ADMIN,
        differs="See [operations](operations.md#resharding).",
    ),
)

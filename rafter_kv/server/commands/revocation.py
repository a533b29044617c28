"""Checks permissions again for commands that outlast their first check.

These are queued and blocked commands, subscriptions, MONITOR, MIGRATE and SYNC. All of them have
canonical names and a valid number of arguments.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_core.features import EFFECTS_LEVEL
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.scripts import RUNNING_SCRIPTS
from rafter_kv.results import CommandError
from rafter_kv.server.commands.client_line import log_refusal
from rafter_kv.server.commands.local_command import REGISTRY
from rafter_kv.server.commands.permissions import Forbidden, why_forbidden
from rafter_kv.server.front_end.message_hub import CHANNEL, PATTERN, SHARD_CHANNEL

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection

_RULES_CHANGED: Final = (
    "-NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC "
    "call. This command is no longer allowed for the following reason: no permission to "
)
_REASONS: Final = {
    b"command": "execute the command or subcommand",
    b"key": "touch the specified keys",
    b"channel": "access one of the channels used as arguments",
}
_SUBSCRIBE: Final = {CHANNEL: b"SUBSCRIBE", PATTERN: b"PSUBSCRIBE", SHARD_CHANNEL: b"SSUBSCRIBE"}


def recheck(
    connection: ClientConnection, command: list[bytes], context: bytes = b"toplevel"
) -> Forbidden | None:
    """Return why the user may not execute a command now, and record that in ACL LOG."""
    user = connection.user
    forbidden = why_forbidden(user, REGISTRY[command[0]], command) if user.is_restricted else None
    if forbidden is not None:
        log_refusal(connection, forbidden.reason, forbidden.about, user.name, context)
    return forbidden


def require_permission(connection: ClientConnection, command: list[bytes]) -> None:
    """Raise CommandError if the user may not execute a command now."""
    if forbidden := recheck(connection, command):
        raise CommandError(f"-NOPERM {forbidden.text}")


def revoked_commands(connection: ClientConnection, queued: list[list[bytes]]) -> dict[int, str]:
    """Return the errors, by position, of the commands that could no longer be queued."""
    errors: dict[int, str] = {}
    checks_scripts = connection.front_end.feature_level >= EFFECTS_LEVEL
    for position, command in enumerate(queued if connection.user.is_restricted else ()):
        is_unchecked_script = command[0] in RUNNING_SCRIPTS and not checks_scripts
        if forbidden := recheck(connection, command, b"multi"):
            errors[position] = _RULES_CHANGED + _REASONS[forbidden.reason]
        elif is_unchecked_script or Trait.LOGS_IN in REGISTRY[command[0]].traits:
            errors[position] = _RULES_CHANGED + _REASONS[b"command"]
    return errors


def may_listen(connection: ClientConnection) -> bool:
    """Return whether the user could repeat the connection's subscriptions and MONITOR."""

    def allows(name: bytes, *arguments: bytes) -> bool:
        return why_forbidden(connection.user, REGISTRY[name], [name, *arguments]) is None

    subscriptions = connection.subscriptions
    for kind, names in enumerate(() if subscriptions is None else subscriptions.names):
        command = _SUBSCRIBE[kind]
        # Different selectors may allow different channels.
        if not (allows(command, *names) or all(allows(command, name) for name in names)):
            return False
    return connection not in connection.front_end.clients.watch.monitors or allows(b"MONITOR")

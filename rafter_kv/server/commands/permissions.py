"""Which commands a user may execute, with which keys and channels."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Final, NamedTuple

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import pages_of
from rafter_kv.data.command_spec import Access, Trait
from rafter_kv.resp.reply_encoding import error_text
from rafter_kv.results import CommandError
from rafter_kv.server.commands.client_line import log_refusal
from rafter_kv.server.commands.local_command import REGISTRY, find_subcommand
from rafter_kv.server.front_end.acl.user import READ, READ_WRITE, WRITE
from rafter_kv.server.front_end.message_hub import CHANNEL, CHANNEL_KINDS, PATTERN, SHARD_CHANNEL

if TYPE_CHECKING:
    from rafter_kv.data.command_spec import CommandSpec
    from rafter_kv.server.front_end.acl.user import User
    from rafter_kv.server.front_end.front_end import ClientConnection

_PERMISSIONS: Final = {"": 0, "R": READ, "W": WRITE, "RW": READ_WRITE}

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


class Forbidden(NamedTuple):
    """A permission failure. `reason` is command, key or channel, and `about` names it."""

    reason: bytes
    about: bytes
    text: str


def why_forbidden(user: User, spec: CommandSpec, command: list[bytes]) -> Forbidden | None:
    """Return why a user may not execute a command, in the words of Redis; None if it may.

    The arity must be valid. An unknown subcommand gets its own error.
    """
    found = find_subcommand(spec, command)
    if isinstance(found, str) or "no_auth" in found.flags:
        return None
    forbidden = _check(user, found, command)
    for selector in user.selectors:
        if forbidden is None:
            break
        other = _check(selector, found, command)
        if other is None or forbidden.reason == b"command":
            forbidden = other
    return forbidden


def checking(user: User, spec: CommandSpec, command: list[bytes]) -> Incremental[Forbidden | None]:
    """Do as `why_forbidden`, incrementally."""
    found = find_subcommand(spec, command)
    if isinstance(found, str) or "no_auth" in found.flags:
        return None
    forbidden: Forbidden | None = None
    for permissions in (user, *user.selectors):
        for part, words in _in_pages(found, command):
            other = _check(permissions, part, words)
            yield STEPS_PER_SLICE
            if other is not None:
                break
        else:
            return None
        if forbidden is None or forbidden.reason == b"command":
            forbidden = other
    return forbidden


def _in_pages(spec: CommandSpec, command: list[bytes]) -> Iterator[tuple[CommandSpec, list[bytes]]]:
    """Yield commands with a few keys or channels each, which need the same permissions."""
    positions = spec.key_positions(command)
    if Trait.SUBSCRIBES in spec.traits:
        for channels in pages_of(command[1:]):
            yield spec, [*command[:2], *channels]
    elif len(positions) > STEPS_PER_SLICE:
        for page in pages_of(positions):
            yield _with_keys_at(spec, [positions[0], *page[page[0] == positions[0] :]]), command
    else:
        yield spec, command


def _with_keys_at(spec: CommandSpec, positions: list[int]) -> CommandSpec:
    return replace(spec, find_keys=lambda _: positions)


def _check(user: User, found: CommandSpec, command: list[bytes]) -> Forbidden | None:
    """Check a command against one set of permissions."""
    allowed = user.commands
    if not (
        allowed is None
        or found.name in allowed
        or (len(command) > 1 and b"%b %b" % (found.name, command[1].lower()) in allowed)
    ):
        name = found.name.lower()
        text = (
            f"User {error_text(user.name)} has no permissions to run the '{name.decode()}' command"
        )
        return Forbidden(b"command", name, text)
    if found.group == "pubsub":
        channel = _forbidden_channel(user, found, command)
        if channel is not None:
            return Forbidden(b"channel", channel, "No permissions to access a channel")
        return None
    key = _forbidden_key(user, found, command)
    return None if key is None else Forbidden(b"key", key, "No permissions to access a key")


def key_access(spec: CommandSpec, command: list[bytes]) -> tuple[int, int]:
    """Return the permissions that a command needs for its first key, and for the others."""
    access = spec.access or (Access.READ if "readonly" in spec.flags else Access.READ_WRITE)
    first, others = (access if isinstance(access, Access) else access(command)).value
    return _PERMISSIONS[first], _PERMISSIONS[others]


def _forbidden_key(user: User, spec: CommandSpec, command: list[bytes]) -> bytes | None:
    matches = user.matches_key
    if matches is None:
        return None
    if spec.find_patterns is not None:
        # The keys of a SORT pattern are not known in advance.
        for position in spec.find_patterns(command):
            return command[position]
    if user.limited_patterns and spec.key_step > 1 and callable(spec.access):
        for at in spec.key_positions(command):  # each key is judged by its own arguments
            own = [command[0], *command[at : at + spec.key_step]]
            if not matches(command[at], key_access(spec, own)[0]):
                return command[at]
        return None
    access, later_access = key_access(spec, command) if user.limited_patterns else (0, 0)
    for key in spec.keys(command):
        if not matches(key, access):
            return key
        access = later_access
    return None


def _forbidden_channel(user: User, spec: CommandSpec, command: list[bytes]) -> bytes | None:
    matches = user.matches_channel
    if matches is None:
        return None
    if spec.name == b"PSUBSCRIBE":
        return next((each for each in command[1:] if each not in user.channels), None)
    if spec.name in CHANNEL_KINDS:
        return None if matches(command[1]) else command[1]
    channels = command[1:] if Trait.SUBSCRIBES in spec.traits else []
    return next((each for each in channels if not matches(each)), None)


def recheck(
    connection: ClientConnection, command: list[bytes], context: bytes = b"toplevel"
) -> Forbidden | None:
    """Return why the user may not execute a command now, and record that in ACL LOG.

    For commands that outlast their first check: queued and blocked ones, subscriptions, MONITOR,
    MIGRATE and SYNC. All of them have canonical names and a valid number of arguments.
    """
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
    for position, command in enumerate(queued if connection.is_restricted else ()):
        if forbidden := recheck(connection, command, b"multi"):
            errors[position] = _RULES_CHANGED + _REASONS[forbidden.reason]
        elif Trait.LOGS_IN in REGISTRY[command[0]].traits:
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

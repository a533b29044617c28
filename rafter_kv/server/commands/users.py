"""ACL: the users and their permissions."""

from __future__ import annotations

import time
from secrets import token_hex
from typing import TYPE_CHECKING, Any, Final

from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.resp.marked_values import SetReply
from rafter_kv.results import NOT_AN_INTEGER, OK, unfit_subcommand, wrong_arity
from rafter_kv.server.commands.command import all_categories, categories_of, find
from rafter_kv.server.commands.local_command import (
    ADMIN,
    NO_SCRIPT,
    REGISTRY,
    find_subcommand,
    quoted,
    server_commands,
)
from rafter_kv.server.commands.long_handlers import ask_shards, incremental
from rafter_kv.server.commands.permissions import checking
from rafter_kv.server.commands.user_rules import ListedUsers, described, flags_of
from rafter_kv.server.front_end.acl.refusal_log import Refusal
from rafter_kv.server.front_end.acl.user import DEFAULT_USER, EVERYTHING, User
from rafter_kv.server.front_end.monitoring.command_watch import FORGET_REFUSALS, REFUSALS

if TYPE_CHECKING:
    from rafter_core.slices import Incremental
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

_LOG_ENTRIES: Final = 10
"""The default count of ACL LOG."""
_SECRET_BITS: Final = 256
_SECRET_BITS_MAX: Final = 4096

local: Final = server_commands(group="server")


@local(b"ACL|WHOAMI", 2, NO_SCRIPT, "6.0.0", "Returns the user of the connection.")
def _whoami(connection: ClientConnection, _command: list[bytes]) -> Result:
    return connection.user.name


def _default(connection: ClientConnection) -> User:
    """Return the default user, without its passwords."""
    front_end = connection.front_end
    default = EVERYTHING._replace(needs_no_password=front_end.password is None)
    return front_end.clients.users.get(DEFAULT_USER, default)._replace(passwords=())


def _find(connection: ClientConnection, name: bytes) -> User | None:
    users = connection.front_end.clients.users
    return _default(connection) if name == DEFAULT_USER else users.get(name)


@local(b"ACL|USERS", 2, ADMIN, "6.0.0", "Lists all users.")
def _users(connection: ClientConnection, _command: list[bytes]) -> Result:
    return [*sorted({*connection.front_end.clients.users, DEFAULT_USER})]


@local(b"ACL|LIST", 2, ADMIN, "6.0.0", "Lists all users with their ACL rules.",
       differs="Does not show the password of the default user.")  # fmt: skip
def _list(connection: ClientConnection, _command: list[bytes]) -> Result:
    users = connection.front_end.clients.users
    if isinstance(users, ListedUsers):
        lines = {**users.lines}
    else:
        lines = {name: described(user) for name, user in users.items()}
    lines[DEFAULT_USER] = described(_default(connection))
    return [lines[name] for name in sorted(lines)]


@local(b"ACL|GETUSER", 3, ADMIN, "6.0.0", "Returns the ACL rules of a user.",
       differs="Does not show the password of the default user.")  # fmt: skip
def _get_user(connection: ClientConnection, command: list[bytes]) -> Result:
    user = _find(connection, command[2])
    if user is None:
        return None
    return {
        b"flags": SetReply(flags_of(user)),
        b"passwords": [*user.passwords],
        **_permissions(user),
        b"selectors": [_permissions(selector) for selector in user.selectors],
    }


def _permissions(user: User) -> dict[Result, Result]:
    return {
        b"commands": b" ".join(user.rules),
        b"keys": b" ".join(user.key_rules),
        b"channels": b" ".join(b"&" + channel for channel in user.channels),
    }


@local(b"ACL|GENPASS", -2, NO_SCRIPT, "6.0.0", "Returns a random password.")
def _generate_password(_connection: ClientConnection, command: list[bytes]) -> Result:
    if len(command) > 3:
        return unfit_subcommand("ACL", command[1])
    bits = parse_integer(command[2]) if len(command) == 3 else _SECRET_BITS
    if bits is None:
        return NOT_AN_INTEGER
    if not 0 < bits <= _SECRET_BITS_MAX:
        return (
            "-ERR ACL GENPASS argument must be the number of bits for the output password, a "
            f"positive number up to {_SECRET_BITS_MAX}"
        )
    digits = (bits + 3) // 4
    return token_hex(digits)[:digits].encode()


@local(b"ACL|LOG", -2, ADMIN, "6.0.0", "Returns recent ACL denials.")
def _log(connection: ClientConnection, command: list[bytes]) -> Result:
    """ACL LOG [count | RESET]: the denials, newest first."""
    if len(command) > 3:
        return unfit_subcommand("ACL", command[1])
    if len(command) == 3 and command[2].upper() == b"RESET":
        return ask_shards(connection, [FORGET_REFUSALS], lambda _answers: OK)
    count = parse_integer(command[2]) if len(command) == 3 else _LOG_ENTRIES
    if count is None:
        return NOT_AN_INTEGER

    def join(answers: list[Any]) -> Result:
        entries = [Refusal(*fields) for answer in answers for fields in answer]
        entries.sort(key=lambda entry: (entry.updated_ms, entry.number), reverse=True)
        now_ms = time.time_ns() // 1_000_000
        return [_entry(entry, now_ms) for entry in entries[: max(0, count)]]

    return ask_shards(connection, [REFUSALS], join)


def _entry(entry: Refusal, now_ms: int) -> Result:
    return {
        b"count": entry.count,
        b"reason": entry.reason,
        b"context": entry.context,
        b"object": entry.about,
        b"username": entry.user,
        b"age-seconds": max(0, now_ms - entry.created_ms) / 1000,
        b"client-info": entry.client,
        b"entry-id": entry.number,
        b"timestamp-created": entry.created_ms,
        b"timestamp-last-updated": entry.updated_ms,
    }


@local(b"ACL|CAT", -2, NO_SCRIPT, "6.0.0", "Lists the categories, or commands of one.")
def _list_categories(_connection: ClientConnection, command: list[bytes]) -> Result:
    if len(command) > 3:
        return unfit_subcommand("ACL", command[1])
    if len(command) == 2:
        return [category.encode() for category in all_categories()]
    category = command[2].lower().decode("utf-8", "replace")
    if category not in all_categories():
        return f"-ERR Unknown category '{quoted(command[2])}'"
    specs = [part for spec in REGISTRY.values() for part in (spec, *spec.subcommands)]
    return [spec.name.lower() for spec in specs if category in categories_of(spec)]


@local(b"ACL|DRYRUN", -4, ADMIN, "7.0.0", "Checks whether a user may execute a command.")
@incremental
def _dry_run(connection: ClientConnection, command: list[bytes]) -> Incremental[Result]:
    """ACL DRYRUN user command …: whether the command is well formed and allowed."""
    user = _find(connection, command[2])
    if user is None:
        return f"-ERR User '{quoted(command[2])}' not found"
    inner = command[3:]
    spec = None if b"|" in inner[0] else find(REGISTRY, inner[0])
    found = None if spec is None else find_subcommand(spec, inner)
    if spec is None:
        return f"-ERR Command '{quoted(inner[0])}' not found"
    if isinstance(found, str):
        return found
    if not spec.accepts(len(inner)):
        return wrong_arity(spec.name)
    forbidden = yield from checking(user, spec, inner)
    return OK if forbidden is None else forbidden.text.encode("utf-8", "surrogateescape")


_HELP: Final = (
    "CAT [<category>]",
    "    List all commands that belong to <category>, or all command categories",
    "    when no category is specified.",
    "DELUSER <username> [<username> ...]",
    "    Delete a list of users.",
    "DRYRUN <username> <command> [<arg> ...]",
    "    Returns whether the user can execute the given command without executing the command.",
    "GETUSER <username>",
    "    Get the user's details.",
    "GENPASS [<bits>]",
    "    Generate a secure 256-bit user password. The optional `bits` argument can",
    "    be used to specify a different size.",
    "LIST",
    "    Show users details in config file format.",
    "LOAD",
    "    Reload users from the ACL file.",
    "LOG [<count> | RESET]",
    "    Show the ACL log entries.",
    "SAVE",
    "    Save the current config to the ACL file.",
    "SETUSER <username> <attribute> [<attribute> ...]",
    "    Create or modify a user with the specified attributes.",
    "USERS",
    "    List all the registered usernames.",
    "WHOAMI",
    "    Return the current connection username.",
)
local.container(b"ACL", "6.0.0", "access control", _HELP, Trait.NEEDS_CLUSTER)

"""CLIENT KILL: close connections of this shard."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.costs import CHANGE_COST, Incremental
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.results import OK, SYNTAX_ERROR
from rafter_kv.server.commands.client_queries import CLIENT_TYPES, KILL_CLIENTS
from rafter_kv.server.commands.every_shard import ask_shards
from rafter_kv.server.commands.local_command import ADMIN, quoted, server_commands
from rafter_kv.server.commands.long_handlers import incremental
from rafter_kv.server.front_end.acl.user import DEFAULT_USER

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

local: Final = server_commands(group="connection")


@local(b"CLIENT|KILL", -3, ADMIN, "2.4.0", "Closes connections.",
       "O(N) where N is the number of client connections.",
       differs="Commands that were already received are still answered.")  # fmt: skip
@incremental
def _client_kill(connection: ClientConnection, command: list[bytes]) -> Incremental[Result]:
    """CLIENT KILL address, or CLIENT KILL with filters, all of which must fit."""
    if len(command) == 3:
        query = [KILL_CLIENTS, connection.client_id, False, [(b"ADDR", command[2])]]
        return ask_shards(
            connection, query, lambda closed: OK if any(closed) else "-ERR No such client"
        )
    if len(command) % 2:
        return SYNTAX_ERROR
    wanted: dict[bytes, dict[bytes, None]] = {}
    skips_own = True
    for word, value in zip(command[2::2], command[3::2], strict=True):
        yield CHANGE_COST
        option = word.upper()
        if option == b"SKIPME" and value.lower() in (b"yes", b"no"):
            skips_own = value.lower() == b"yes"
            continue
        if option not in (b"ID", b"TYPE", b"ADDR", b"LADDR", b"USER", b"MAXAGE"):
            return SYNTAX_ERROR
        error = _refuse(connection, option, value)
        if error is not None:
            return error
        values = wanted.setdefault(option, {})
        if option == b"MAXAGE":
            wanted[option] = {max([value, *values], key=int): None}
        elif len(values) < 2:  # no client fits two values
            values[value.lower() if option == b"TYPE" else value] = None
    filters = [(option, value) for option, values in wanted.items() for value in values]
    return ask_shards(connection, [KILL_CLIENTS, connection.client_id, skips_own, filters], sum)


def _refuse(connection: ClientConnection, option: bytes, value: bytes) -> str | None:
    """Return the error for an invalid option value, if any."""
    if option == b"ID":
        number = parse_integer(value)
        return "-ERR client-id should be greater than 0" if number is None or number < 1 else None
    if option == b"MAXAGE":
        seconds = parse_integer(value)
        if seconds is None:
            return "-ERR maxage is not an integer or out of range"
        return "-ERR maxage should be greater than 0" if seconds < 1 else None
    if option == b"TYPE":
        return refuse_type(value)
    users = connection.front_end.clients.users
    if option == b"USER" and value != DEFAULT_USER and value not in users:
        return f"-ERR No such user '{quoted(value)}'"
    return None


def refuse_type(value: bytes) -> str | None:
    """Return the error for an unknown client type, if any."""
    return None if value.lower() in CLIENT_TYPES else f"-ERR Unknown client type '{quoted(value)}'"


HELP: Final = (
    "KILL <ip:port>",
    "    Kill connection made from <ip:port>.",
    "KILL <option> <value> [<option> <value> [...]]",
    "    Kill connections. Options are:",
    "    * ADDR (<ip:port>|<unixsocket>:0)",
    "      Kill connections made from the specified address",
    "    * LADDR (<ip:port>|<unixsocket>:0)",
    "      Kill connections made to specified local address",
    "    * TYPE (NORMAL|MASTER|REPLICA|PUBSUB)",
    "      Kill connections by type.",
    "    * USER <username>",
    "      Kill connections authenticated by <username>.",
    "    * MAXAGE <maxage>",
    "      Kill connections older than the specified age.",
    "    * SKIPME (YES|NO)",
    "      Skip killing current connection (default: yes).",
)

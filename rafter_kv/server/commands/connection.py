"""Commands about connections: the protocol, name and login of one's own, and CLIENT."""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING, Any, Final

from rafter_core.slices import Incremental
from rafter_kv.costs import CHANGE_COST, pages_of
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.declare import ALL_SUCCEEDED, EVERY_SHARD, VARIES
from rafter_kv.data.commands.rename import parse_database
from rafter_kv.resp.marked_values import Encoded, Verbatim
from rafter_kv.results import NOT_AN_INTEGER, OK, SYNTAX_ERROR, CommandError
from rafter_kv.server.commands import tracking
from rafter_kv.server.commands.authentication import (
    is_denied,
    log_in,
    unless_denied,
    user_without_login,
)
from rafter_kv.server.commands.client_line import client_line
from rafter_kv.server.commands.client_queries import (
    CLIENT_TYPES,
    KILL_CLIENTS,
    LIST_CLIENTS,
    UNBLOCK_CLIENT,
)
from rafter_kv.server.commands.local_command import (
    ADMIN,
    FAST,
    NO_SCRIPT,
    quoted,
    server_commands,
)
from rafter_kv.server.commands.long_handlers import ask_shards, incremental
from rafter_kv.server.commands.modules import module_list
from rafter_kv.server.commands.replication import refuse_timeout
from rafter_kv.server.front_end.acl.user import DEFAULT_USER, EVERYTHING
from rafter_kv.server.front_end.front_end import ALL_COMMANDS
from rafter_kv.server.front_end.in_flight.reply_slot import SilentSlot
from rafter_kv.server.front_end.monitoring.command_watch import PAUSE, SILENT, UNPAUSE
from rafter_kv.version import REDIS_VERSION

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

_NOT_LOGGED_IN: Final = (
    "-NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH "
    "<user> <pass> option can be used to authenticate the client and select the RESP protocol "
    "version at the same time"
)
_BAD_NAME: Final = "-ERR Client names cannot contain spaces, newlines or special characters."
_NAME_CHARACTERS: Final = bytes(range(33, 127))
_NAME_BYTES_MAX: Final = 1024
_LONG_NAME: Final = f"-ERR Client names cannot be longer than {_NAME_BYTES_MAX} bytes"
_BAD_ID: Final = "-ERR Invalid client ID"
_ALWAYS: Final = ("noscript", "loading", "stale", "fast", "no_auth", "allow_busy")

local: Final = server_commands(group="connection")


@local(b"PING", -1, ("fast",), "1.0.0", "Returns the server's liveliness response.",
       tips=(*EVERY_SHARD, *ALL_SUCCEEDED), traits=Trait.WHILE_SUBSCRIBED)  # fmt: skip
def _ping(connection: ClientConnection, command: list[bytes]) -> Result:
    if len(command) > 2:
        return "-ERR wrong number of arguments for 'ping' command"
    if connection.protocol == 2 and connection.is_subscribed:
        # In this state a client of version 2 takes nothing but arrays.
        return [b"pong", command[1] if len(command) == 2 else b""]
    return command[1] if len(command) == 2 else "+PONG"


@local(b"ECHO", 2, FAST, "1.0.0", "Returns the given string.")
def _echo(_connection: ClientConnection, command: list[bytes]) -> Result:
    return command[1]


@local(b"QUIT", -1, _ALWAYS, "1.0.0", "Closes the connection.",
       traits=Trait.ENDS_MULTI | Trait.WHILE_SUBSCRIBED)  # fmt: skip
def _quit(connection: ClientConnection, _command: list[bytes]) -> Result:
    connection.quit()
    return OK


@local(b"RESET", 1, _ALWAYS, "6.2.0", "Resets the connection.",
       traits=Trait.ENDS_MULTI | Trait.SETS_PROTOCOL | Trait.WHILE_SUBSCRIBED)  # fmt: skip
def _reset(connection: ClientConnection, _command: list[bytes]) -> Result:
    connection.protocol = 2
    connection.select(0)
    connection.readonly = False
    connection.discard()
    connection.name = b""
    connection.front_end.messages.forget(connection)
    connection.front_end.tracked_keys.end(connection.client_id, connection)
    connection.front_end.clients.watch.end_monitor(connection)
    _hear_again(connection)
    connection.user = EVERYTHING
    connection.choose_commands()
    user = user_without_login(connection.front_end)
    if user is None or is_denied(connection.front_end, connection.peer_address):
        connection.require_login()
    else:
        connection.accept_login(user)
    return "+RESET"


@local(b"HELLO", -1, _ALWAYS, "6.0.0", "Handshakes with the server.",
       traits=Trait.LOGS_IN | Trait.SETS_PROTOCOL)  # fmt: skip
@incremental
def _hello(connection: ClientConnection, command: list[bytes]) -> Incremental[Result]:
    may_yield = not connection.state.is_held  # in a MULTI, the next reply depends on it
    protocol = connection.protocol
    if len(command) > 1:
        if command[1] not in (b"2", b"3"):
            if parse_integer(command[1]) is None:
                return "-ERR Protocol version is not an integer or out of range"
            return "-NOPROTO unsupported protocol version"
        protocol = int(command[1])
    name = credentials = None
    at = 2
    while rest := command[at : at + 3]:
        if may_yield:
            yield CHANGE_COST
        option = rest[0].upper()
        if option == b"AUTH" and len(rest) > 2:
            credentials = rest[1:3]
            at += 3
        elif option == b"SETNAME" and len(rest) > 1:
            name = rest[1]
            refusal = _refuse_name(name)
            if refusal is not None:
                return refusal
            at += 2
        else:
            return f"-ERR Syntax error in HELLO option '{quoted(rest[0])}'"
    if credentials is not None:
        answer = log_in(connection, *credentials)
        if answer is not None:
            return answer
    if connection.state.must_log_in:
        return unless_denied(connection, _NOT_LOGGED_IN)
    connection.protocol = protocol
    connection.choose_commands()
    if name is not None:
        connection.name = name
    zone = connection.front_end.configuration().get("availability-zone")
    return {
        b"server": b"redis",
        b"version": REDIS_VERSION.encode(),
        b"proto": protocol,
        b"id": connection.client_id,
        b"mode": connection.front_end.limits.announced_mode.encode(),
        b"role": b"master",
        b"modules": module_list(),
        **({b"availability_zone": zone.encode()} if zone else {}),
    }


@local(b"SELECT", 2, FAST, "1.0.0", "Changes the selected database.",
       find_level=lambda command: 1 if command[1].strip(b"0") else 0)  # fmt: skip
def _select(connection: ClientConnection, command: list[bytes]) -> Result:
    try:
        number = parse_database(command[1])
    except CommandError as error:
        return error.line
    connection.select(number)
    return OK


@local(b"ASKING", 1, ("fast",), "3.0.0", "Accepted for compatibility.", group="cluster",
       categories=("connection",))  # fmt: skip
def _ok(_connection: ClientConnection, _command: list[bytes]) -> Result:
    return OK


@local(b"READONLY", 1, FAST, "3.0.0", "Allows reads from replicas.", group="cluster",
       categories=("connection",),
       differs="Remembered, and shown in `CLIENT LIST`; reads stay linearizable.")  # fmt: skip
def _readonly(connection: ClientConnection, _command: list[bytes]) -> Result:
    connection.readonly = True
    return OK


@local(b"READWRITE", 1, FAST, "3.0.0", "Undoes READONLY.", group="cluster",
       categories=("connection",))  # fmt: skip
def _readwrite(connection: ClientConnection, _command: list[bytes]) -> Result:
    connection.readonly = False
    return OK


# -- CLIENT


def _refuse_name(name: bytes) -> str | None:
    if name.translate(None, _NAME_CHARACTERS):
        return _BAD_NAME
    return _LONG_NAME if len(name) > _NAME_BYTES_MAX else None


@local(b"CLIENT|ID", 2, NO_SCRIPT, "5.0.0", "Returns the ID of the connection.")
def _client_id(connection: ClientConnection, _command: list[bytes]) -> Result:
    return connection.client_id


@local(b"CLIENT|GETNAME", 2, NO_SCRIPT, "2.6.9", "Returns the name of the connection.")
def _client_getname(connection: ClientConnection, _command: list[bytes]) -> Result:
    return connection.name or None


@local(b"CLIENT|SETNAME", 3, NO_SCRIPT, "2.6.9", "Sets the connection name.")
def _client_setname(connection: ClientConnection, command: list[bytes]) -> Result:
    refusal = _refuse_name(command[2])
    if refusal is None:
        connection.name = command[2]
        return OK
    return refusal


@local(b"CLIENT|SETINFO", 4, NO_SCRIPT, "7.2.0", "Sets library name or version.")
def _client_setinfo(connection: ClientConnection, command: list[bytes]) -> Result:
    option, value = command[2].lower(), command[3]
    if option not in (b"lib-name", b"lib-ver"):
        return f"-ERR Unrecognized option '{quoted(command[2])}'"
    text = option.decode()
    if any(not 33 <= byte <= 126 for byte in value):
        return f"-ERR {text} cannot contain spaces, newlines or special characters."
    if len(value) > _NAME_BYTES_MAX:
        return f"-ERR {text} cannot be longer than {_NAME_BYTES_MAX} bytes"
    if option == b"lib-name":
        connection.library_name = value
    else:
        connection.library_version = value
    return OK


@local(b"CLIENT|UNBLOCK", -3, ADMIN, "5.0.0", "Unblocks a client that is in a blocking command.")
def _client_unblock(connection: ClientConnection, command: list[bytes]) -> Result:
    if len(command) > 4:
        return SYNTAX_ERROR
    reason = command[3].upper() if len(command) == 4 else b"TIMEOUT"
    if reason not in (b"ERROR", b"TIMEOUT"):
        return "-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"
    number = parse_integer(command[2])
    if number is None:
        return NOT_AN_INTEGER
    return ask_shards(connection, [UNBLOCK_CLIENT, number, reason == b"ERROR"], sum)


@local(b"CLIENT|NO-EVICT", 3, ADMIN, "7.0.0", "Exempts the connection from client eviction.")
def _client_no_evict(connection: ClientConnection, command: list[bytes]) -> Result:
    if command[2].lower() not in (b"on", b"off"):
        return SYNTAX_ERROR
    connection.is_protected = command[2].lower() == b"on"
    return OK


@local(b"CLIENT|NO-TOUCH", 3, NO_SCRIPT, "7.2.0", "Accepted for compatibility.")
def _client_switch(_connection: ClientConnection, command: list[bytes]) -> Result:
    """CLIENT NO-TOUCH: accepted without effect."""
    return OK if command[2].lower() in (b"on", b"off") else SYNTAX_ERROR


@local(b"CLIENT|INFO", 2, NO_SCRIPT, "6.2.0", "Returns information about the connection.",
       tips=VARIES)  # fmt: skip
def _client_info(connection: ClientConnection, _command: list[bytes]) -> Result:
    return Verbatim(client_line(connection, monotonic(), b"client|info"))


@local(b"CLIENT|LIST", -2, ADMIN, "2.4.0", "Lists open connections.", tips=VARIES,
       differs="Covers [the cluster](redis-differences.md#client-list-and-kill).")  # fmt: skip
@incremental
def _client_list(connection: ClientConnection, command: list[bytes]) -> Incremental[Result]:
    filters = []
    if len(command) > 2:
        option = command[2].upper()
        if option == b"TYPE" and len(command) == 4:
            error = _refuse_type(command[3])
            if error is not None:
                return error
            filters.append((option, command[3]))
        elif option == b"ID" and len(command) > 3:
            for page in pages_of(command[3:]):
                if any((parse_integer(text) or 0) < 1 for text in page):
                    return _BAD_ID
                yield len(page)
            filters.append((option, b" ".join(command[3:])))
        else:
            return SYNTAX_ERROR
    query = [LIST_CLIENTS, connection.client_id, filters]
    return ask_shards(connection, query, _join_lines)


def _join_lines(answers: list[Any]) -> Result:
    """Leave out silent nodes and gateways: they serve no client, and the rest is needed then."""
    answers = [each for each in answers if each != SILENT]
    return _first_error(answers) or Verbatim(b"".join(answers))


def _join_closed(answers: list[Any]) -> Result:
    return _first_error(answers) or sum(answers)


def _join_one_closed(answers: list[Any]) -> Result:
    if any(each for each in answers if type(each) is int):
        return OK
    return _first_error(answers) or "-ERR No such client"


def _first_error(answers: list[Any]) -> str | None:
    return next((each for each in answers if type(each) is str), None)


@local(b"CLIENT|KILL", -3, ADMIN, "2.4.0", "Closes connections.",
       "O(N) where N is the number of client connections.",
       differs="Covers [the cluster](redis-differences.md#client-list-and-kill). "
               "Commands that were already received are still answered.")  # fmt: skip
@incremental
def _client_kill(connection: ClientConnection, command: list[bytes]) -> Incremental[Result]:
    """CLIENT KILL address, or CLIENT KILL with filters, all of which must fit."""
    if len(command) == 3:
        query = [KILL_CLIENTS, connection.client_id, False, [(b"ADDR", command[2])]]
        return ask_shards(connection, query, _join_one_closed)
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
        error = _refuse_filter(connection, option, value)
        if error is not None:
            return error
        values = wanted.setdefault(option, {})
        if option == b"MAXAGE":
            wanted[option] = {max([value, *values], key=int): None}
        elif len(values) < 2:  # no client fits two values
            values[value.lower() if option == b"TYPE" else value] = None
    filters = [(option, value) for option, values in wanted.items() for value in values]
    query = [KILL_CLIENTS, connection.client_id, skips_own, filters]
    return ask_shards(connection, query, _join_closed)


def _refuse_filter(connection: ClientConnection, option: bytes, value: bytes) -> str | None:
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
        return _refuse_type(value)
    users = connection.front_end.clients.users
    if option == b"USER" and value != DEFAULT_USER and value not in users:
        return f"-ERR No such user '{quoted(value)}'"
    return None


def _refuse_type(value: bytes) -> str | None:
    """Return the error for an unknown client type, if any."""
    return None if value.lower() in CLIENT_TYPES else f"-ERR Unknown client type '{quoted(value)}'"


@local(b"CLIENT|PAUSE", -3, ADMIN, "2.9.50", "Suspends command processing.",
       differs="Pauses only this node's clients. Other nodes keep serving all keys.")  # fmt: skip
def _pause(connection: ClientConnection, command: list[bytes]) -> Result:
    if len(command) > 4:
        return SYNTAX_ERROR
    holds_all = True
    if len(command) == 4:
        mode = command[3].upper()
        if mode not in (b"WRITE", b"ALL"):
            return "-ERR CLIENT PAUSE mode must be WRITE or ALL"
        holds_all = mode == b"ALL"
    if error := refuse_timeout(command[2]):
        return error
    connection.pause_commands()  # later commands may have to wait
    query = [PAUSE, monotonic() + int(command[2]) / 1000, holds_all]
    return ask_shards(connection, query, lambda _answers: OK)


@local(b"CLIENT|UNPAUSE", 2, ADMIN, "6.2.0", "Resumes command processing.",
       "O(N) where N is the number of paused clients")  # fmt: skip
def _unpause(connection: ClientConnection, _command: list[bytes]) -> Result:
    return ask_shards(connection, [UNPAUSE], lambda _answers: OK)


@local(b"CLIENT|REPLY", 3, NO_SCRIPT, "3.2.0", "Turns replies on or off.")
def _reply(connection: ClientConnection, command: list[bytes]) -> Result:
    mode = command[2].upper()
    if mode == b"ON":
        _hear_again(connection)
        return OK
    if mode == b"OFF":
        connection.silent_count = ALL_COMMANDS
    elif mode == b"SKIP":
        connection.silent_count = max(1, connection.silent_count)
    else:
        return SYNTAX_ERROR
    connection.pause_commands()
    return Encoded(b"")


def _hear_again(connection: ClientConnection) -> None:
    """Turn replies back on, starting with the current command."""
    connection.silent_count = 0
    slot = connection.current_slot
    if isinstance(slot, SilentSlot):
        slot.silent_count = min(slot.silent_count, connection.current_position)


_CLIENT_HELP: Final = (
    "GETNAME",
    "    Return the name of the current connection.",
    "ID",
    "    Return the ID of the current connection.",
    "INFO",
    "    Return information about the current client connection.",
    "LIST [options ...]",
    "    Return information about client connections. Options:",
    "    * TYPE (NORMAL|MASTER|REPLICA|PUBSUB)",
    "      Return clients of specified type.",
    "    * ID <clientid> [<clientid> ...]",
    "      Return clients with the specified ids.",
    "NO-EVICT (ON|OFF)",
    "    Protect the current connection from eviction.",
    "NO-TOUCH (ON|OFF)",
    "    Accepted, without effect.",
    "SETINFO <option> <value>",
    "    Set client meta attributes. Options are: LIB-NAME, LIB-VER.",
    "SETNAME <name>",
    "    Assign the name <name> to the current connection.",
    "UNBLOCK <clientid> [TIMEOUT|ERROR]",
    "    Unblock the specified blocked client.",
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
    "PAUSE <timeout> [WRITE|ALL]",
    "    Suspend all, or just write, clients for <timeout> milliseconds.",
    "UNPAUSE",
    "    Stop the current client pause, resuming traffic.",
    "REPLY (ON|OFF|SKIP)",
    "    Control the replies sent to the current connection.",
)


local.container(b"CLIENT", "2.4.0", "client connection", (*_CLIENT_HELP, *tracking.HELP))

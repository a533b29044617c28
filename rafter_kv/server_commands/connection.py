"""Commands about the connection itself: its protocol, name and identity."""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING, Final

from rafter_kv.data_commands.arguments import parse_integer
from rafter_kv.data_commands.declare import ALL_SUCCEEDED, EVERY_SHARD, VARIES
from rafter_kv.data_commands.relocation import parse_database
from rafter_kv.front_end.user import EVERYTHING
from rafter_kv.resp.marked_values import Verbatim
from rafter_kv.results import NOT_AN_INTEGER, OK, SYNTAX_ERROR, CommandError
from rafter_kv.server_commands import client_kill, client_pause, client_reply, tracking
from rafter_kv.server_commands.authentication import answer_auth, log_in, user_without_login
from rafter_kv.server_commands.client_line import client_line
from rafter_kv.server_commands.client_questions import LIST_CLIENTS, UNBLOCK_CLIENT
from rafter_kv.server_commands.every_shard import ask_shards
from rafter_kv.server_commands.local_command import container, local, quoted
from rafter_kv.version import REDIS_VERSION

if TYPE_CHECKING:
    from rafter_kv.command_spec import CommandSpec, Handler
    from rafter_kv.front_end.front_end import ClientConnection
    from rafter_kv.results import Result

_NOT_LOGGED_IN: Final = (
    "-NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH "
    "<user> <pass> option can be used to authenticate the client and select the RESP protocol "
    "version at the same time"
)
_BAD_NAME: Final = "-ERR Client names cannot contain spaces, newlines or special characters."
_NAME_BYTES_MAX: Final = 1024
_LONG_NAME: Final = f"-ERR Client names cannot be longer than {_NAME_BYTES_MAX} bytes"
_BAD_ID: Final = "-ERR Invalid client ID"


def _ping(connection: ClientConnection, command: list[bytes]) -> Result:
    if len(command) > 2:
        return "-ERR wrong number of arguments for 'ping' command"
    if connection.protocol == 2 and connection.is_subscribed:
        # In this state a client of version 2 takes nothing but arrays.
        return [b"pong", command[1] if len(command) == 2 else b""]
    return command[1] if len(command) == 2 else "+PONG"


def _echo(_connection: ClientConnection, command: list[bytes]) -> Result:
    return command[1]


def _quit(connection: ClientConnection, _command: list[bytes]) -> Result:
    connection.quit()
    return OK


def _reset(connection: ClientConnection, _command: list[bytes]) -> Result:
    connection.protocol = 2
    connection.select(0)
    connection.readonly = False
    connection.discard()
    connection.name = b""
    connection.front_end.messages.forget(connection)
    connection.front_end.tracked_keys.end(connection.client_id, connection)
    connection.front_end.clients.watch.end_monitor(connection)
    client_reply.hear_again(connection)
    connection.user = EVERYTHING
    connection.choose_commands()
    user = user_without_login(connection.front_end)
    if user is None:
        connection.require_login()
    else:
        connection.accept_login(user)
    return "+RESET"


def _hello(connection: ClientConnection, command: list[bytes]) -> Result:
    protocol = connection.protocol
    if len(command) > 1:
        if command[1] not in (b"2", b"3"):
            if parse_integer(command[1]) is None:
                return "-ERR Protocol version is not an integer or out of range"
            return "-NOPROTO unsupported protocol version"
        protocol = int(command[1])
    name = credentials = None
    rest = command[2:]
    while rest:
        option = rest[0].upper()
        if option == b"AUTH" and len(rest) > 2:
            credentials = rest[1:3]
            rest = rest[3:]
        elif option == b"SETNAME" and len(rest) > 1:
            name = rest[1]
            refusal = _refuse_name(name)
            if refusal is not None:
                return refusal
            rest = rest[2:]
        else:
            return f"-ERR Syntax error in HELLO option '{quoted(rest[0])}'"
    if credentials is not None:
        answer = log_in(connection, *credentials)
        if answer is not None:
            return answer
    if connection.must_log_in:
        return _NOT_LOGGED_IN
    connection.protocol = protocol
    connection.choose_commands()
    if name is not None:
        connection.name = name
    return {
        b"server": b"redis",
        b"version": REDIS_VERSION.encode(),
        b"proto": protocol,
        b"id": connection.client_id,
        b"mode": connection.front_end.limits.announced_mode.encode(),
        b"role": b"master",
        b"modules": [],
    }


def _select(connection: ClientConnection, command: list[bytes]) -> Result:
    try:
        number = parse_database(command[1])
    except CommandError as error:
        return error.line
    connection.select(number)
    return OK


def _ok(_connection: ClientConnection, _command: list[bytes]) -> Result:
    return OK


def _readonly(connection: ClientConnection, _command: list[bytes]) -> Result:
    connection.readonly = True
    return OK


def _readwrite(connection: ClientConnection, _command: list[bytes]) -> Result:
    connection.readonly = False
    return OK


# -- CLIENT


def _refuse_name(name: bytes) -> str | None:
    if any(not 33 <= byte <= 126 for byte in name):
        return _BAD_NAME
    return _LONG_NAME if len(name) > _NAME_BYTES_MAX else None


def _client_id(connection: ClientConnection, _command: list[bytes]) -> Result:
    return connection.client_id


def _client_getname(connection: ClientConnection, _command: list[bytes]) -> Result:
    return connection.name or None


def _client_setname(connection: ClientConnection, command: list[bytes]) -> Result:
    refusal = _refuse_name(command[2])
    if refusal is None:
        connection.name = command[2]
        return OK
    return refusal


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


def _client_switch(_connection: ClientConnection, command: list[bytes]) -> Result:
    """CLIENT NO-EVICT and NO-TOUCH: accepted without effect."""
    return OK if command[2].lower() in (b"on", b"off") else SYNTAX_ERROR


def _client_info(connection: ClientConnection, _command: list[bytes]) -> Result:
    return Verbatim(client_line(connection, monotonic(), b"client|info"))


def _client_list(connection: ClientConnection, command: list[bytes]) -> Result:
    filters = []
    if len(command) > 2:
        option = command[2].upper()
        if option == b"TYPE" and len(command) == 4:
            error = client_kill.refuse_type(command[3])
            if error is not None:
                return error
            filters.append((option, command[3]))
        elif option == b"ID" and len(command) > 3:
            numbers = [parse_integer(text) for text in command[3:]]
            if any(number is None or number < 1 for number in numbers):
                return _BAD_ID
            filters.append((option, b" ".join(command[3:])))
        else:
            return SYNTAX_ERROR
    question = [LIST_CLIENTS, connection.client_id, filters]
    return ask_shards(connection, question, lambda answers: Verbatim(b"".join(answers)))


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
    "    Accepted; clients are never evicted.",
    "NO-TOUCH (ON|OFF)",
    "    Accepted; there are no access times.",
    "SETINFO <option> <value>",
    "    Set client meta attributes. Options are: LIB-NAME, LIB-VER.",
    "SETNAME <name>",
    "    Assign the name <name> to the current connection.",
    "UNBLOCK <clientid> [TIMEOUT|ERROR]",
    "    Unblock the specified blocked client.",
)

_CONNECTION: Final = "connection"


_ABOUT_CLIENTS: Final = ("noscript", "loading", "stale")
_OF_ADMINS: Final = ("admin", *_ABOUT_CLIENTS)
_QUICK: Final = ("loading", "stale", "fast")
_ALWAYS: Final = ("noscript", "loading", "stale", "fast", "no_auth", "allow_busy")


def _link(
    name: str,
    arity: int,
    handler: Handler,
    summary: str,
    since: str,
    flags: tuple[str, ...] = _ABOUT_CLIENTS,
    tips: tuple[str, ...] = (),
    differs: str = "",
) -> CommandSpec:
    return local(
        name, arity, handler, summary,
        since=since, group=_CONNECTION, flags=flags, tips=tips, differs=differs,
    )  # fmt: skip


_CLIENT: Final = container(
    "CLIENT",
    "A container for client connection commands.",
    (
        *_CLIENT_HELP,
        *client_kill.HELP,
        *client_pause.HELP,
        *client_reply.HELP,
        *tracking.HELP,
    ),
    (
        *client_kill.SPECS,
        *client_pause.SPECS,
        *client_reply.SPECS,
        *tracking.SPECS,
        _link("CLIENT|GETNAME", 2, _client_getname, "Returns the name of the connection.", "2.6.9"),
        _link("CLIENT|ID", 2, _client_id, "Returns the ID of the connection.", "5.0.0"),
        _link(
            "CLIENT|INFO",
            2,
            _client_info,
            "Returns information about the connection.",
            "6.2.0",
            tips=VARIES,
        ),
        _link(
            "CLIENT|LIST",
            -2,
            _client_list,
            "Lists open connections.",
            "2.4.0",
            _OF_ADMINS,
            VARIES,
        ),
        _link(
            "CLIENT|NO-EVICT", 3, _client_switch, "Accepted for compatibility.", "7.0.0", _OF_ADMINS
        ),
        _link("CLIENT|NO-TOUCH", 3, _client_switch, "Accepted for compatibility.", "7.2.0"),
        _link("CLIENT|SETINFO", 4, _client_setinfo, "Sets library name or version.", "7.2.0"),
        _link("CLIENT|SETNAME", 3, _client_setname, "Sets the connection name.", "2.6.9"),
        _link(
            "CLIENT|UNBLOCK",
            -3,
            _client_unblock,
            "Ends the command for which a client waits.",
            "5.0.0",
            _OF_ADMINS,
        ),
    ),
    since="2.4.0",
    group=_CONNECTION,
)

SPECS: Final[tuple[CommandSpec, ...]] = (
    _link(
        "PING",
        -1,
        _ping,
        "Returns the server's liveliness response.",
        "1.0.0",
        ("fast",),
        (*EVERY_SHARD, *ALL_SUCCEEDED),
    ),
    _link("ECHO", 2, _echo, "Returns the given string.", "1.0.0", _QUICK),
    _link("QUIT", -1, _quit, "Closes the connection.", "1.0.0", _ALWAYS),
    _link("RESET", 1, _reset, "Resets the connection.", "6.2.0", _ALWAYS),
    _link("HELLO", -1, _hello, "Handshakes with the server.", "6.0.0", _ALWAYS),
    _link(
        "AUTH",
        -2,
        answer_auth,
        "Authenticates the connection.",
        "1.0.0",
        _ALWAYS,
        differs="Wrong passwords of a client that has not logged in yet are answered later "
        "and later: after 0.1 s, 0.2 s, up to 3.2 s.",
    ),
    _link("SELECT", 2, _select, "Changes the selected database.", "1.0.0", _QUICK),
    local(
        "READONLY",
        1,
        _readonly,
        "Allows reads from replicas.",
        since="3.0.0",
        group="cluster",
        categories=(_CONNECTION,),
        differs="Remembered, and shown in `CLIENT LIST`; reads stay linearizable.",
    ),
    local(
        "READWRITE",
        1,
        _readwrite,
        "Undoes READONLY.",
        since="3.0.0",
        group="cluster",
        categories=(_CONNECTION,),
    ),
    local(
        "ASKING",
        1,
        _ok,
        "Accepted: no slot is ever half moved.",
        since="3.0.0",
        group="cluster",
        flags=("fast",),
        categories=(_CONNECTION,),
    ),
    _CLIENT,
)

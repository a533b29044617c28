"""CLIENT PAUSE and UNPAUSE: suspend and resume command processing."""

from __future__ import annotations

from time import monotonic
from typing import TYPE_CHECKING, Final

from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.results import OK, SYNTAX_ERROR
from rafter_kv.server.commands.every_shard import ask_shards
from rafter_kv.server.commands.local_command import ADMIN, server_commands
from rafter_kv.server.front_end.monitoring.command_watch import PAUSE, UNPAUSE

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

local: Final = server_commands(group="connection")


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
    milliseconds = parse_integer(command[2])
    if milliseconds is None:
        return "-ERR timeout is not an integer or out of range"
    if milliseconds < 0:
        return "-ERR timeout is negative"
    connection.pause_commands()  # later commands may have to wait
    query = [PAUSE, monotonic() + milliseconds / 1000, holds_all]
    return ask_shards(connection, query, lambda _answers: OK)


@local(b"CLIENT|UNPAUSE", 2, ADMIN, "6.2.0", "Resumes command processing.",
       "O(N) where N is the number of paused clients")  # fmt: skip
def _unpause(connection: ClientConnection, _command: list[bytes]) -> Result:
    return ask_shards(connection, [UNPAUSE], lambda _answers: OK)


HELP: Final = (
    "PAUSE <timeout> [WRITE|ALL]",
    "    Suspend all, or just write, clients for <timeout> milliseconds.",
    "UNPAUSE",
    "    Stop the current client pause, resuming traffic.",
)

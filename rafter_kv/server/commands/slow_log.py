"""SLOWLOG: recent slow commands from all shards of the node."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.declare import ALL_SUCCEEDED, EVERY_NODE, SUMMED, VARIES
from rafter_kv.results import OK, unfit_subcommand
from rafter_kv.server.commands.local_command import server_commands
from rafter_kv.server.commands.long_handlers import ask_shards
from rafter_kv.server.front_end.monitoring.command_watch import (
    FORGET_SLOW_COMMANDS,
    SLOW_COMMANDS,
    SLOW_COMMANDS_COUNT,
)
from rafter_kv.server.front_end.monitoring.slow_log import SlowCommand

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

_ENTRIES: Final = 10
"""The default count of SLOWLOG GET."""
_FLAGS: Final = ("admin", "loading", "stale")

local: Final = server_commands(group="server")


@local(b"SLOWLOG|GET", -2, _FLAGS, "2.2.12", "Returns the slow log's entries.",
       "O(N) where N is the number of entries returned", tips=(*EVERY_NODE, *VARIES),
       differs="Covers the clients of one node and its gateways, wherever their commands ran: "
               "see [monitoring](monitoring.md#slow-commands).")  # fmt: skip
def _get(connection: ClientConnection, command: list[bytes]) -> Result:
    if len(command) > 3:
        return unfit_subcommand("SLOWLOG", command[1])
    count = parse_integer(command[2]) if len(command) == 3 else _ENTRIES
    if count is None or count < -1:
        return "-ERR count should be greater than or equal to -1"

    def join(answers: list[Any]) -> Result:
        entries = [SlowCommand(*entry) for answer in answers for entry in answer]
        entries.sort(key=lambda entry: entry.ended_microseconds, reverse=True)
        return [_entry(entry) for entry in (entries if count < 0 else entries[:count])]

    return ask_shards(connection, [SLOW_COMMANDS, count], join)


def _entry(entry: SlowCommand) -> Result:
    return [
        entry.number,
        entry.ended_microseconds // 1_000_000,
        entry.microseconds,
        [*entry.arguments],
        entry.address.encode(),
        entry.name,
    ]


@local(b"SLOWLOG|LEN", 2, _FLAGS, "2.2.12", "Returns the number of entries in the slow log.",
       tips=(*EVERY_NODE, *SUMMED, *VARIES))  # fmt: skip
def _len(connection: ClientConnection, _command: list[bytes]) -> Result:
    return ask_shards(connection, [SLOW_COMMANDS_COUNT], sum)


@local(b"SLOWLOG|RESET", 2, _FLAGS, "2.2.12", "Clears all entries from the slow log.",
       "O(N) where N is the number of entries in the slowlog",
       tips=(*EVERY_NODE, *ALL_SUCCEEDED))  # fmt: skip
def _reset(connection: ClientConnection, _command: list[bytes]) -> Result:
    return ask_shards(connection, [FORGET_SLOW_COMMANDS], lambda _answers: OK)


_HELP: Final = (
    "GET [<count>]",
    "    Return top <count> entries from the slowlog (default: 10, -1 mean all).",
    "    Entries are made of:",
    "    id, timestamp, time in microseconds, arguments array, client IP and port,",
    "    client name",
    "LEN",
    "    Return the length of the slowlog.",
    "RESET",
    "    Reset the slowlog.",
)
local.container(b"SLOWLOG", "2.2.12", "slow log", _HELP)

"""CLIENT REPLY: suppress replies."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.resp.marked_values import Encoded
from rafter_kv.results import OK, SYNTAX_ERROR
from rafter_kv.server.commands.local_command import NO_SCRIPT, server_commands
from rafter_kv.server.front_end.front_end import ALL_COMMANDS
from rafter_kv.server.front_end.in_flight.reply_slot import SilentSlot

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

local: Final = server_commands(group="connection")


@local(b"CLIENT|REPLY", 3, NO_SCRIPT, "3.2.0", "Turns replies on or off.")
def _reply(connection: ClientConnection, command: list[bytes]) -> Result:
    mode = command[2].upper()
    if mode == b"ON":
        hear_again(connection)
        return OK
    if mode == b"OFF":
        connection.silent_count = ALL_COMMANDS
    elif mode == b"SKIP":
        connection.silent_count = max(1, connection.silent_count)
    else:
        return SYNTAX_ERROR
    connection.pause_commands()
    return Encoded(b"")


def hear_again(connection: ClientConnection) -> None:
    """Turn replies back on, starting with the current command."""
    connection.silent_count = 0
    slot = connection.current_slot
    if isinstance(slot, SilentSlot):
        slot.silent_count = min(slot.silent_count, connection.current_position)


HELP: Final = (
    "REPLY (ON|OFF|SKIP)",
    "    Control the replies sent to the current connection.",
)

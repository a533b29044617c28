"""MONITOR: shows a client the commands of all others."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.server.commands.local_command import ADMIN, server_commands

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

local: Final = server_commands(group="server")


@local(b"MONITOR", 1, ADMIN, "1.0.0", "Shows all commands as they are executed.")
def _monitor(connection: ClientConnection, _command: list[bytes]) -> Result:
    connection.hold_pushes()
    slot = connection.own_slot()
    watch = connection.front_end.clients.watch
    return watch.begin_monitor(connection, slot, connection.current_position)

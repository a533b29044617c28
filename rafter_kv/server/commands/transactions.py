"""MULTI, EXEC, DISCARD, WATCH and UNWATCH.

`rafter_kv.server.connection.queueing` handles the commands between MULTI and EXEC.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_core.features import TRANSACTIONS_LEVEL
from rafter_kv.data.command_spec import Access, Trait
from rafter_kv.data.commands.declare import EACH
from rafter_kv.results import OK
from rafter_kv.server.commands.local_command import NO_SCRIPT, server_commands
from rafter_kv.server.front_end.in_flight.transaction import QueuedCommands

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

_FLAGS: Final = ("noscript", "loading", "stale", "fast", "allow_busy")

local: Final = server_commands(group="transactions")


@local(b"MULTI", 1, _FLAGS, "1.2.0", "Starts a transaction.", level=TRANSACTIONS_LEVEL,
       traits=Trait.INDEPENDENT)  # fmt: skip
def _multi(connection: ClientConnection, _command: list[bytes]) -> Result:
    limits = connection.front_end.limits
    spare_bytes = connection.front_end.clients.memory.spare_bytes
    connection.queued = QueuedCommands(limits.query_buffer_bytes_max, spare_bytes, limits.fits)
    return OK


@local(b"EXEC", 1, (*NO_SCRIPT, "skip_slowlog"), "1.2.0", "Executes all commands of a transaction.",
       "Depends on commands in the transaction",
       traits=Trait.ENDS_MULTI | Trait.MAY_REPLICATE)  # fmt: skip
def _exec(connection: ClientConnection, _command: list[bytes]) -> Result:
    if connection.queued is None:
        return "-ERR EXEC without MULTI"
    if connection.queued.is_refused:
        connection.discard()
        return "-EXECABORT Transaction discarded because of previous errors."
    return connection.execute_queued()


@local(b"DISCARD", 1, _FLAGS, "2.0.0", "Discards a transaction.",
       "O(N), when N is the number of queued commands",
       traits=Trait.ENDS_MULTI | Trait.INDEPENDENT)  # fmt: skip
def _discard(connection: ClientConnection, _command: list[bytes]) -> Result:
    if connection.queued is None:
        return "-ERR DISCARD without MULTI"
    connection.discard()
    return OK


@local(b"WATCH", -2, _FLAGS, "2.2.0", "Aborts the next transaction if one of the keys changes.",
       "O(1) for every key.", positions=EACH, level=TRANSACTIONS_LEVEL, access=Access.METADATA,
       differs="A leader change counts as a modification. So does a change to a stream's pending "
               "entries, or a BITFIELD that extends the string but fails on "
               "overflow.")  # fmt: skip
def _watch(connection: ClientConnection, command: list[bytes]) -> Result:
    return connection.watch_keys(command[1:])


@local(b"UNWATCH", 1, _FLAGS, "2.2.0", "Forgets all watched keys.", traits=Trait.INDEPENDENT)
def _unwatch(connection: ClientConnection, _command: list[bytes]) -> Result:
    connection.watched = {}
    return OK

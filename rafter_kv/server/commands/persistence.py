"""SAVE, BGSAVE, BGREWRITEAOF and LASTSAVE: snapshots of the replicas on this node.

Every acknowledged write is on disk without them; a snapshot shortens the next start.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from rafter_kv.data.commands.declare import VARIES
from rafter_kv.results import OK, SYNTAX_ERROR
from rafter_kv.server.commands.dialogues import POLL_SECONDS, asyncio, is_connected, run_as_task
from rafter_kv.server.commands.local_command import FAST, server_commands
from rafter_kv.server.front_end.gateway import NEEDS_NODE
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING, ReplySlot

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

BEGIN_SAVE: Final = "begin-save"
"""A query for each shard: take snapshots, and show their progress in INFO."""

_STARTED: Final = "+Background saving started"
_REWRITING: Final = "+Background append only file rewriting started"
_IN_PROGRESS: Final = "-ERR Background save already in progress"
_FAILED: Final = "-ERR a snapshot failed; see the node's log"
_LOOK_SECONDS: Final = 0.05
_FLAGS: Final = ("admin", "noscript", "no_async_loading")
_NO_FILE: Final = "Writes no dump.rdb: see [migrating](migrating.md#exporting-to-redis)."

local: Final = server_commands(group="server")


def _state(connection: ClientConnection) -> Mapping[str, Any]:
    return connection.front_end.server_info(()).get("Persistence", {})


def _begin(
    connection: ClientConnection, slot: ReplySlot, position: int, reply: str = _STARTED
) -> Result:
    if connection.front_end.clients.gateway is not None:
        return NEEDS_NODE
    return connection.front_end.clients.watch.ask([BEGIN_SAVE], lambda _: reply, slot, position)


@local(b"BGSAVE", -1, _FLAGS, "1.0.0", "Starts snapshots of the node's replicas.", differs=_NO_FILE)
def _save_in_background(connection: ClientConnection, command: list[bytes]) -> Result:
    options = [word.upper() for word in command[1:]]
    if options not in ([], [b"SCHEDULE"]):
        return SYNTAX_ERROR
    if not options and _state(connection).get("rdb_bgsave_in_progress"):
        return _IN_PROGRESS
    return _begin(connection, connection.own_slot(), connection.current_position)


@local(b"SAVE", 1, (*_FLAGS, "no_multi"), "1.0.0",
       "Takes snapshots of the node's replicas without blocking other clients.",
       differs=_NO_FILE)  # fmt: skip
def _save(connection: ClientConnection, _command: list[bytes]) -> Result:
    return run_as_task(connection, partial(_save_and_wait, connection))


async def _save_and_wait(connection: ClientConnection) -> Result:
    slot = ReplySlot(connection, 2, 0)  # never completes, so the connection is not notified
    result = _begin(connection, slot, 0)
    while result is PENDING:
        await asyncio.sleep(POLL_SECONDS)
        result = slot.replies[0] or PENDING
    if result != _STARTED:
        return result
    while is_connected(connection):
        state = _state(connection)
        if not state.get("rdb_bgsave_in_progress"):
            return _FAILED if state.get("rdb_last_bgsave_status") == "err" else OK
        await asyncio.sleep(_LOOK_SECONDS)
    return None


@local(b"LASTSAVE", 1, FAST, "1.0.0",
       "Returns when the last SAVE or BGSAVE succeeded, or else when the node started.",
       tips=VARIES, categories=("admin", "dangerous"))  # fmt: skip
def _last_save(connection: ClientConnection, _command: list[bytes]) -> Result:
    if connection.front_end.clients.gateway is not None:
        return NEEDS_NODE
    return int(_state(connection).get("rdb_last_save_time", 0))


@local(b"BGREWRITEAOF", 1, _FLAGS, "1.0.0", "Starts snapshots, after which the log is compacted.",
       differs="Does the same as `BGSAVE SCHEDULE`, and writes no append-only file.")  # fmt: skip
def _rewrite_log(connection: ClientConnection, _command: list[bytes]) -> Result:
    return _begin(connection, connection.own_slot(), connection.current_position, _REWRITING)

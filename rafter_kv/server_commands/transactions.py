"""MULTI, EXEC, DISCARD, WATCH and UNWATCH.

What is between MULTI and EXEC does not come here: see `rafter_kv.connection.queueing`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.command_spec import CommandSpec
from rafter_kv.front_end.queued_commands import QueuedCommands
from rafter_kv.results import OK
from rafter_kv.server_commands.local_command import local

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import ClientConnection
    from rafter_kv.results import Result

_GROUP: Final = "transactions"
_FLAGS: Final = ("noscript", "loading", "stale", "fast", "allow_busy")
TRANSACTIONS_LEVEL: Final = 1
"""The feature level that transactions need."""


def _multi(connection: ClientConnection, _command: list[bytes]) -> Result:
    connection.queued = QueuedCommands(connection.front_end.limits.unanswered_bytes_max)
    return OK


def _exec(connection: ClientConnection, _command: list[bytes]) -> Result:
    if connection.queued is None:
        return "-ERR EXEC without MULTI"
    if connection.queued.is_refused:
        connection.discard()
        return "-EXECABORT Transaction discarded because of previous errors."
    return connection.execute_queued()


def _discard(connection: ClientConnection, _command: list[bytes]) -> Result:
    if connection.queued is None:
        return "-ERR DISCARD without MULTI"
    connection.discard()
    return OK


def _watch(connection: ClientConnection, command: list[bytes]) -> Result:
    return connection.watch_keys(command[1:])


def _unwatch(connection: ClientConnection, _command: list[bytes]) -> Result:
    connection.watched = {}
    return OK


SPECS: Final[tuple[CommandSpec, ...]] = (
    CommandSpec(
        name=b"MULTI", arity=1, flags=_FLAGS, handler=_multi, summary="Starts a transaction.",
        since="1.2.0", group=_GROUP, level=TRANSACTIONS_LEVEL,
    ),
    local("EXEC", 1, _exec, "Executes all commands of a transaction.", since="1.2.0",
          group=_GROUP, flags=("noscript", "loading", "stale", "skip_slowlog"),
          complexity="Depends on commands in the transaction"),
    local("DISCARD", 1, _discard, "Discards a transaction.", since="2.0.0",
          group=_GROUP, flags=_FLAGS,
          complexity="O(N), when N is the number of queued commands"),
    CommandSpec(
        name=b"WATCH", arity=-2, flags=_FLAGS, positions=(1, -1, 1),
        handler=_watch, summary="Lets the next transaction fail if one of the keys changes.",
        since="2.2.0", group=_GROUP, complexity="O(1) for every key.", level=TRANSACTIONS_LEVEL,
        differs="Another leader of the key counts as a change, and so does a change of what is "
                "pending in a stream, or that a string gets room for fields of BITFIELD which "
                "overflow.",
    ),
    local("UNWATCH", 1, _unwatch, "Forgets the keys that WATCH named.", since="2.2.0",
          group=_GROUP, flags=_FLAGS),
)  # fmt: skip

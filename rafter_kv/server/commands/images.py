"""Chunked reads of a group's snapshots and log, for backups and archives.

Each command names the node to ask. The queries and their answers:

=======================  ===============================================================
image, name, offset      `[bytes, size so far, is complete, ahead_ms]`; RAFTER.IMAGE has had the
                         image kept. At the offset -1 it is released.
log, index, term, last   `[entries, index, term, ahead_ms]`: committed entries behind (index, term)
                         up to `last`, and where they end. -NOLOG if the log does not go on there.
snapshot, least, chunk   `[bytes, index, term, chunks]`: of the oldest snapshot that has the entry
                         `least`. -NOSNAPSHOT until there is one; it is being taken. It stays
                         readable for a minute after each query, even for the chunk -1.
check, start             `[state, detail, node]` of the integrity check that `start` 1 has begun.
=======================  ===============================================================

`ahead_ms` tells how far the group's time is ahead of the wall-clock time. Each entry is its term
and its payload in msgpack, concatenated; a payload that is not for the state machine is empty.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.results import NOT_AN_INTEGER
from rafter_kv.server.commands.local_command import server_commands
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

local: Final = server_commands(group="server", categories=("dangerous",))


def _ask(connection: ClientConnection, kind: str, names: list[bytes], words: list[bytes]) -> Result:
    """Ask for a part; `words` are the group, the node, and the numbers of the query."""
    if kind != "check" and connection.user.matches_key is not None:
        return "-NOPERM A backup contains all keys, so it requires the ACL rule allkeys"
    numbers: list[int] = []
    for word in words:
        number = parse_integer(word)
        if number is None:
            return NOT_AN_INTEGER
        numbers.append(number)
    group, node, *others = numbers
    slot, position = connection.own_slot(), connection.current_position
    query: list[Result] = [kind, *names, *others]
    connection.front_end.request_part(group, node, query, slot, position)
    return PENDING


@local(b"RAFTER.IMAGEPART", 5, ("admin", "noscript"), "7.2.4",
       "Returns a chunk of a group's backup snapshot.",
       differs="See [backup](backup.md).")  # fmt: skip
def _read_image(connection: ClientConnection, command: list[bytes]) -> Result:
    """RAFTER.IMAGEPART name group node offset."""
    return _ask(connection, "image", command[1:2], command[2:])


@local(b"RAFTER.LOGPART", 6, ("admin", "noscript"), "7.2.4",
       "Returns committed entries of a group's log, from a node that has a replica.",
       differs="See [backup](backup.md).")  # fmt: skip
def _read_log(connection: ClientConnection, command: list[bytes]) -> Result:
    """RAFTER.LOGPART group node index term last."""
    return _ask(connection, "log", [], command[1:])


@local(b"RAFTER.SNAPSHOTPART", 5, ("admin", "noscript"), "7.2.4",
       "Returns a chunk of a group's Raft snapshot, taking one if needed.",
       differs="See [backup](backup.md).")  # fmt: skip
def _read_snapshot(connection: ClientConnection, command: list[bytes]) -> Result:
    """RAFTER.SNAPSHOTPART group node least chunk."""
    return _ask(connection, "snapshot", [], command[1:])


@local(b"RAFTER.CHECK", 4, ("admin", "noscript"), "7.2.4",
       "Starts an integrity check of a group at its leader, or returns the result.",
       differs="See [checks](integrity.md).")  # fmt: skip
def _check(connection: ClientConnection, command: list[bytes]) -> Result:
    """RAFTER.CHECK group node start."""
    return _ask(connection, "check", [], command[1:])

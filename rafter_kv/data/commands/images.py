"""RAFTER.IMAGE and RAFTER.MARK: log entries for backups and archives. Neither changes the state.

RAFTER.IMAGE makes the leader take a snapshot at this position in the log. RAFTER.MARK only records
the position. In a transaction over all groups, the positions form one consistent point in time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.data.command_spec import Routing
from rafter_kv.data.commands.combining import concatenated, summed
from rafter_kv.data.commands.declare import EVERY_SHARD, NONE, SUMMED, data_commands
from rafter_kv.data.commands.overlaid_keys import on_own

if TYPE_CHECKING:
    from rafter_kv.data.state.keyspace import KeySpace
    from rafter_kv.results import Arguments, Result

RELEASE_OFFSET: Final = -1
"""RAFTER.IMAGEPART with this offset frees the snapshot."""

command: Final = data_commands(group="server")


@command(b"RAFTER.IMAGE", 2, ("admin", "noscript"), "7.2.4",
         "Takes a backup snapshot in every group and returns the number of groups.", positions=NONE,
         routing=Routing.OWN_GROUPS, combine=summed, in_overlay=on_own, is_write=True,
         tips=(*EVERY_SHARD, *SUMMED), differs="See [backup](backup.md).")  # fmt: skip
def keep_image(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    """Take a backup snapshot with the given name. Every replica returns the same result."""
    keyspace.databases.keep_image(arguments[1])
    return 1


@command(b"RAFTER.MARK", 2, ("admin", "noscript"), "7.2.4",
         "Appends an archive barrier to every group's log and returns its positions.",
         positions=NONE, routing=Routing.OWN_GROUPS, combine=concatenated, in_overlay=on_own,
         tips=EVERY_SHARD, is_write=True, differs="See [backup](backup.md).")  # fmt: skip
def mark(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    """Return the index of the entry that the mark is in.

    After a migration it comes in a list with the epoch and the groups of this group's slot table.
    The newest table among all replies tells which groups have replied.
    """
    keyspace.databases.mark(arguments[1])
    table = keyspace.databases.migration.table
    if table is None:
        return [keyspace.entry]
    place: list[Result] = [keyspace.entry, table.epoch, *table.groups]
    return [place]

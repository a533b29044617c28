"""RAFTER.IMAGE and RAFTER.MARK: what backups and archives do in the log. The state does not change.

RAFTER.IMAGE: the replica that leads keeps an image of its keys as they are between the command
before and the one behind: in a transaction over all groups, the images are of one point in time.

RAFTER.MARK does nothing. In such a transaction the marks in the logs are of one point in time, to
which the entries before them lead.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.command_spec import Routing
from rafter_kv.data_commands.declare import EVERY_SHARD, NONE, SUMMED, data_commands

if TYPE_CHECKING:
    from rafter_kv.results import Arguments, Result
    from rafter_kv.state.keyspace import KeySpace

command: Final = data_commands(group="server")


@command(b"RAFTER.IMAGE", 2, ("admin", "noscript"), "7.2.4",
         "Takes a backup snapshot in every group and returns the number of groups.", positions=NONE,
         routing=Routing.ALL_SUM, tips=(*EVERY_SHARD, *SUMMED), is_write=True,
         differs="See [backup](backup.md).")  # fmt: skip
def keep_image(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    """Have an image kept under the name in the arguments. The result is the same everywhere."""
    keyspace.databases.keep_image(arguments[1])
    return 1


@command(b"RAFTER.MARK", 2, ("admin", "noscript"), "7.2.4",
         "Appends an archive barrier to every group's log and returns its positions.",
         positions=NONE, routing=Routing.ALL_CONCAT, tips=EVERY_SHARD, is_write=True,
         differs="See [backup](backup.md).")  # fmt: skip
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

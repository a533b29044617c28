"""Reads that a router logs, because a write of their connection follows them in the batch.

If the reply to that batch is lost, the write may have been executed, and the read cannot be
repeated. So every replica executes it, and the session keeps its result like that of a write.

Logs below feature level 8 have reads only in transactions, so replicas need not ask for the level
of the entry.
"""

from typing import Final

from rafter_core.sessions.session import RESULT_BYTES_MAX
from rafter_kv.data.command_spec import Routing, Trait
from rafter_kv.data.commands.table import DATA_COMMANDS, names_with
from rafter_kv.data.machine.steps import SMALL_COMMANDS

LOGGED_READS: Final = frozenset(
    name
    for name, spec in DATA_COMMANDS.items()
    if not spec.is_write
    and (Trait.PLAIN_READ in spec.traits or name in SMALL_COMMANDS)
    and spec.routing is not Routing.TOGETHER  # it builds its whole result first
    and spec.group != "geo"  # its trigonometry may differ between machines
) | names_with(Trait.LOGGED_READ)
"""The reads that may be logged. They have the same result on all replicas."""

KEPT_BYTES_MAX: Final = RESULT_BYTES_MAX // 2
"""Part of the state machine. A session with this much keeps no further long results of such reads,
so that they never make it refuse a batch. The leader returns them all the same."""
READ_NOT_KEPT: Final = (
    "-TIMEOUT The reply to this read was lost, and was too large to keep for a retry; "
    "later commands of this connection were executed"
)

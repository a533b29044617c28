"""RESTORE of payloads that feature level 1 refuses: those of Redis 7.4 and later, and of Valkey 9.

Old logs may hold such commands, and replaying them must refuse them again. So the state machine
accepts these payloads only with an option that leaders add from level 2 on.
"""

from typing import Final

from rafter_core.features import NEWER_PAYLOADS_LEVEL
from rafter_kv.data.rdb.payload import format_level
from rafter_kv.data.state.databases import split_database, with_database
from rafter_kv.results import Arguments

NEWER: Final = b"RAFTER.NEWER"
RESTORING: Final = frozenset((b"RESTORE", b"RESTORE-ASKING"))


def permitted(marked: Arguments) -> Arguments:
    """Return a command with the option if it needs it; otherwise the same object."""
    database, command = split_database(marked)
    if (
        command[0] not in RESTORING
        or format_level(command[3]) < NEWER_PAYLOADS_LEVEL
        or NEWER in command[4:]
    ):
        return marked
    return with_database(database, [*command[:4], NEWER, *command[4:]])

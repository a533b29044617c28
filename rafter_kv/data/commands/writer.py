"""Attributes changes to a client that has CLIENT TRACKING with NOLOOP."""

from __future__ import annotations

from typing import Final

from rafter_core.features import TRACKING_LEVEL
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.declare import data_commands
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import OK, Arguments, Result

WRITER: Final = b"RAFTER.WRITER"

command: Final = data_commands(
    group="generic", level=TRACKING_LEVEL, traits=Trait.INTERNAL | Trait.NO_DATA, is_write=True
)


@command(WRITER, 3, ("admin", "noscript"), since="7.4.0",
         summary="Attributes the following writes of a batch to a client.")  # fmt: skip
def writer(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    """WRITER key identity. The key only selects the group; an empty identity is nobody's."""
    keyspace.databases.set_writer(arguments[2])
    return OK

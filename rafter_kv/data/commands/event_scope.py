"""RAFTER.EVENTS: makes the writes that implement a client command emit that command's events.

    RAFTER.EVENTS key BEGIN
    RAFTER.EVENTS key END [event…]

The pair encloses the parts of a split command, or the RESTORE or DEL of a cross-group command.
It changes no data, and clients cannot send it.
"""

from collections.abc import Sequence
from typing import Final

from rafter_core.features import EVENTS_LEVEL
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.declare import WRITE_FAST, data_commands
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import OK, Arguments, Result

EVENTS: Final = b"RAFTER.EVENTS"

command: Final = data_commands(group="server")


def as_one_command(writes: list[list[bytes]], events: Sequence[bytes] = ()) -> list[list[bytes]]:
    """Enclose writes to the key at [1], so that they emit `events`, or each of their own once."""
    key = writes[0][1]
    return [[EVENTS, key, b"BEGIN"], *writes, [EVENTS, key, b"END", *events]]


@command(b"RAFTER.EVENTS", -3, (*WRITE_FAST, "noscript"), "7.2.4",
         "Encloses writes that emit the keyspace events of one command.", level=EVENTS_LEVEL,
         traits=Trait.INTERNAL)  # fmt: skip
def event_scope(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    """RAFTER.EVENTS key BEGIN | END [event ...]."""
    sink, key = keyspace.events, arguments[1]
    if sink is not None and arguments[2] == b"BEGIN":
        sink.begin(key)
    elif sink is not None:
        for event in sink.end(arguments[3:]):
            keyspace.notify(event, key)
        if sink.expired_value is not None:
            sink.expired_value = None
            keyspace.notify(b"expired", key)
    return OK

"""CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT: they go through the keys of the slot's group."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_core.sessions.completion import deliver
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.declare import VARIES
from rafter_kv.results import NOT_AN_INTEGER
from rafter_kv.server.commands.local_command import server_commands
from rafter_kv.server.commands.slot_walk import SlotWalk
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING
from rafter_kv.slots import SLOT_COUNT

if TYPE_CHECKING:
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.front_end import ClientConnection

local: Final = server_commands(
    group="cluster",
    complexity="O(N) where N is the number of keys in the slot's group",
    traits=Trait.CLUSTER_MODE,
    differs="Takes as long as `KEYS` for one group.",
)


@local(b"CLUSTER|COUNTKEYSINSLOT", 3, ("stale",), "3.0.0", "Counts the keys in a slot.")
def count_keys(connection: ClientConnection, command: list[bytes]) -> Result:
    """CLUSTER COUNTKEYSINSLOT slot."""
    number = parse_integer(command[2])
    if number is None:
        return NOT_AN_INTEGER
    if not 0 <= number < SLOT_COUNT:
        return "-ERR Invalid slot"
    return _Search(connection, number, None).begin()


@local(b"CLUSTER|GETKEYSINSLOT", 4, ("stale",), "3.0.0", "Returns keys of a slot.", tips=VARIES)
def list_keys(connection: ClientConnection, command: list[bytes]) -> Result:
    """CLUSTER GETKEYSINSLOT slot count."""
    number, count = parse_integer(command[2]), parse_integer(command[3])
    if number is None or count is None:
        return NOT_AN_INTEGER
    if not 0 <= number < SLOT_COUNT or count < 0:
        return "-ERR Invalid slot or number of keys"
    return _Search(connection, number, count).begin()


class _Search:
    """One command while the group returns its keys, page by page."""

    def __init__(self, connection: ClientConnection, number: int, count: int | None) -> None:
        """Without a `count` the keys are counted."""
        self._groups = connection.groups
        self._slot, self._position = connection.own_slot(), connection.current_position
        self._number = number
        self._count = count
        self._keys: list[Result] = []
        self._found = 0

    def begin(self) -> Result:
        """Ask for the first page."""
        slots = ((self._number, self._number),)
        SlotWalk(self._groups, self._slot.connection, slots, b"*", self._take, self._end).ask()
        return PENDING

    def _take(self, keys: list[bytes]) -> bool:
        self._found += len(keys)
        if self._count is None:
            return True
        self._keys += keys
        return self._found < self._count

    def _end(self, error: str | None) -> None:
        result = self._found if self._count is None else self._keys[: self._count]
        deliver((self._slot,), (self._position,), (error or result,))

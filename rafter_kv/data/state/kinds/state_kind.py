"""The record of a kind of group state. See docs/internals/extending.md."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any

from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.image_frames import body_of, checksum
from rafter_kv.slot_table import SlotTable


class Sent(Enum):
    """When a slot migration sends a kind. It does so at the handover, with both groups locked."""

    ALWAYS = auto()
    TO_NEW_GROUP = auto()
    """Only to a group without slots: the others have the same state already."""
    AHEAD_TO_NEW_GROUP = auto()
    """Likewise, and also before the first key, for state that follows the keys as they arrive."""
    WITH_LAST_SLOTS = auto()
    """Only if the source gives away all its slots."""


def nothing(_databases: Databases) -> list[Any]:
    """Stand for a list that is always empty."""
    return []


def _ignore(*_arguments: object) -> None:
    """Stand for a hook that a kind does not need."""


@dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class StateKind:
    """A kind of group state. Whatever a field stores or sends must not change once it is released.

    An *item* is plain data for msgpack, of some hundred kilobytes if possible.
    """

    name: str  # a plural, as `backup verify` reports it
    level: int  # the feature level from which all nodes know it

    # Snapshots, and so backups and archives. `save` returns no item for an unused state. It is
    # called on the event loop and consumed on a thread, so later writes must not affect its result.
    # `load` adds one item to a new state, and may raise ValueError or TypeError.
    frame: int
    save: Callable[[Databases], Iterable[Any]]
    load: Callable[[Databases, Any], None]

    # The names and contents that replicas compare, in any order.
    digest: Callable[[Databases], Iterable[tuple[bytes, bytes]]]

    # Slot migration and disaster recovery. The target may still have what an aborted attempt has
    # sent: `receive` must replace that, unless `abandon` drops it. `clear` is for a group that has
    # given away its last slots.
    record: int
    sent: Sent
    send: Callable[[Databases], Iterable[Any]]
    receive: Callable[[Databases, Any], None]
    clear: Callable[[Databases], None]

    # Restoring what `load` has read from a backup. `commands` are sent as a client before any key,
    # and may have a database prefix. `names` are what they bring back: `backup verify` counts
    # them, and a drill compares them.
    commands: Callable[[Databases], Iterable[tuple[bytes, ...]]]
    names: Callable[[Databases], Iterable[bytes]]

    exists_errors: tuple[str, ...] = ()
    """How errors of `commands` begin that mean it exists already, as in a resumed restore."""
    conflict: Callable[[Callable[..., Any], tuple[bytes, ...]], str | None] = _ignore
    """Given a client's `call` and a command with such an error: why what exists is not the same."""
    abandon: Callable[[Databases], None] = _ignore
    """Called when an attempt to migrate begins or ends."""
    follow_table: Callable[[Databases, int, SlotTable], None] = _ignore
    """Called with the group's number and a slot table that changes its slots."""
    checksum: Callable[[Any], int] = lambda item: checksum(body_of([item]), 0)
    """Of an item of `save`, for `KeyValueMachine.hash`."""
    in_backup: Callable[[Any], Any] = lambda item: item
    """Removes from an item what a restore does not need, and older tools could not read."""

"""The replicated state of a group's slots and their migration.

See docs/internals/slots.md.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import msgpack

from rafter_kv.data.types.data_type import STRING_KIND
from rafter_kv.data.types.registry import KINDS
from rafter_kv.slot_table import SlotTable, unpack_table
from rafter_kv.slots import SLOT_COUNT, slot_of

if TYPE_CHECKING:
    from rafter_kv.data.values.collection import Collection, Value


class MovingSlots:
    """The slots that are entering or leaving a group; `mask` has a 1 for each.

    Their keys are hidden while the group does not own them: at the target before the handover, at
    the source after it. They are counted in the first `counted` buckets.
    """

    __slots__ = ("chunks", "counted", "is_disturbed", "is_hidden", "mask")

    def __init__(self, mask: bytes, is_hidden: bool, counted: int) -> None:
        if len(mask) != SLOT_COUNT:
            raise ValueError(f"a mask of slots has {SLOT_COUNT} bytes, not {len(mask)}")
        self.mask = mask
        self.is_hidden = is_hidden
        self.counted = counted
        self.chunks = 0
        """How many the target has imported."""
        self.is_disturbed = False
        """Whether the copy has to start again, as after FLUSHDB or SWAPDB."""

    def has(self, key: bytes) -> bool:
        """Return whether a key is in one of the slots."""
        return self.mask[slot_of(key)] == 1


class SlotState:
    """The ownership of one group, and its part in the latest migration."""

    __slots__ = ("_kind", "_parts", "_value", "attempt", "group", "moving", "number", "table")

    def __init__(self) -> None:
        self.table: SlotTable | None = None
        """The last table that changed the slots of `group`; None before the first migration."""
        self.group = 0
        self.number = self.attempt = 0
        """The latest migration and its attempt. Commands of earlier ones are refused."""
        self.moving: MovingSlots | None = None
        # A value that arrives in parts. Snapshots need the parts: half a value has no image.
        self._kind = STRING_KIND
        self._parts: list[bytes] = []
        self._value: Collection | None = None

    @property
    def epoch(self) -> int:
        """The oldest epoch by which requests may have been routed here."""
        table = self.table
        return 0 if table is None else table.epoch

    def add_part(self, kind: int, part: bytes) -> None:
        """Add a chunk of a string, or an encoded part of a collection: see `migration.chunks`."""
        if kind != STRING_KIND:
            value = self._value = KINDS[abs(kind)]() if self._value is None else self._value
            take = value.take_packed_part if kind < 0 else value.take_part
            take(msgpack.unpackb(part))
        self._kind = kind
        self._parts.append(part)

    def take_value(self) -> tuple[Value, list[bytes]]:
        """Return the value that was built and its parts, and forget them."""
        value, parts = self._value, self._parts
        self._value, self._parts = None, []
        return b"".join(parts) if value is None else value, parts

    def records(self) -> list[list[Any]]:
        """Return the state as lists for msgpack; none if the group never saw a migration."""
        if not self.number:
            return []
        table, moving = self.table, self.moving
        head = [self.number, self.attempt, self.group, None if table is None else table.pack()]
        if moving is not None:
            head += [moving.mask, moving.is_hidden, moving.counted]
            head += [moving.chunks, moving.is_disturbed]
        return [head, *[[self._kind, part] for part in self._parts]]

    def restore(self, record: list[Any]) -> None:
        """Load the next of the `records`. Raises ValueError or TypeError if it is invalid."""
        if self.number:
            self.add_part(*record)
            return
        self.number, self.attempt, self.group, packed, *rest = record
        self.table = None if packed is None else unpack_table(packed)
        if rest:
            moving = self.moving = MovingSlots(*rest[:3])
            moving.chunks, moving.is_disturbed = rest[3:]

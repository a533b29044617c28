"""Which group owns each slot, and the migrations that change it. See docs/internals/slots.md."""

from __future__ import annotations

from functools import lru_cache
from itertools import groupby
from typing import TYPE_CHECKING, Final, NamedTuple

from rafter_kv.slots import SLOT_COUNT, SlotRange, slot_of, slot_ranges

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable


MOVED: Final = "-RAFTER.MOVED"
"""The result of a command that was routed by an outdated table, and so was not executed."""


SEVERAL: Final = -1
"""In place of a group: the keys are in more than one, or may be."""


class SlotTable:
    """An assignment of every slot to one group. Immutable.

    `epoch` is 0 at bootstrap, and otherwise the number of the migration that made the table. Raises
    ValueError unless the ranges cover all slots in order.
    """

    __slots__ = ("epoch", "group_by_slot", "groups", "only_group", "ranges")

    def __init__(self, epoch: int, ranges: list[SlotRange]) -> None:
        self.epoch = epoch
        self.ranges = ranges
        self.group_by_slot: list[int] = []
        for group, first, last in ranges:
            if group < 1 or not len(self.group_by_slot) == first <= last < SLOT_COUNT:
                raise ValueError(f"slots {first}-{last} of group {group} are out of place")
            self.group_by_slot += [group] * (last - first + 1)
        if epoch < 0 or len(self.group_by_slot) != SLOT_COUNT:
            raise ValueError(f"a slot table has an epoch of at least 0, and {SLOT_COUNT} slots")
        self.groups: list[int] = sorted({each.group for each in ranges})
        """The groups that own slots, in ascending order."""
        self.only_group = self.groups[0] if len(self.groups) == 1 else 0

    def owner_of(self, keys: list[bytes]) -> int:
        """Return the group of all these keys, SEVERAL, or 0 if there are none."""
        if self.only_group and keys:
            return self.only_group
        owner = 0
        for key in keys:
            group = self.group_by_slot[slot_of(key)]
            if owner and group != owner:
                return SEVERAL
            owner = group
        return owner

    def __eq__(self, other: object) -> bool:
        return isinstance(other, SlotTable) and self.pack() == other.pack()

    def __hash__(self) -> int:
        return self.epoch

    def __repr__(self) -> str:
        return f"<SlotTable {self.pack().decode()}>"

    def ranges_of(self, group: int) -> list[SlotRange]:
        """Return the ranges of one group."""
        return [each for each in self.ranges if each.group == group]

    def mask_of(self, group: int) -> bytes:
        """Return one byte per slot: 1 if the group owns it, otherwise 0."""
        parts = [bytes([owner == group]) * (last - first + 1) for owner, first, last in self.ranges]
        return b"".join(parts)

    def owner_test(self, group: int) -> Callable[[int], bool] | None:
        """Return a function that tells whether a group owns a slot; None if it owns all."""
        owners = self.group_by_slot
        return None if self.groups == [group] else lambda slot: owners[slot] == group

    def with_moved(self, epoch: int, slots: Iterable[int], target: int) -> SlotTable:
        """Return the table after some slots have moved to the group `target`."""
        owners = [*self.group_by_slot]
        for slot in slots:
            owners[slot] = target
        ranges: list[SlotRange] = []
        for group, run in groupby(owners):
            first = ranges[-1].last + 1 if ranges else 0
            ranges.append(SlotRange(group, first, first + len([*run]) - 1))
        return SlotTable(epoch, ranges)

    def pack(self) -> bytes:
        """Return the stored form: the epoch, then the group and the last slot of each range.

        >>> initial_table(2).pack()
        b'0 1:8191 2:16383'
        """
        ends = [b"%d:%d" % (group, last) for group, _, last in self.ranges]
        return b" ".join([b"%d" % self.epoch, *ends])


@lru_cache(maxsize=4)
def initial_table(groups: int) -> SlotTable:
    """Return the table of a cluster that was bootstrapped with this many groups."""
    return SlotTable(0, slot_ranges(groups))


@lru_cache(maxsize=8)
def unpack_table(packed: bytes) -> SlotTable:
    """Reverse `SlotTable.pack`. Raises ValueError."""
    epoch, *ends = packed.split()
    ranges: list[SlotRange] = []
    for end in ends:
        group, last = end.split(b":")
        ranges.append(SlotRange(int(group), ranges[-1].last + 1 if ranges else 0, int(last)))
    return SlotTable(int(epoch), ranges)


class Migration(NamedTuple):
    """A move of slots from the group `source` to `target`, which turns one table into another.

    A cluster runs one at a time. Its number is higher than that of any earlier migration, including
    aborted ones. A cancelled migration is aborted, unless it has already committed.
    """

    source: int
    target: int
    before: SlotTable
    after: SlotTable
    is_cancelled: bool = False

    @property
    def number(self) -> int:
        """The epoch of the resulting table."""
        return self.after.epoch


class MigrationReport(NamedTuple):
    """The progress of a migration, from the leader of its source.

    Once it `is_over`, both groups have cleaned up and the next migration may begin. `error` says
    why it was aborted, or what it is currently waiting for.
    """

    number: int
    percent: int = 0
    copied_bytes: int = 0
    is_committed: bool = False
    is_over: bool = False
    error: str = ""

"""The sets of slots that SCAN cursors refer to.

A walk consists of passes, each over a fixed set of slots, whichever groups own them meanwhile. The
number in a cursor is `walk * founding groups + ordinal of the pass`. A walk that begins at epoch 0
has one pass per founding group. A later one has a single pass, with the last ordinal.

Walks 0 and 1 are these two kinds over all slots, and are valid at every shard. The others cover the
slots of one shard, and only that shard remembers them.

A cursor has 19 bits of this number, 10 of the bucket and 24 of the key's hash. So it is below
2**53, which clients that store it in a double need.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final, TypeAlias
from zlib import crc32

from rafter_kv.slot_table import SlotTable
from rafter_kv.slots import GROUPS_MAX, SLOT_COUNT, slot_ranges

WALKS_MAX: Final = 16
"""Walks that a shard remembers; cursors have space for at least 30."""

Slots: TypeAlias = tuple[tuple[int, int], ...]
"""Disjoint ranges in ascending order, each as its first and last slot."""
ALL_SLOTS: Final[Slots] = ((0, SLOT_COUNT - 1),)
Pass: TypeAlias = tuple[int, Slots]
"""The number that cursors have during a pass, and its slots."""


def joined(ranges: Iterable[tuple[int, int]]) -> Slots:
    """Return the union of slot ranges.

    >>> joined([(7, 9), (0, 3), (1, 2), (4, 5)])
    ((0, 5), (7, 9))
    """
    union: list[tuple[int, int]] = []
    for first, last in sorted(ranges):
        if union and first <= union[-1][1] + 1:
            union[-1] = union[-1][0], max(last, union[-1][1])
        else:
            union.append((first, last))
    return tuple(union)


def slots_of_groups(table: SlotTable, groups: Iterable[int]) -> Slots:
    """Return the slots that some groups own."""
    wanted = set(groups)
    return joined([(first, last) for group, first, last in table.ranges if group in wanted])


class ScanWalks:
    """The scans that one shard knows, in a cluster bootstrapped with `groups_count` groups."""

    def __init__(self, groups_count: int) -> None:
        self._count = groups_count
        self._by_range: list[Pass] = [
            (group - 1, ((first, last),)) for group, first, last in slot_ranges(groups_count)
        ]
        self._whole: Pass = (
            (2 * groups_count - 1 if groups_count > 1 else 0),
            ALL_SLOTS,
        )
        self._of_shard: dict[int, list[Pass]] = {}

    def begin(self, table: SlotTable) -> list[Pass]:
        """Return the passes of a new walk over all slots."""
        return [self._whole] if table.epoch else self._by_range

    def begin_for_shard(self, table: SlotTable, groups: Sequence[int], also: Slots) -> list[Pass]:
        """Return the passes of a new walk over the slots of `groups`; after epoch 0, plus `also`.

        Its number is a hash of the slots, so it is unlikely to mean others after a restart.
        """
        if table.epoch:
            slots = joined(slots_of_groups(table, groups) + also)
            passes = [(self._count - 1, slots)] if slots else []
        else:
            passes = [self._by_range[group - 1] for group in groups]
        known, room = self._of_shard, GROUPS_MAX // self._count - 2
        walk = crc32(repr(passes).encode()) % room + 2
        while known.get(walk, passes) != passes:
            walk = (walk - 1) % room + 2
        known.pop(walk, None)
        known[walk] = passes
        if len(known) > WALKS_MAX:
            del known[next(iter(known))]
        return self.resume_for_shard(walk * self._count)

    def resume(self, number: int) -> list[Pass]:
        """Return the remaining passes of a walk over all slots; none for an invalid number."""
        return [self._whole] if number == self._whole[0] else self._by_range[number:]

    def resume_for_shard(self, number: int) -> list[Pass]:
        """Return the remaining passes of any walk. A forgotten one continues over all slots."""
        walk, ordinal = divmod(number, self._count)
        passes = self._of_shard.get(walk)
        if passes is None:
            return [self._whole] if walk and ordinal == self._count - 1 else self.resume(ordinal)
        return [(walk * self._count + at, slots) for at, slots in passes if at >= ordinal]

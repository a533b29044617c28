"""The index of one group: it finds the record that holds the entry at a log index.

The index has one slot for each record with entries: compact arrays with 36 bytes for a slot,
ordered by log index, without overlaps. An appended record replaces all entries from its first index
on, as a follower does with a conflicting suffix (Raft paper, 5.3). A copied record only changes
where its entries are.

The index also counts the slots in each segment, which shows which segments the group needs.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections import Counter
from typing import Any, Final, NamedTuple

_append: Final[Any] = array.append  # looking a method up costs as much as this one


class Slot(NamedTuple):
    """Where the entries `first_index` … `last_index`, all of `term`, are on disk.

    The record may hold more entries, which were replaced by other records or removed by compaction.
    """

    first_index: int
    last_index: int
    term: int
    sequence: int
    offset: int
    length: int


class SlotColumns:
    """The slots of one group in one segment, as parallel arrays."""

    __slots__ = ("first_indexes", "last_indexes", "lengths", "offsets", "terms")

    def __init__(self) -> None:
        self.first_indexes = array("Q")
        self.last_indexes = array("Q")
        self.terms = array("Q")
        self.offsets = array("I")
        self.lengths = array("I")

    def __len__(self) -> int:
        return len(self.first_indexes)

    def append(
        self, first_index: int, last_index: int, term: int, offset: int, length: int
    ) -> None:
        """Add a record's entries, replacing those from `first_index` on."""
        last_indexes = self.last_indexes
        if last_indexes and first_index <= last_indexes[-1]:
            self.truncate(first_index)
        _append(self.first_indexes, first_index)
        _append(last_indexes, last_index)
        _append(self.terms, term)
        _append(self.offsets, offset)
        _append(self.lengths, length)

    def truncate(self, first_index: int) -> None:
        """Remove all entries at `first_index` and above."""
        keep = bisect_left(self.first_indexes, first_index)
        for column in self.columns():
            del column[keep:]
        if keep and self.last_indexes[-1] >= first_index:
            self.last_indexes[-1] = first_index - 1

    def columns(self) -> tuple[array[int], ...]:
        """Return all columns, in the order of `append`'s arguments."""
        return (self.first_indexes, self.last_indexes, self.terms, self.offsets, self.lengths)


class GroupIndex:
    """Maps the indexes `first_index` … `last_index` of one group to records, and to terms.

    During recovery there may be holes; `missing` finds them. `slots_by_sequence` counts the slots
    in each segment, `live_bytes` is the size of all records with slots. Owner thread only.
    """

    __slots__ = (
        "_first_indexes",
        "_last_indexes",
        "_lengths",
        "_offsets",
        "_sequences",
        "_terms",
        "first_index",
        "last_index",
        "live_bytes",
        "slots_by_sequence",
    )

    def __init__(self) -> None:
        self.first_index = 1
        self.last_index = 0
        self.live_bytes = 0
        self.slots_by_sequence: dict[int, int] = {}
        self._first_indexes = array("Q")
        self._last_indexes = array("Q")
        self._terms = array("Q")
        self._sequences = array("I")
        self._offsets = array("I")
        self._lengths = array("I")

    def __len__(self) -> int:
        return len(self._first_indexes)

    # -- changing

    def append(
        self, first_index: int, last_index: int, term: int, sequence: int, offset: int, length: int
    ) -> None:
        """Add a record's entries, replacing those from `first_index` on."""
        if first_index <= self.last_index:
            self.truncate(first_index)
        _append(self._first_indexes, first_index)
        _append(self._last_indexes, last_index)
        _append(self._terms, term)
        _append(self._sequences, sequence)
        _append(self._offsets, offset)
        _append(self._lengths, length)
        self.last_index = last_index
        self.live_bytes += length
        counts = self.slots_by_sequence
        counts[sequence] = counts.get(sequence, 0) + 1

    def extend(self, sequence: int, added: SlotColumns) -> None:
        """Append the slots of one segment, all of them after the last index."""
        if not added:
            return
        self._first_indexes.extend(added.first_indexes)
        self._last_indexes.extend(added.last_indexes)
        self._terms.extend(added.terms)
        self._sequences.extend(array("I", [sequence]) * len(added))
        self._offsets.extend(added.offsets)
        self._lengths.extend(added.lengths)
        self.last_index = added.last_indexes[-1]
        self.live_bytes += sum(added.lengths)
        counts = self.slots_by_sequence
        counts[sequence] = counts.get(sequence, 0) + len(added)

    def truncate(self, first_index: int) -> None:
        """Remove all entries at `first_index` and above."""
        self._drop(bisect_left(self._first_indexes, first_index), len(self))
        if self._last_indexes and self._last_indexes[-1] >= first_index:
            self._last_indexes[-1] = first_index - 1
        self.last_index = min(self.last_index, first_index - 1)

    def move(self, slot: Slot) -> None:
        """Change where these entries are."""
        first_index, last_index = slot.first_index, slot.last_index
        low = bisect_left(self._last_indexes, first_index)
        high = bisect_right(self._first_indexes, last_index)
        rows = [slot]
        if low < high:
            first, last = self.slot(low), self.slot(high - 1)
            if first.first_index < first_index:
                rows.insert(0, first._replace(last_index=first_index - 1))
            if last.last_index > last_index:
                rows.append(last._replace(first_index=last_index + 1))
        self._drop(low, high)
        for column, values in zip(self._columns(), zip(*rows, strict=True), strict=True):
            column[low:low] = array(column.typecode, values)
        for row in rows:
            self.live_bytes += row.length
            self.slots_by_sequence[row.sequence] = self.slots_by_sequence.get(row.sequence, 0) + 1
        self.last_index = max(self.last_index, last_index)

    def compact(self, index: int) -> None:
        """Remove all entries at `index` and below; the log then begins after it."""
        self._drop(0, bisect_right(self._last_indexes, index))
        if self._first_indexes and self._first_indexes[0] <= index:
            self._first_indexes[0] = index + 1
        self.first_index = index + 1
        self.last_index = max(self.last_index, index)

    def reset(self, index: int) -> None:
        """Remove all entries; the next entry has the index `index + 1`."""
        self._drop(0, len(self))
        self.first_index = index + 1
        self.last_index = index

    # -- reading

    def term(self, index: int) -> int:
        """Return the term at `index`, which must lie within the log."""
        if index >= self._first_indexes[-1]:
            return self._terms[-1]
        return self._terms[bisect_right(self._first_indexes, index) - 1]

    def position(self, index: int) -> int:
        """Return the number of the slot that holds `index`, which must lie within the log."""
        return bisect_right(self._first_indexes, index) - 1

    def slot(self, position: int) -> Slot:
        """Return slot number `position`."""
        return Slot(
            self._first_indexes[position],
            self._last_indexes[position],
            self._terms[position],
            self._sequences[position],
            self._offsets[position],
            self._lengths[position],
        )

    def bytes_between(self, after: int, last: int) -> int:
        """Return the size of the records that end after the index `after`, up to `last`."""
        ends = self._last_indexes
        return sum(self._lengths[bisect_right(ends, after) : bisect_right(ends, last)])

    def slots_in(self, sequence: int, count_max: int) -> list[Slot]:
        """Return the first slots, up to `count_max`, that lie in a segment."""
        found: list[Slot] = []
        position = -1
        for _ in range(min(count_max, self.slots_by_sequence.get(sequence, 0))):
            position = self._sequences.index(sequence, position + 1)
            found.append(self.slot(position))
        return found

    def missing(self) -> int | None:
        """Return the lowest index without a slot, None if the log has no hole."""
        expected = self.first_index
        for first_index, last_index in zip(self._first_indexes, self._last_indexes, strict=True):
            if first_index > expected:
                return expected
            expected = last_index + 1
        return expected if expected <= self.last_index else None

    def _columns(self) -> tuple[array[int], ...]:
        """Return all columns, in the order of a slot's fields."""
        return (
            self._first_indexes,
            self._last_indexes,
            self._terms,
            self._sequences,
            self._offsets,
            self._lengths,
        )

    def _drop(self, low: int, high: int) -> None:
        """Remove the slots low … high - 1, also from the counts."""
        if low >= high:
            return
        counts = self.slots_by_sequence
        for sequence, count in Counter(self._sequences[low:high]).items():
            counts[sequence] -= count
            if not counts[sequence]:
                del counts[sequence]
        self.live_bytes -= sum(self._lengths[low:high])
        for column in self._columns():
            del column[low:high]

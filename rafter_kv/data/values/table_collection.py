"""What hashes, sets and sorted sets have in common: their members are in a `Table`."""

from __future__ import annotations

from collections.abc import Iterator, Sized
from itertools import islice
from typing import Any

from rafter_core.slices import STEPS_PER_SLICE, STEPS_PER_TURN, Incremental
from rafter_kv.costs import CHANGES_PER_PAGE
from rafter_kv.data.values import packed_array
from rafter_kv.data.values.collection import PACKED_MEMBERS_MAX, Collection, is_packed_part
from rafter_kv.data.values.columns import marks_of
from rafter_kv.data.values.relocation import Relocation, relocated
from rafter_kv.data.values.table import GATHERED_MAX, Lookup, Table


class TableCollection(Collection):
    """A collection whose members are in `table`, with `_bytes` in all of their strings."""

    __slots__ = ("_bytes", "table")

    def __init__(self, table: Table | None = None) -> None:
        super().__init__()
        self.table = Table() if table is None else table
        self._bytes = 0

    def __len__(self) -> int:
        return len(self.table)

    def replies_for(self, lookup: Lookup, members: list[bytes], _now_ms: int, /) -> list[Any]:
        """Return the value of each member at a time, or None. `lookup` is one of `table`."""
        return [lookup.get(member) for member in members]

    def gather(self, count: int) -> None:
        """See `Table.gather`."""
        self.table.gather(count)

    def settle(self) -> Incremental[None]:
        """See `Table.settle`."""
        return self.table.settle()

    def remove(self, member: bytes) -> bool:
        """Remove a member; return whether it existed."""
        raise NotImplementedError

    def remove_all(self, members: Iterator[bytes]) -> Incremental[None]:
        """Remove each of some members that exists."""
        while part := [*islice(members, GATHERED_MAX)]:
            if self.filters_faster(len(part)):
                chosen: set[bytes] = set()
                for at in range(0, len(part), STEPS_PER_TURN):
                    chosen.update(part[at : at + STEPS_PER_TURN])
                    yield STEPS_PER_SLICE
                yield from self._filter(chosen)
                continue
            for at in range(0, len(part), CHANGES_PER_PAGE):
                for member in part[at : at + CHANGES_PER_PAGE]:
                    self.remove(member)
                yield CHANGES_PER_PAGE * self.table.change_cost

    def filters_faster(self, count: int) -> bool:
        """Return whether a pass over all members is the faster way to remove so many."""
        return self.table.filters_faster(count)

    def _filter(self, chosen: set[bytes]) -> Incremental[None]:
        removed_bytes = yield from self.table.filter(lambda bucket: marks_of(bucket.keys(), chosen))
        self._bytes -= removed_bytes

    @property
    def is_packable(self) -> bool:
        return self.table.fits_array(self._bytes, PACKED_MEMBERS_MAX)

    @property
    def is_in_place(self) -> bool:
        return self.table.array is not None

    @property
    def needs_rest(self) -> bool:
        return not self.table.has_columns or self.is_packable

    def as_array(self) -> bytes | None:
        return self.table.as_array(1) if len(self.table) else None

    def compact(self) -> None:
        self.table.compact(self._bytes, packed_array.OF_TABLE)

    def packed_parts(self) -> Iterator[list[Any]]:
        return self.table.packed_parts(self._bytes) or self.image_parts()

    def take_packed_part(self, part: list[Any]) -> None:
        if is_packed_part(part):
            self._bytes += self.table.take_packed_part(part)
        else:
            self.take_part(part)

    def relocating(self) -> Relocation:
        return self.table.relocating(relocated)

    def allocations(self) -> list[Sized]:
        return self.table.allocations()

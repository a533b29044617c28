"""What hashes, sets and sorted sets have in common: their members are in a `Table`."""

from __future__ import annotations

from collections.abc import Iterator, Sized
from typing import Any

from rafter_kv.data.values import packed_array
from rafter_kv.data.values.collection import PACKED_MEMBERS_MAX, Collection, is_packed_part
from rafter_kv.data.values.relocation import Relocation, relocated
from rafter_kv.data.values.table import Table


class TableCollection(Collection):
    """A collection whose members are in `table`, with `_bytes` in all of their strings."""

    __slots__ = ("_bytes", "table")

    def __init__(self, table: Table | None = None) -> None:
        super().__init__()
        self.table = Table() if table is None else table
        self._bytes = 0

    def __len__(self) -> int:
        return len(self.table)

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

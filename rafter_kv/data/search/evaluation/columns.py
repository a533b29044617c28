"""Reads the values that an aggregation wants from the index, instead of from the documents."""

from __future__ import annotations

from typing import Any, Final, final

from librt.vecs import vec
from mypy_extensions import u16, u32

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.data.search.evaluation.loading import Column, Loader
from rafter_kv.data.search.indexing.arrays import as_numbers, bitmap_of, cost_of, place_of
from rafter_kv.data.search.indexing.index import Index
from rafter_kv.data.search.indexing.row_columns import NumericColumn
from rafter_kv.data.search.indexing.value_codes import IN_COLUMN, MISSING, UNKNOWN, VALUE_BYTES_MAX

_ROW_BYTES_MAX = 4096
_VALUE_COST: Final = 8


@final
class Columns:
    """The values of a loader in one index, if that `has_all` of its fields."""

    def __init__(self, loader: Loader, index: Index) -> None:
        self._loader, self._index = loader, index
        self._fields = fields = loader.fields or {}
        self.has_all = (
            loader.fields is not None
            and all(field.position in index.codes for field in fields.values())
            and sum(len(name) + VALUE_BYTES_MAX for name in fields) <= _ROW_BYTES_MAX
        )
        self._values: dict[bytes, dict[int, bytes | float | None]] = {
            name: {MISSING: None, UNKNOWN: None} for name in fields
        }

    def taking(self, numbers: vec[u32]) -> Incremental[tuple[list[Column], list[int]]]:
        """Return the documents' values, and the positions of those that must be read."""
        columns: list[Column] = []
        unknown: set[int] = set()
        cost = 0
        for name, field in self._fields.items():
            kept, column = self._index.codes[field.position], self._index.columns[field.position]
            codes, known = kept.of(numbers), self._values[name]
            for at in range(len(codes)):
                if int(codes[at]) == UNKNOWN:
                    unknown.add(int(at))
            if isinstance(column, NumericColumn):
                columns.append((name, _numbers_in(column, numbers, codes)))
            else:
                listed = [int(code) for code in codes]
                for code in {*listed}.difference(known):
                    known[code] = yield from self._loader.converting(name, kept.values[code])
                    cost += _VALUE_COST
                    if cost >= STEPS_PER_SLICE:
                        yield cost
                        cost = 0
                columns.append((name, [known[code] for code in listed]))
            yield cost_of(32 * len(numbers))
        return columns, sorted(unknown)


def _numbers_in(column: NumericColumn, numbers: vec[u32], codes: vec[u16]) -> list[Any]:
    """Return the values of documents in any order; None unless their code is IN_COLUMN."""
    some = vec[u32]([numbers[at] for at in range(len(codes)) if int(codes[at]) == IN_COLUMN])
    ascending = as_numbers(bitmap_of(some))
    firsts = column.firsts(ascending)
    values: list[Any] = [None] * len(codes)
    for at in range(len(codes)):
        if int(codes[at]) == IN_COLUMN:
            values[at] = firsts[place_of(ascending, int(numbers[at]), 0)]
    return values

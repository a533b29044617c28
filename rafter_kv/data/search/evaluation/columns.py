"""Reads the values that an aggregation wants from the index, instead of from the documents."""

from __future__ import annotations

from typing import Any, Final

import numpy as np

from rafter_core.slices import Incremental
from rafter_kv.data.search.evaluation.loading import Loader
from rafter_kv.data.search.indexing.arrays import Array, cost_of
from rafter_kv.data.search.indexing.index import Index
from rafter_kv.data.search.indexing.row_columns import NumericColumn
from rafter_kv.data.search.indexing.value_codes import IN_COLUMN, MISSING, UNKNOWN, VALUE_BYTES_MAX

_ROW_BYTES_MAX: Final = 4096
_VALUE_COST: Final = 8


class Columns:
    """The values of a loader in one index, if that `has_all` of its fields."""

    def __init__(self, loader: Loader, index: Index) -> None:
        self._loader, self._index = loader, index
        self._fields = fields = loader.fields or {}
        self.has_all = (
            loader.fields is not None
            and all(field.position in index.codes for field in fields.values())
            and sum([len(name) + VALUE_BYTES_MAX for name in fields]) <= _ROW_BYTES_MAX
        )
        self._values: dict[bytes, dict[int, bytes | float | None]] = {
            name: {MISSING: None, UNKNOWN: None} for name in fields
        }

    def taking(self, numbers: Array) -> Incremental[tuple[dict[bytes, list[Any]], list[int]]]:
        """Return the documents' values by name, and the positions of those that must be read."""
        columns: dict[bytes, list[Any]] = {}
        is_unknown = np.zeros(len(numbers), bool)
        for name, field in self._fields.items():
            kept, column = self._index.codes[field.position], self._index.columns[field.position]
            codes = kept.of(numbers)
            is_unknown |= codes == UNKNOWN
            if isinstance(column, NumericColumn):
                positions = np.flatnonzero(codes == IN_COLUMN)
                positions = positions[numbers[positions].argsort()]
                found = np.full(len(numbers), None)
                found[positions] = column.firsts(numbers[positions])
                columns[name] = found.tolist()
            else:
                values, listed = self._values[name], codes.tolist()
                for code in {*listed}.difference(values):
                    values[code] = yield from self._loader.converting(name, kept.values[code])
                    yield _VALUE_COST
                columns[name] = [*map(values.__getitem__, listed)]
            yield cost_of(32 * len(numbers))
        return columns, np.flatnonzero(is_unknown).tolist()

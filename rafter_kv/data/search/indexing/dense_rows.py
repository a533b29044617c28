"""A column whose memory follows the number of its documents, whichever of them are removed."""

from __future__ import annotations

from array import array
from typing import Any, Final

import numpy as np

from rafter_kv.data.search.indexing.arrays import Array
from rafter_kv.data.search.indexing.row_columns import FIRST_ROWS, RowColumn

_LINK_BYTES: Final = 8
_COPIED_SINGLY_MAX: Final = 512


class DenseColumn(RowColumn):
    """Fills the row of a removed document with the last row.

    The latest gap stays open, so that replacing a document moves nothing.
    """

    def __init__(self, width: int, dtype: type[np.floating[Any]]) -> None:
        super().__init__(width, dtype)
        self._row_bytes += _LINK_BYTES
        self._rows = array("I")
        """By document number."""
        self._numbers = array("I")
        """By row."""
        self._gap: int | None = None

    def in_row_order(self, numbers: Array) -> Array:
        """Return documents in the order that `blocks_of` needs."""
        rows = self._rows_of(numbers)
        if (rows[1:] > rows[:-1]).all():
            return numbers
        is_wanted = np.zeros(len(self._numbers), bool)
        is_wanted[rows] = True
        return np.frombuffer(self._numbers, np.uint32)[is_wanted].astype(np.intp)

    def gathered(self, numbers: Array) -> Array:
        """Return a copy of the first row of each document."""
        return self._copies_at(self._rows_of(numbers))

    def _copies_at(self, rows: Array) -> Array:
        blocks, bits, mask = self._blocks, self._bits, self._mask
        if len(blocks) == 1:
            return blocks[0].take(rows, 0)
        if len(rows) <= _COPIED_SINGLY_MAX:
            return np.array([blocks[row >> bits][row & mask] for row in rows.tolist()])
        copies, places = np.empty((len(rows), blocks[0].shape[1]), blocks[0].dtype), rows >> bits
        for place in np.flatnonzero(np.bincount(places)).tolist():
            some = np.flatnonzero(places == place)
            copies[some] = blocks[place].take(rows[some] & mask, 0)
        return copies

    def _replaced(self, row: int) -> None:
        """Take note that a row gets the values of another document."""

    def _rows_of(self, numbers: Array) -> Array:
        return np.frombuffer(self._rows, np.uint32)[numbers].astype(np.intp)

    def _row_of(self, number: int) -> int:
        return self._rows[number]

    def _occupy(self, number: int) -> int:
        row, self._gap = self._gap, None
        if row is None:
            row = len(self._numbers)
            self._numbers.append(number)
        if number >= len(self._rows):
            self._rows.frombytes(bytes(self._rows.itemsize * (number + 1 - len(self._rows))))
        self._rows[number], self._numbers[row] = row, number
        self._replaced(row)
        return row

    def _vacate(self, number: int) -> None:
        if self._gap is not None:
            moved = self._numbers.pop()
            last = len(self._numbers)
            if self._gap != last:
                self._values_at(self._gap)[:] = self._values_at(last)
                self._rows[moved], self._numbers[self._gap] = self._gap, moved
                self._replaced(self._gap)
            place, at = last >> self._bits, last & self._mask
            if not at:
                self._blocks.pop()
            elif len(self._blocks[place]) - at > FIRST_ROWS + last // 2:
                self._blocks[place] = self._blocks[place][:at].copy()
        self._gap = self._rows[number]

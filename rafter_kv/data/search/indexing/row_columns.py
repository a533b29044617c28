"""The columns of NUMERIC, GEO and VECTOR fields: a row of numbers for each document."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator
from functools import partial
from itertools import pairwise
from typing import Any, Final, final

import numpy as np
from librt.vecs import append, extend, vec
from mypy_extensions import i64, mypyc_attr, u32
from pyroaring import BitMap

from rafter_core.slices import Incremental
from rafter_kv.data.search.indexing.arrays import (
    SPAN,
    Array,
    as_array,
    as_bitmap,
    as_numbers,
    bitmap_of,
    common,
    cost_of,
    grown,
    place_of,
)
from rafter_kv.data.search.language.points import EARTH_METERS

BLOCK_BYTES = 4 << 20
FIRST_ROWS: Final = 8
_FURTHER_BYTES: Final = 200


@mypyc_attr(allow_interpreted_subclasses=True)
class RowColumn:
    """Rows by document number, in blocks, so that growing copies little and scanning can yield.

    A document with several values has its first in a block, and the others in `further`.
    """

    def __init__(self, width: int, dtype: type[np.floating[Any]]) -> None:
        self.present = BitMap()
        self.several = BitMap()
        self.further: dict[int, Array] = {}
        self.used_bytes = 0
        self._empty = np.zeros((0, width), dtype)
        self._row_bytes = width * self._empty.itemsize
        rows = min(SPAN, BLOCK_BYTES // self._row_bytes)
        self._bits = rows.bit_length() - 1
        self._mask = (1 << self._bits) - 1
        self._blocks: list[Array] = []

    def add(self, number: int, values: list[Any]) -> None:
        """Store the values of a document that has none."""
        row = self._occupy(number)
        place, at = row >> self._bits, row & self._mask
        if place >= len(self._blocks) or at >= len(self._blocks[place]):
            self._grow(place, at)
        self._blocks[place][at] = values[0]
        self.present.add(number)
        self.used_bytes += self._row_bytes
        if len(values) > 1:
            rows = np.array(values[1:], self._empty.dtype).reshape(len(values) - 1, -1)
            self.further[number] = rows
            self.several.add(number)
            self.used_bytes += _FURTHER_BYTES + rows.nbytes

    def _grow(self, place: int, at: int) -> None:
        self._blocks += [self._empty] * (place + 1 - len(self._blocks))
        length = min(self._mask + 1, at + FIRST_ROWS + ((place << self._bits) + at) // 4)
        self._blocks[place] = grown(self._blocks[place], length)

    def _occupy(self, number: int) -> int:
        """Return the row for a new document."""
        return number

    def _vacate(self, number: int) -> None:
        place = number >> self._bits
        if not self.present.range_cardinality(place << self._bits, (place + 1) << self._bits):
            self._blocks[place] = self._empty

    def _row_of(self, number: int) -> int:
        return number

    def _rows_of(self, numbers: Array) -> Array:
        return numbers

    def _values_at(self, row: int) -> Array:
        values: Array = self._blocks[row >> self._bits][row & self._mask]
        return values

    def remove(self, number: int) -> None:
        """Forget the values of a document, if it has any."""
        if number not in self.present:
            return
        self.present.remove(number)
        self._vacate(number)
        self.used_bytes -= self._row_bytes
        rows = self.further.pop(number, None)
        if rows is not None:
            self.several.discard(number)
            self.used_bytes -= _FURTHER_BYTES + rows.nbytes

    def entry(self, number: int) -> list[Any] | None:
        """Return a copy of what was added for a document."""
        if number not in self.present:
            return None
        first = self._values_at(self._row_of(number)).copy()
        return [first, *self.further.get(number, ())]

    def allocations(self) -> list[object]:
        """Return the parts to free one by one."""
        return [self.further, *self._blocks]

    def blocks_of(self, numbers: Array) -> Iterator[tuple[Array, Array, Array]]:
        """Divide numbers in row order by block: yield them, the block, and their rows in it."""
        if not len(numbers):
            return
        rows = self._rows_of(numbers)
        first, last = int(rows[0]) >> self._bits, int(rows[-1]) >> self._bits
        if first == last:
            yield numbers, self._blocks[first], rows & self._mask
            return
        borders = rows.searchsorted(np.arange(first, last + 2) << self._bits).tolist()
        rows = rows & self._mask
        for place, (begin, end) in enumerate(pairwise(borders), first):
            if begin < end:
                yield numbers[begin:end], self._blocks[place], rows[begin:end]

    def adding_further(
        self, found: BitMap, documents: BitMap, test: Callable[[Array], Array]
    ) -> Incremental[None]:
        """Add those of the documents of which a further row passes a test."""
        for number in (documents & self.several) - found:
            if test(self.further[number]).any():
                found.add(number)
            yield 4 * cost_of(self.further[number].size)


@final
class NumericColumn(RowColumn):
    """The numbers of one field."""

    def __init__(self) -> None:
        super().__init__(1, np.float64)

    def between(self, documents: BitMap, low: float, high: float) -> Incremental[BitMap]:
        """Return the documents with a number within inclusive bounds."""
        numbers, inside = as_numbers(common(documents, self.present)), vec[u32]()
        for begin in range(0, len(numbers), SPAN):
            span = numbers[begin : begin + SPAN]
            inside = extend(inside, _between(span, self.firsts(span), low, high))
            yield cost_of(16 * len(span))
        found = bitmap_of(inside)
        if self.further:
            yield from self.adding_further(found, documents, partial(_are_between, low, high))
        return found

    def firsts(self, numbers: vec[u32]) -> vec[float]:
        """Return the first number of each of these ascending documents, which all have one."""
        values = vec[float]()
        begin: i64 = 0
        while begin < len(numbers):
            place = int(numbers[begin]) >> self._bits
            end = place_of(numbers, (place + 1) << self._bits, begin)
            rows = np.asarray(numbers[begin:end])
            found = self._blocks[place].take(rows & self._mask if place else rows)
            values, begin = extend(values, vec[float](found)), end
        return values


def _between(numbers: vec[u32], values: vec[float], low: float, high: float) -> vec[u32]:
    inside = vec[u32](capacity=len(numbers))
    for at in range(len(numbers)):
        if low <= values[at] <= high:
            inside = append(inside, numbers[at])
    return inside


def _are_between(low: float, high: float, rows: Array) -> Array:
    return (rows >= low) & (rows <= high)


@final
class GeoColumn(RowColumn):
    """The longitudes and latitudes of one field."""

    def __init__(self) -> None:
        super().__init__(2, np.float64)

    def around(
        self, documents: BitMap, longitude: float, latitude: float, meters: float
    ) -> Incremental[BitMap]:
        """Return the documents with a point within a radius."""
        chord_max = (
            math.sin(meters / EARTH_METERS / 2) ** 2 if meters < math.pi * EARTH_METERS else 2
        )
        scale = math.cos(math.radians(latitude))

        def is_near(rows: Array) -> Array:
            along = np.sin(np.radians(rows[:, 1] - latitude) / 2) ** 2
            across = np.sin(np.radians(rows[:, 0] - longitude) / 2) ** 2
            is_inside: Array = along + scale * np.cos(np.radians(rows[:, 1])) * across <= chord_max
            return is_inside

        return self._selecting(documents, is_near)

    def _selecting(self, documents: BitMap, test: Callable[[Array], Array]) -> Incremental[BitMap]:
        found = BitMap()
        for numbers, block, rows in self.blocks_of(as_array(common(documents, self.present))):
            found |= as_bitmap(numbers[test(block.take(rows, 0))])
            yield cost_of(32 * len(rows))
        yield from self.adding_further(found, documents, test)
        return found

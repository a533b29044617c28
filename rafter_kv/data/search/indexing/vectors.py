"""The column of a VECTOR field, and its exact search.

A matrix product is fast, but its last bits depend on where a row lies in the matrix. So it only
rules out vectors, with a margin for its rounding errors. The others are measured again in double
precision and row by row, which gives the same distance in every group.
"""

from __future__ import annotations

import math
from typing import Any, Final

import numpy as np
from pyroaring import BitMap

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.data.search.indexing.arrays import (
    Array,
    as_array,
    as_bitmap,
    common,
    cosine_distances,
    cost_of,
    grown,
    spans_of,
)
from rafter_kv.data.search.indexing.dense_rows import DenseColumn
from rafter_kv.data.search.language.schema import VectorFormat

_BLOB_TYPES: Final = {b"FLOAT16": "<f2", b"FLOAT32": "<f4", b"FLOAT64": "<f8"}
_DENSE_SHARE: Final = 4
"""If more than one in so many rows of a block is wanted, all are multiplied: copying costs more."""
_MEASURED_ELEMENTS: Final = 1 << 17
_MEASURED_DIRECTLY: Final = 1 << 13
"""So many elements are measured faster than they are ruled out."""
_NORMS: Final = (1e-12, 1e12)
"""Beyond these lengths a product might overflow or underflow, and rules nothing out."""
_sum: Final = np.add.reduce


def vector_of_blob(blob: bytes, form: VectorFormat) -> Array | None:
    """Decode a vector; return None if it has another length, or an element that is not finite."""
    if len(blob) != form.size_bytes:
        return None
    vector: Array
    if form.element == b"BFLOAT16":
        vector = (np.frombuffer(blob, "<u2").astype(np.uint32) << 16).view(np.float32)
    else:
        vector = np.frombuffer(blob, _BLOB_TYPES[form.element])
    if 0 in np.isfinite(vector).tobytes():
        return None
    return vector.astype(np.float32) if form.element == b"FLOAT16" else vector


def vector_of_numbers(numbers: Array, form: VectorFormat) -> Array | None:
    """Round doubles to the type of a field, and do as `vector_of_blob`."""
    with np.errstate(all="ignore"):
        if form.element != b"BFLOAT16":
            return vector_of_blob(numbers.astype(_BLOB_TYPES[form.element]).tobytes(), form)
        bits = numbers.astype(np.float32).view(np.uint32)
    rounded = (bits + 0x7FFF + ((bits >> 16) & 1)) >> 16
    return vector_of_blob(rounded.astype("<u2").tobytes(), form)


def norms_of(vectors: Array) -> Array:
    """Return the length of each vector; NaN if it is extreme."""
    with np.errstate(all="ignore"):
        norms = np.sqrt(np.einsum("ij,ij->i", vectors, vectors), dtype=np.float64)
    return np.where((norms > _NORMS[0]) & (norms < _NORMS[1]), norms, np.nan)


def _products(block: Array, rows: Array, query: Array) -> Array:
    begin, end = int(rows[0]), int(rows[-1]) + 1
    is_dense = end - begin < _DENSE_SHARE * len(rows)
    products: Array = (block[begin:end] if is_dense else block.take(rows, 0)) @ query
    return products if len(products) == len(rows) else products[rows - begin]


class VectorColumn(DenseColumn):
    """The vectors of one field. Those of 16 bits are stored in 32, which numpy multiplies fast."""

    def __init__(self, form: VectorFormat) -> None:
        self._dtype = np.float64 if form.element == b"FLOAT64" else np.float32
        super().__init__(form.dimensions, self._dtype)
        self.form = form
        self._margin = 2 * (form.dimensions + 8) * float(np.finfo(self._dtype).eps)
        self._norms = np.zeros(0)
        """The length of each first vector; NaN if it is extreme, or the document has several."""
        self._unmeasured = BitMap()
        """The documents whose norms are computed by the next search, many at once."""

    def add(self, number: int, values: list[Any]) -> None:
        super().add(number, values)
        self._unmeasured.add(number)

    def nearest(
        self, documents: BitMap, query: Array, count: int
    ) -> Incremental[tuple[Array, Array]]:
        """Return ascending numbers, with their distances: the closest `count`, and any that tie."""
        numbers = as_array(common(documents, self.present) if count else BitMap())
        if len(numbers) > count + _MEASURED_DIRECTLY // len(query):
            if self._unmeasured:
                yield from self._measure_norms(documents)
            if len(self._blocks) == 1:
                numbers = self._candidates_at_once(numbers, query, count)
                yield cost_of(len(self._numbers) * (4 + len(query) // 8))
            else:
                numbers = yield from self._candidates(numbers, query, count)
        distances = yield from self.distances(numbers, query)
        if len(numbers) <= count:
            return numbers, distances
        ordered = distances.copy()
        ordered.partition(count - 1)
        is_kept = distances <= ordered[count - 1]
        return numbers[is_kept], distances[is_kept]

    @np.errstate(all="ignore")
    def _candidates_at_once(self, numbers: Array, query: Array, count: int) -> Array:
        """Do as `_candidates` in a column of one block, whose rows may be read in any order."""
        block, rows = self._blocks[0][: len(self._numbers)], self._rows_of(numbers)
        is_dense = len(block) < _DENSE_SHARE * len(rows)
        products = block.dot(query)[rows] if is_dense else block.take(rows, 0).dot(query)
        low, high = self._bounds(numbers, products, query)
        high.partition(count - 1)
        candidates: Array = numbers[~(low > high[count - 1])]
        return candidates

    def _candidates(self, numbers: Array, query: Array, count: int) -> Incremental[Array]:
        kept: list[tuple[Array, Array]] = []
        best, bound = np.zeros(0), np.inf
        for span in spans_of(self.in_row_order(numbers)):
            low, high = yield from self._estimates(span, query)
            best = np.concatenate([best, high[high < bound]]) if kept else high
            if len(best) >= count:
                best.partition(count - 1)
                best, bound = best[:count], min(bound, best[count - 1])  # which may be NaN
            is_kept = ~(low > bound)
            kept.append((span[is_kept], low[is_kept]))
            yield cost_of(4 * len(span))
        return np.sort(np.concatenate([span[~(low > bound)] for span, low in kept]))

    def within(self, documents: BitMap, query: Array, radius: float) -> Incremental[BitMap]:
        """Return the documents with a vector at no more than a distance."""
        yield from self._measure_norms(documents)
        found = BitMap()
        for span in spans_of(self.in_row_order(as_array(documents & self.present))):
            low, high = yield from self._estimates(span, query)
            is_inside = high <= radius
            doubtful = np.sort(span[~(is_inside | (low > radius))])
            distances = yield from self.distances(doubtful, query)
            found |= as_bitmap(span[is_inside]) | as_bitmap(doubtful[distances <= radius])
        return found

    def _measure_norms(self, documents: BitMap) -> Incremental[None]:
        wanted = self._unmeasured & documents & self.present
        if not wanted:
            return
        if wanted.max() >= len(self._norms):
            self.used_bytes += 8 * (2 * wanted.max() + 2 - len(self._norms))
            self._norms = grown(self._norms, 2 * wanted.max() + 2)
        for numbers, block, rows in self.blocks_of(self.in_row_order(as_array(wanted))):
            vectors = block.take(rows, 0)
            self._norms[numbers] = norms_of(vectors)
            self._norms[as_array(as_bitmap(numbers) & self.several)] = np.nan
            yield cost_of(vectors.size // 4)
        self._unmeasured -= wanted

    def _estimates(self, numbers: Array, query: Array) -> Incremental[tuple[Array, Array]]:
        """Return a lower and an upper bound of each distance; both are NaN where unknown."""
        parts: list[Array] = []
        pending = [*self.blocks_of(numbers)][::-1]
        while pending:
            cost = 0
            with np.errstate(all="ignore"):
                while pending and cost < STEPS_PER_SLICE:
                    _, block, rows = pending.pop()
                    parts.append(_products(block, rows, query))
                    cost += cost_of(len(rows) * len(query) // 8)
            yield cost
        with np.errstate(all="ignore"):
            return self._bounds(numbers, np.concatenate(parts), query)

    def _bounds(self, numbers: Array, products: Array, query: Array) -> tuple[Array, Array]:
        """Do as `_estimates`, given the products. The caller silences warnings of overflows."""
        norms, exact = self._norms[numbers], query.astype(np.float64)
        norm = math.sqrt(exact.dot(exact))
        norm = norm if _NORMS[0] < norm < _NORMS[1] else np.nan
        if self.form.metric == b"COSINE":
            cosines = products / (norms * norm)
            return 1 - self._margin - cosines, 1 + self._margin - cosines
        if self.form.metric == b"IP":
            middle = 1 - products.astype(np.float64)
            margin = norms * (norm * self._margin) + 1e-15
        else:
            squares = norms * norms + norm * norm
            middle, margin = squares - 2 * products, squares * self._margin
        return middle - margin, middle + margin

    def distances(self, numbers: Array, query: Array) -> Incremental[Array]:
        """Return the distance of each of these ascending documents: that of its closest vector."""
        parts, exact = [], query.astype(np.float64)
        size = max(1, _MEASURED_ELEMENTS // len(query))
        for begin in range(0, len(numbers), size):
            vectors = self.gathered(numbers[begin : begin + size])
            parts.append(self._measured(vectors, exact))
            yield 8 * cost_of(vectors.size // 4)
        distances = parts[0] if len(parts) == 1 else np.concatenate([np.zeros(0), *parts])
        for number in self.several & as_bitmap(numbers) if self.several else ():
            at, vectors = numbers.searchsorted(number), self.further[number]
            distances[at] = min(distances[at], self._measured(vectors, exact).min())
            yield 8 * cost_of(vectors.size // 4)
        return distances

    def _measured(self, vectors: Array, query: Array) -> Array:
        """Return distances as Redis defines them. That of L2 is squared."""
        if self._dtype is np.float32:  # whose products cannot overflow a double
            return self._distances_of(vectors.astype(np.float64), query)
        with np.errstate(all="ignore"):
            return self._distances_of(vectors, query)

    def _distances_of(self, rows: Array, query: Array) -> Array:
        if self.form.metric == b"COSINE":
            squares = _sum(rows * rows, 1)
            return cosine_distances(_sum(rows * query, 1), squares, float(_sum(query * query)))
        if self.form.metric == b"L2":
            distances = _sum(np.square(rows - query), 1)
        else:
            distances = 1.0 - _sum(rows * query, 1)
        without_nan: Array = np.fmin(distances, np.inf)
        return without_nan

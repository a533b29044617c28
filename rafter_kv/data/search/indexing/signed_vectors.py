"""The column of an HNSW field, whose sign bits narrow the documents for the exact search.

A vector without signs is never ruled out. So signing may lag, and no search waits for it.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

import numpy as np
from numpy.random import default_rng
from pyroaring import BitMap

from rafter_core.slices import Incremental
from rafter_kv.data.search.indexing.arrays import Array, as_array, as_bitmap, cost_of
from rafter_kv.data.search.indexing.signs import DIRECTIONS, ROW_BYTES, SignBlock, directions_from
from rafter_kv.data.search.indexing.vectors import VectorColumn, norms_of
from rafter_kv.data.search.language.schema import VectorFormat

DIMENSIONS: Final = range(96, 4097)
"""Shorter vectors are multiplied as fast, and the directions for longer ones are too large."""
VECTORS_MIN: Final = 8192
"""A column has signs from this size on, until it has shrunk to half of it."""
BLOCK_ROWS: Final = 1 << 15
GROWTH_ROWS: Final = 1 << 11
BATCH_ROWS: Final = 128
"""Fewer vectors stay without signs: signing them alone costs more than measuring them."""

_BATCH_ELEMENTS_MAX: Final = 1 << 17
_SAMPLE_ROWS: Final = 256
_DRIFT_MAX: Final = 0.05
"""A center is replaced if it adds this share to the mean square of the offsets."""
_ELEMENTS_PER_BOUND: Final = 32
"""So many elements of scattered vectors are multiplied in the time of one row's bound."""
_STRIPE: Final = 16


def vector_column(form: VectorFormat) -> VectorColumn:
    """Return an empty column for a field."""
    has_signs = form.algorithm == b"HNSW" and form.dimensions in DIMENSIONS
    return SignedColumn(form) if has_signs else VectorColumn(form)


class SignedColumn(VectorColumn):
    """Signs are kept by row, so their memory follows the number of vectors."""

    def __init__(self, form: VectorFormat) -> None:
        super().__init__(form)
        self._may_sign = True
        self._sign_bytes = 0
        self._drop_signs()

    def _drop_signs(self) -> None:
        self._directions = np.zeros((0, self.form.dimensions), np.float32)
        self._signs: dict[int, SignBlock] = {}
        self._unsigned = BitMap(range(len(self._numbers)))
        """The rows that have changed since they were signed."""
        self._until_review: Counter[int] = Counter()
        """By block, how many rows may be signed before its center is checked."""
        self._count_signs()

    def _count_signs(self) -> None:
        before = self._sign_bytes
        rows = len(self.present) if self._signs else 0
        self._sign_bytes = self._directions.nbytes + ROW_BYTES * rows
        self.used_bytes += self._sign_bytes - before

    def give_up_signs(self) -> bool:
        """If it has signs, free them and do without from now on. Return whether it had any."""
        if not self._sign_bytes:
            return False
        self._may_sign = False
        self._drop_signs()
        return True

    def allocations(self) -> list[object]:
        return [*super().allocations(), *self._signs.values()]

    # Signing ----------------------------------------------------------------------------------

    def _replaced(self, row: int) -> None:
        self._unsigned.add(row)
        if block := self._signs.get(row // BLOCK_ROWS):
            block.forget(row % BLOCK_ROWS)

    def _vacate(self, number: int) -> None:
        super()._vacate(number)
        end = len(self._numbers)
        self._unsigned.discard(end)
        if not self._sign_bytes:
            return
        place, rows = divmod(end, BLOCK_ROWS)
        if end < VECTORS_MIN // 2:
            self._drop_signs()
        elif not rows:
            self._signs.pop(place, None)
        elif (block := self._signs.get(place)) and block.capacity >= rows + 2 * GROWTH_ROWS:
            block.resize(block.capacity - GROWTH_ROWS)
        self._count_signs()

    @property
    def needs_signing(self) -> bool:
        """Whether `sign` has work."""
        is_large = bool(self._signs) or len(self.present) - len(self.several) >= VECTORS_MIN
        return is_large and self._may_sign and len(self._unsigned) >= BATCH_ROWS

    def sign(self) -> int:
        """Do a few milliseconds of signing, and return the cost. Searches may be in progress."""
        dimensions = self.form.dimensions
        if len(self._directions) < DIRECTIONS:
            more = directions_from(len(self._directions), dimensions)
            self._directions = np.concatenate([self._directions, more])
        else:
            place = self._unsigned.min() // BLOCK_ROWS
            block, first = self._prepared(place), place * BLOCK_ROWS
            rows = as_array(self._unsigned[: _BATCH_ELEMENTS_MAX // dimensions])
            rows = rows[rows < first + BLOCK_ROWS]
            self._unsigned -= as_bitmap(rows)
            self._until_review[place] -= len(rows)
            rows, vectors = self._signable(rows)
            block.sign(rows - first, vectors)
        self._count_signs()
        return cost_of(2 * _BATCH_ELEMENTS_MAX)

    def _prepared(self, place: int) -> SignBlock:
        """Return a block with room for its rows; a new one if these have left its center."""
        block, first = self._signs.get(place), place * BLOCK_ROWS
        count = min(BLOCK_ROWS, len(self._numbers) - first)
        if block is None or self._until_review[place] <= 0:
            center, spread = self._center_of(first, count)
            self._until_review[place] = count // 4
            if block is None or np.square(center - block.center).sum() > _DRIFT_MAX * spread:
                margin = 4 * (self.form.dimensions + 8) * float(np.finfo(np.float32).eps)
                block = SignBlock(self._directions, center, self.form.metric, margin)
                self._signs[place] = block
                self._unsigned.add_range(first, first + count)
                self._until_review[place] += count
        if block.capacity < count:
            block.resize(count + -count % GROWTH_ROWS)
        return block

    def _center_of(self, first: int, count: int) -> tuple[Array, float]:
        """Estimate the mean and the variance of some rows, without unusually long vectors."""
        sample = default_rng(0).choice(count, min(count, _SAMPLE_ROWS), replace=False)
        _, vectors = self._signable(first + sample)
        if not len(vectors):
            return np.zeros(self.form.dimensions, np.float32), np.inf
        norms = norms_of(vectors)
        vectors = vectors[norms <= 8 * np.sort(norms)[len(norms) // 2]]
        return vectors.mean(axis=0).astype(np.float32), float(vectors.var(axis=0).sum())

    def _signable(self, rows: Array) -> tuple[Array, Array]:
        """Return the rows whose document has one vector of ordinary length, and what to sign."""
        vectors = self._copies_at(rows)
        norms = norms_of(vectors)
        is_usable = ~np.isnan(norms)
        if self.several:
            is_usable &= [self._numbers[row] not in self.several for row in rows.tolist()]
        vectors = vectors[is_usable]
        if self.form.metric == b"COSINE":
            vectors /= norms[is_usable, None].astype(vectors.dtype)
        return rows[is_usable], vectors

    # Searching --------------------------------------------------------------------------------

    def perhaps_nearest(self, documents: BitMap, query: Array, count: int) -> Incremental[BitMap]:
        """Return the documents without most of those that are not among the nearest `count`."""
        documents, tried = documents & self.present, 4 * count + 24
        if not (count and 2 * _STRIPE * tried < len(documents) and self._pays(documents, query)):
            return documents
        numbers, bounds = yield from self._bounding(documents, query)
        stripes = bounds[: len(bounds) - len(bounds) % _STRIPE].reshape(_STRIPE, -1)
        limit = np.partition(np.fmin.reduce(stripes), tried)[tried]
        promising = np.sort(numbers[np.flatnonzero(bounds <= limit)[: 2 * tried]])
        if len(promising) < count:
            return documents
        distances = yield from self.distances(promising, query)
        return _narrowed(documents, numbers, bounds, np.partition(distances, count - 1)[count - 1])

    def perhaps_within(self, documents: BitMap, query: Array, radius: float) -> Incremental[BitMap]:
        """Return the documents without most of those that are beyond a distance."""
        documents = documents & self.present
        if not self._pays(documents, query):
            return documents
        numbers, bounds = yield from self._bounding(documents, query)
        return _narrowed(documents, numbers, bounds, radius)

    def _pays(self, documents: BitMap, query: Array) -> bool:
        rows = len(self._numbers)
        return (
            2 * (len(self._unsigned) + len(self.several)) < rows
            and (len(documents) - VECTORS_MIN // 4) * len(query) > _ELEMENTS_PER_BOUND * rows
            and not np.isnan(norms_of(query[None])[0])
        )

    def _bounding(self, documents: BitMap, query: Array) -> Incremental[tuple[Array, Array]]:
        """Return the numbers of documents in any order, and their lower bounds or NaN."""
        yield from self._measure_norms(documents)  # all at once, instead of some in each search
        if self.form.metric == b"COSINE":
            query = query / np.sqrt(query @ query)
        reaches = self._directions @ query.astype(np.float32, copy=False)
        bounds = np.full(len(self._numbers), np.nan, np.float32)
        for place, block in [*self._signs.items()]:
            part = bounds[place * BLOCK_ROWS :][: block.capacity]
            part[:] = block.lower_bounds(query, reaches)[: len(part)]
            yield cost_of(4 * len(part))
        if len(documents) < len(self.present):
            numbers = as_array(documents)
            return numbers, bounds.take(self._rows_of(numbers))
        numbers = np.array(self._numbers, np.uint32)
        if self._gap is not None:
            numbers[self._gap], bounds[self._gap] = numbers[-1], bounds[-1]
        return numbers[: len(documents)], bounds[: len(documents)]


def _narrowed(documents: BitMap, numbers: Array, bounds: Array, radius: float) -> BitMap:
    with np.errstate(over="ignore"):
        kept = np.flatnonzero(~(bounds > np.float32(radius)))
    # Scattered rows are slower to multiply, so ruling out only some gains nothing.
    return as_bitmap(numbers[kept]) if 2 * len(kept) < len(numbers) else documents

"""Puts documents in order. Ties go by key, and documents without a value come last."""

from __future__ import annotations

import math
from typing import Any, Final, TypeAlias, final

import numpy as np
from librt.vecs import append, vec
from mypy_extensions import i64, u32
from pyroaring import BitMap

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.data.search.contents import content_at, loading
from rafter_kv.data.search.evaluation.views import View
from rafter_kv.data.search.indexing.arrays import as_numbers, common, cost_of, place_of
from rafter_kv.data.search.indexing.extraction import sort_text
from rafter_kv.data.search.indexing.row_columns import NumericColumn
from rafter_kv.data.search.indexing.word_columns import TagColumn, TextColumn
from rafter_kv.data.search.language.schema import Field
from rafter_kv.data.values.long_sort import Selection

Ranked: TypeAlias = tuple[bool, Any, bytes, int]
"""The two halves of a `Rank`, the key, and the document's position in the array of numbers."""

_PAGE: Final = 512
_HEAP_MAX: Final = 128
"""To find more of the first documents, those that may be among them are sorted."""
_COMPARED_PER_STEP: Final = 8
_SCANNED_MAX: Final = 16384
"""The documents that are compared with the worst so far between two yields."""


def spread(numbers: vec[u32], some: vec[u32], values: vec[float]) -> vec[float]:
    """Return the values of some of the ascending numbers, and NaN for the others."""
    if len(some) == len(numbers):
        return values
    result = vec[float]([math.nan] * len(numbers))
    place: i64 = 0
    for at in range(len(some)):
        place = place_of(numbers, int(some[at]), place)
        result[place] = values[at]
    return result


def ranking_by_field(
    view: View,
    field: Field,
    documents: BitMap,
    numbers: vec[u32],
    count: int,
    is_descending: bool,
    now_ms: int,
) -> Incremental[list[Ranked]]:
    """Return the first `count` of the documents, whose `numbers` ascend."""
    keys, column = view.index.keys, view.index.columns[field.position]
    if isinstance(column, NumericColumn):
        having = common(documents, column.present)
        some = numbers if having is documents else as_numbers(having)
        values = spread(numbers, some, column.firsts(some))
        return (yield from ranking(keys, numbers, values, count, is_descending))
    selection = Selection(count, is_descending)
    for begin in range(0, len(numbers), _PAGE):
        page = [int(number) for number in numbers[begin : begin + _PAGE]]
        texts = yield from _reading_texts(view, field, now_ms, page)
        selection.add(
            [
                _ranked(texts[at], keys[number], begin + at, is_descending)
                for at, number in enumerate(page)
            ]
        )
        yield len(page) // 2
    return (yield from _first(selection, count))


def _first(selection: Selection, count: int) -> Incremental[list[Ranked]]:
    ranked: list[Ranked] = []
    for items in (yield from selection.ordered()):
        ranked += items[: count - len(ranked)]
    return ranked


def _reading_texts(
    view: View, field: Field, now_ms: int, page: list[int]
) -> Incremental[list[bytes | None]]:
    index = view.index
    column = index.columns[field.position]
    is_stored = (
        b"SORTABLE" in field.flags if isinstance(column, TextColumn) else b"UNF" not in field.flags
    )
    if is_stored and isinstance(column, (TagColumn, TextColumn)):
        return [*map(column.sort_value, page)]
    texts: list[bytes | None] = []
    for number in page:
        content = content_at(view.keyspace, index.keys[number], index.schema, now_ms)
        text: bytes | float | None = None
        if content is not None:
            text = yield from loading(content, index.schema, field.name, now_ms)
        texts.append(sort_text(field, text) if isinstance(text, bytes) else None)
        yield 8
    return texts


def unranked(keys: list[bytes], numbers: vec[u32]) -> Incremental[list[Ranked]]:
    """Return all documents, for a request to which their order is of no concern."""
    ranked: list[Ranked] = []
    value: object = 0.0
    for at in range(len(numbers)):
        ranked.append((False, value, keys[int(numbers[at])], int(at)))
        if at % _PAGE == _PAGE - 1:
            yield _PAGE // 4
    return ranked


def _ranked(value: object, key: bytes, at: int, is_descending: bool) -> Ranked:
    if value is None or value != value:
        return not is_descending, 0, key, at
    return is_descending, value, key, at


def ranking(
    keys: list[bytes], numbers: vec[u32], values: vec[float], count: int, is_descending: bool
) -> Incremental[list[Ranked]]:
    """Return the first `count` documents. A value of NaN is none."""
    if min(count, len(numbers)) > _HEAP_MAX:
        return (yield from _sorting(keys, numbers, values, count, is_descending))
    best = _Best(keys, numbers, values, count, is_descending)
    at: i64 = 0
    while count and at < len(numbers):
        begin, at = at, best.offer(at)
        if at < len(numbers):
            yield cost_of(4 * (at - begin)) + best.take_cost()
    ranked: list[Ranked] = []
    while best.size:
        at = best.pop()
        ranked.append(_ranked(values[at], keys[int(numbers[at])], at, is_descending))
    ranked.reverse()
    return ranked


def _sorting(
    keys: list[bytes], numbers: vec[u32], values: vec[float], count: int, is_descending: bool
) -> Incremental[list[Ranked]]:
    positions = np.arange(len(numbers))
    if len(numbers) > count:
        signed = -np.asarray(values) if is_descending else np.asarray(values)
        bound = np.partition(signed, count - 1)[count - 1]
        if not np.isnan(bound):
            positions = np.flatnonzero(signed <= bound)
        yield cost_of(4 * len(numbers))
    selection = Selection(count, is_descending)
    for begin in range(0, len(positions), _PAGE):
        page: list[int] = positions[begin : begin + _PAGE].tolist()
        selection.add(
            [_ranked(values[at], keys[int(numbers[at])], at, is_descending) for at in page]
        )
        yield len(page) // 2
    return (yield from _first(selection, count))


@final
class _Best:
    """The positions of the first `count` documents so far, as a heap with the last at its root."""

    def __init__(
        self,
        keys: list[bytes],
        numbers: vec[u32],
        values: vec[float],
        count: int,
        is_descending: bool,
    ) -> None:
        self._keys, self._numbers, self._values = keys, numbers, values
        self._count: i64 = min(count, len(numbers))
        self._is_descending = is_descending
        self._heap = vec[i64](capacity=self._count)
        self.size: i64 = 0
        self._compared: i64 = 0

    @property
    def is_tired(self) -> bool:
        """Whether it is time to yield the cost."""
        return self._compared >= _COMPARED_PER_STEP * STEPS_PER_SLICE

    def take_cost(self) -> int:
        """Return the cost of the comparisons since the last call."""
        cost, self._compared = self._compared // _COMPARED_PER_STEP, 0
        return cost

    def offer(self, at: i64) -> i64:
        """Consider some documents from a position on; return the position after them."""
        values = self._values
        end = min(at + _SCANNED_MAX, len(values))
        sign = -1.0 if self._is_descending else 1.0
        while at < end and not self.is_tired:
            if self.size < self._count:
                self._push(at)
            elif self._precedes(at, self._heap[0]):
                self._replace_root(at)
            at += 1
            if self.size == self._count:
                bound = sign * values[self._heap[0]]
                while at < end and sign * values[at] > bound:
                    at += 1
        return at

    def pop(self) -> i64:
        """Remove the last document, and return its position."""
        last = self._heap[0]
        self.size -= 1
        self._replace_root(self._heap[self.size])
        return last

    def _precedes(self, one: i64, other: i64) -> bool:
        self._compared += 1
        value, rival = self._values[one], self._values[other]
        if value < rival:
            return not self._is_descending
        if value > rival:
            return self._is_descending
        if math.isnan(value) != math.isnan(rival):
            return math.isnan(rival)
        keys, numbers = self._keys, self._numbers
        return (keys[int(numbers[one])] < keys[int(numbers[other])]) != self._is_descending

    def _push(self, at: i64) -> None:
        self._heap = append(self._heap, at)
        self.size += 1
        self._raise(at, self.size - 1)

    def _raise(self, at: i64, place: i64) -> None:
        heap = self._heap
        while place and self._precedes(heap[(place - 1) >> 1], at):
            heap[place] = heap[(place - 1) >> 1]
            place = (place - 1) >> 1
        heap[place] = at

    def _replace_root(self, at: i64) -> None:
        """Move the gap down to a leaf first, which halves the comparisons."""
        heap = self._heap
        place: i64 = 0
        while (child := 2 * place + 1) < self.size:
            if child + 1 < self.size and self._precedes(heap[child], heap[child + 1]):
                child += 1
            heap[place] = heap[child]
            place = child
        self._raise(at, place)

"""Puts documents in order. Ties go by key, and documents without a value come last."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final, TypeAlias

import numpy as np

from rafter_core.slices import Incremental
from rafter_kv.data.search.contents import content_at, loading
from rafter_kv.data.search.evaluation.views import View
from rafter_kv.data.search.indexing.arrays import Array, as_array, as_bitmap, cost_of
from rafter_kv.data.search.indexing.extraction import sort_text
from rafter_kv.data.search.indexing.row_columns import NumericColumn
from rafter_kv.data.search.indexing.word_columns import TagColumn, TextColumn
from rafter_kv.data.search.language.schema import Field
from rafter_kv.data.values.long_sort import Selection

Ranked: TypeAlias = tuple[bool, Any, bytes, int]
"""The two halves of a `Rank`, the key, and the document's position in the array of numbers."""
Values: TypeAlias = Array | Callable[[list[int]], Incremental[list[bytes | None]]]
"""What to sort by: a double for each document, NaN if it has none, or what reads its strings."""

_PAGE: Final = 512
_FILTERED_MIN: Final = 24


def spread(numbers: Array, some: Array, values: Array) -> Array:
    """Return an array with the values of some of the ascending numbers, and NaN for the others."""
    if len(some) == len(numbers):
        return values
    result = np.full(len(numbers), np.nan)
    result[numbers.searchsorted(some)] = values
    return result


def values_of(view: View, field: Field, numbers: Array, now_ms: int) -> Values:
    """Return the values of a field by which documents are sorted."""
    index = view.index
    column = index.columns[field.position]
    if isinstance(column, NumericColumn):
        is_complete = len(column.present) == len(index.live)
        some = numbers if is_complete else as_array(as_bitmap(numbers) & column.present)
        return spread(numbers, some, column.firsts(some))
    return partial(_reading_texts, view, field, now_ms)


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


def unranked(keys: list[bytes], numbers: Array) -> Incremental[list[Ranked]]:
    """Return all documents, for a request to which their order is of no concern."""
    ranked: list[Ranked] = []
    for begin in range(0, len(numbers), _PAGE):
        page = enumerate(numbers[begin : begin + _PAGE].tolist(), begin)
        ranked += [(False, 0.0, keys[number], at) for at, number in page]
        yield _PAGE // 4
    return ranked


def _items(
    keys: list[bytes],
    numbers: list[int],
    values: list[Any],
    positions: Iterable[int],
    is_descending: bool,
) -> list[Ranked]:
    has, lacks = is_descending, not is_descending
    return [
        (has, value, keys[number], at)
        if value is not None and value == value
        else (lacks, 0, keys[number], at)
        for value, number, at in zip(values, numbers, positions, strict=True)
    ]


def ranking(
    keys: list[bytes], numbers: Array, values: Values, count: int, is_descending: bool
) -> Incremental[list[Ranked]]:
    """Return the first `count` documents."""
    if not callable(values) and len(numbers) <= _FILTERED_MIN:
        few = _items(keys, numbers.tolist(), values.tolist(), range(len(numbers)), is_descending)
        return sorted(few, reverse=is_descending)[:count]
    positions = np.arange(len(numbers))
    if not callable(values) and len(numbers) > count:
        signed = -values if is_descending else values
        bound = np.partition(signed, count - 1)[count - 1]
        if not np.isnan(bound):
            positions = np.flatnonzero(signed <= bound)
        yield cost_of(4 * len(numbers))
    selection = Selection(count, is_descending)
    for begin in range(0, len(positions), _PAGE):
        page = positions[begin : begin + _PAGE]
        documents = numbers[page].tolist()
        found = (yield from values(documents)) if callable(values) else values[page].tolist()
        selection.add(_items(keys, documents, found, page.tolist(), is_descending))
        yield len(page) // 2
    ranked: list[Ranked] = []
    for items in (yield from selection.ordered()):
        ranked += items[: count - len(ranked)]
    return ranked

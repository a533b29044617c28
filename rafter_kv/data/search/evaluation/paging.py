"""Turns ranked documents into pages of hits: it takes their values, and encodes them later."""

from __future__ import annotations

from collections import deque
from typing import Any, Final

import numpy as np

from rafter_core.slices import Incremental
from rafter_kv.costs import BYTES_PER_STEP
from rafter_kv.data.search.contents import Loaded
from rafter_kv.data.search.evaluation.columns import Columns
from rafter_kv.data.search.evaluation.highlighting import Highlighter
from rafter_kv.data.search.evaluation.loading import Loader
from rafter_kv.data.search.evaluation.matching import Matcher, bounded
from rafter_kv.data.search.evaluation.ranking import Ranked, spread
from rafter_kv.data.search.evaluation.views import View
from rafter_kv.data.search.indexing.arrays import Array, as_array, as_bitmap
from rafter_kv.data.search.language.arguments import error
from rafter_kv.data.search.language.query import Target
from rafter_kv.data.search.parts import PAGE_BYTES, PAGE_ROWS, Rank, check_size, encode
from rafter_kv.data.search.portions import Reading
from rafter_kv.data.values.document import PACKED_TEXT_BYTES_MAX, Document

_HIT_COST: Final = 4
_ROWS_PER_YIELD: Final = 16
_FIELDS_MAX: Final = 100_000
_VALUE_BYTES: Final = 16
_OBJECT_BYTES: Final = 100


class _Batch:
    """Some hits, for the `pages` of a part. Each has its values in `documents` or in `columns`."""

    def __init__(
        self,
        pages: list[bytes],
        ranked: list[Ranked],
        scores: list[float],
        seconds: dict[int, Rank],
    ) -> None:
        self.pages, self.ranked, self.scores, self.seconds = pages, ranked, scores, seconds
        self.distances: dict[bytes, list[float]] = {}
        self.columns: dict[bytes, list[Any]] = {}
        self.documents: dict[int, Document | Loaded] = {}
        self.loaded_bytes = 0
        """The size of the `documents` that are loaded."""

    def distances_of(self, row: int) -> dict[bytes, float]:
        return {name: each[row] for name, each in self.distances.items()} if self.distances else {}

    def rows(self) -> list[Loaded]:
        rows: list[Loaded] = [{} for _ in self.ranked]
        for name, values in self.columns.items():
            for row, value in zip(rows, values, strict=True):
                if value is not None:
                    row[name] = value
        return rows


class Pager:
    """Makes the pages of one search. All methods may raise CommandError."""

    def __init__(
        self, loader: Loader, highlighter: Highlighter | None, reading: Reading, now_ms: int
    ) -> None:
        self._loader, self._highlighter = loader, highlighter
        self._reading, self._now_ms = reading, now_ms
        self._batches: deque[_Batch] = deque()
        self._taken_bytes = self._encoded_bytes = 0

    def taking(
        self,
        view: View,
        matcher: Matcher,
        ranked: list[Ranked],
        numbers: Array,
        scores: Array,
        seconds: dict[int, Rank],
        known: dict[bytes, Array],
    ) -> Incremental[list[bytes]]:
        """Return a list that has the pages of these documents after `finishing`.

        `known` has the distances of all `numbers` to some of the targets, by name.
        """
        pages: list[bytes] = []
        if self._highlighter is not None:
            yield from self.finishing()  # with the words of the previous view
            yield from bounded(self._highlighter.learning(matcher))
        columns = None if self._loader.fields is None else Columns(self._loader, view.index)
        reading = self._reading
        for begin in range(0, len(ranked), PAGE_ROWS):
            items = ranked[begin : begin + PAGE_ROWS]
            positions = np.array([item[3] for item in items])
            batch = _Batch(pages, items, scores[positions].tolist(), seconds)
            wanted, unknown = numbers[positions], [*range(len(items))]
            for target in self._loader.targets:
                if target.name in known:
                    batch.distances[target.name] = known[target.name][positions].tolist()
                    continue
                ascending = np.sort(wanted)
                found = yield from distances_to(matcher, target, ascending)
                batch.distances[target.name] = found[ascending.searchsorted(wanted)].tolist()
            if self._loader.wants_only_distances and self._highlighter is None:
                batch.columns, unknown = self._loader.distance_columns(batch.distances), []
            elif columns is not None and columns.has_all:
                batch.columns, unknown = yield from columns.taking(wanted)
            yield from self._taking_documents(view, batch, unknown)
            reading.copied_bytes += _VALUE_BYTES * len(items) * len(batch.columns)
            self._batches.append(batch)
            if reading.copied_bytes > reading.room_bytes:
                yield from self.finishing()
            yield len(items) // 4
        return pages

    def _taking_documents(self, view: View, batch: _Batch, rows: list[int]) -> Incremental[None]:
        """Keep JSON documents, which are immutable, and the wanted values of hashes."""
        loader, reading, now_ms = self._loader, self._reading, self._now_ms
        for row in rows:
            key = batch.ranked[row][2]
            content = loader.content_at(view.keyspace, key, now_ms)
            if isinstance(content, Document):
                batch.documents[row] = content
                # A longer text is shared with the keyspace.
                reading.copied_bytes += 2 * _OBJECT_BYTES + min(len(content), PACKED_TEXT_BYTES_MAX)
            else:
                loaded = yield from loader.loading(content, key, batch.distances_of(row), now_ms)
                batch.documents[row], size_bytes = loaded, _size_of(loaded)
                reading.copied_bytes += size_bytes + _OBJECT_BYTES * (1 + len(loaded))
                batch.loaded_bytes += size_bytes
                self._taken_bytes += size_bytes
                check_size(size_bytes=self._taken_bytes)
            if not (row + 1) % _ROWS_PER_YIELD:
                yield _ROWS_PER_YIELD * _HIT_COST

    def finishing(self) -> Incremental[None]:
        """Encode what was taken. It reads neither the index nor the keys."""
        while self._batches:
            yield from self._encoding(self._batches.popleft())
        self._reading.copied_bytes = 0

    def _encoding(self, batch: _Batch) -> Incremental[None]:
        rows, documents = batch.rows(), batch.documents
        ready = {row: each for row, each in documents.items() if isinstance(each, dict)}
        is_complete = len(ready) == len(documents) and self._highlighter is None
        key_bytes = sum([len(item[2]) for item in batch.ranked])
        if is_complete and key_bytes + batch.loaded_bytes <= PAGE_BYTES:
            yield self._add_page(batch, 0, [ready.get(at, row) for at, row in enumerate(rows)])
            return
        ready.clear()  # so that each document is freed with its page
        page: list[Loaded] = []
        size_bytes = 0
        for row, (_, _, key, _) in enumerate(batch.ranked):
            loaded = documents.pop(row, rows[row])
            if isinstance(loaded, Document):
                distances = batch.distances_of(row)
                loaded = yield from self._loader.loading(loaded, key, distances, self._now_ms)
            if self._highlighter is not None:
                yield from self._highlighter.rewriting(loaded)
            page.append(loaded)
            size_bytes += len(key) + _size_of(loaded)
            if size_bytes > PAGE_BYTES or row == len(rows) - 1:
                check_size(size_bytes=self._encoded_bytes + size_bytes)
                yield self._add_page(batch, row + 1 - len(page), page)
                page, size_bytes = [], 0

    def _add_page(self, batch: _Batch, begin: int, rows: list[Loaded]) -> int:
        """Encode the hits from a position on, and return the cost."""
        items = zip(batch.ranked[begin:], batch.scores[begin:], rows, strict=False)
        second = batch.seconds.get
        page = encode(
            [(each[:2], each[2], score, row, second(each[3])) for each, score, row in items]
        )
        batch.pages.append(page)
        self._encoded_bytes += len(page)
        check_size(size_bytes=self._encoded_bytes)
        return _HIT_COST * len(rows) + len(page) // BYTES_PER_STEP


def distances_to(matcher: Matcher, target: Target, numbers: Array) -> Incremental[Array]:
    """Return the distance of each document, whose numbers ascend; NaN if it has no vector."""
    column, vector = matcher.vectors(target)
    some = as_array(as_bitmap(numbers) & column.present)
    return spread(numbers, some, (yield from column.distances(some, vector)))


def _size_of(loaded: Loaded) -> int:
    if len(loaded) > _FIELDS_MAX:
        raise error(f"a hash has more than {_FIELDS_MAX} fields; name some in RETURN or LOAD")
    size_bytes = 0
    for name, value in loaded.items():
        size_bytes += len(name) + (len(value) if type(value) is bytes else 8)
    return size_bytes

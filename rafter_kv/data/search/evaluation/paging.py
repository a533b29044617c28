"""Turns ranked documents into pages of hits: it takes their values, and encodes them later."""

from __future__ import annotations

from typing import Final, final

from librt.vecs import vec
from mypy_extensions import u32

from rafter_core.slices import Incremental
from rafter_kv.costs import BYTES_PER_STEP
from rafter_kv.data.search.contents import Loaded
from rafter_kv.data.search.evaluation.columns import Columns
from rafter_kv.data.search.evaluation.highlighting import Highlighter
from rafter_kv.data.search.evaluation.loading import Column, Loader
from rafter_kv.data.search.evaluation.matching import Matcher, bounded
from rafter_kv.data.search.evaluation.ranking import Ranked, spread
from rafter_kv.data.search.evaluation.views import View
from rafter_kv.data.search.indexing.arrays import array_of, as_numbers, bitmap_of, place_of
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
_NO_DISTANCES: Final[dict[bytes, float]] = {}


@final
class _Batch:
    """Some hits, for the `pages` of a part. Each has its values in `documents` or in `columns`."""

    def __init__(
        self, pages: list[bytes], ranked: list[Ranked], scores: vec[float], seconds: dict[int, Rank]
    ) -> None:
        self.pages, self.ranked, self.scores, self.seconds = pages, ranked, scores, seconds
        self.distances: dict[bytes, list[float]] = {}
        self.columns: list[Column] = []
        self.documents: list[Document | Loaded | None] = [None] * len(ranked)

    def distances_of(self, row: int) -> dict[bytes, float]:
        if not self.distances:
            return _NO_DISTANCES
        return {name: each[row] for name, each in self.distances.items()}

    def from_columns(self, row: int) -> Loaded:
        loaded: Loaded = {}
        for name, values in self.columns:
            if (value := values[row]) is not None:
                loaded[name] = value
        return loaded


@final
class Pager:
    """Makes the pages of one search. All methods may raise CommandError."""

    def __init__(
        self, loader: Loader, highlighter: Highlighter | None, reading: Reading, now_ms: int
    ) -> None:
        self._loader, self._highlighter = loader, highlighter
        self._reading, self._now_ms = reading, now_ms
        self._batches: list[_Batch] = []
        self._taken_bytes = self._encoded_bytes = 0

    def taking(
        self,
        view: View,
        matcher: Matcher,
        ranked: list[Ranked],
        numbers: vec[u32],
        scores: vec[float],
        seconds: dict[int, Rank],
        known: dict[bytes, vec[float]],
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
            batch = _Batch(pages, items, scores, seconds)
            for target in self._loader.targets:
                if target.name in known:
                    distances = known[target.name]
                    batch.distances[target.name] = [distances[item[3]] for item in items]
                else:
                    wanted = _numbers_of(items, numbers)
                    batch.distances[target.name] = yield from _measuring(matcher, target, wanted)
            if self._loader.wants_only_distances and self._highlighter is None:
                batch.columns = self._loader.distance_columns(batch.distances)
            elif columns is not None and columns.has_all:
                batch.columns, unknown = yield from columns.taking(_numbers_of(items, numbers))
                yield from self._taking_documents(view, batch, unknown)
            else:
                yield from self._taking_documents(view, batch, [*range(len(items))])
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
                distances = batch.distances_of(row)
                if loader.is_quick:
                    loaded = loader.picked(content, key, distances, now_ms)
                else:
                    loaded = yield from loader.loading(content, key, distances, now_ms)
                batch.documents[row], size_bytes = loaded, _size_of(loaded)
                reading.copied_bytes += size_bytes + _OBJECT_BYTES * (1 + len(loaded))
                self._taken_bytes += size_bytes
                check_size(size_bytes=self._taken_bytes)
            if not (row + 1) % _ROWS_PER_YIELD:
                yield _ROWS_PER_YIELD * _HIT_COST

    def finishing(self) -> Incremental[None]:
        """Encode what was taken. It reads neither the index nor the keys."""
        self._batches.reverse()
        while self._batches:
            yield from self._encoding(self._batches.pop())
        self._reading.copied_bytes = 0

    def _encoding(self, batch: _Batch) -> Incremental[None]:
        hits: list[object] = []
        size_bytes = 0
        for row, (flag, value, key, at) in enumerate(batch.ranked):
            loaded = batch.documents[row]
            if loaded is None:
                loaded = batch.from_columns(row)
            else:
                batch.documents[row] = None  # so that each document is freed with its page
                if isinstance(loaded, Document):
                    distances = batch.distances_of(row)
                    loaded = yield from self._loader.loading(loaded, key, distances, self._now_ms)
                if self._highlighter is not None:
                    yield from self._highlighter.rewriting(loaded)
                size_bytes += _size_of(loaded)
            second: object = batch.seconds.get(at) if batch.seconds else None
            hits.append(((flag, value), key, batch.scores[at], loaded, second))
            size_bytes += len(key)
            if size_bytes > PAGE_BYTES or row == len(batch.ranked) - 1:
                check_size(size_bytes=self._encoded_bytes + size_bytes)
                page = encode(hits)
                batch.pages.append(page)
                self._encoded_bytes += len(page)
                check_size(size_bytes=self._encoded_bytes)
                yield _HIT_COST * len(hits) + len(page) // BYTES_PER_STEP
                hits, size_bytes = [], 0


def _numbers_of(ranked: list[Ranked], numbers: vec[u32]) -> vec[u32]:
    return vec[u32]([numbers[item[3]] for item in ranked])


def _measuring(matcher: Matcher, target: Target, numbers: vec[u32]) -> Incremental[list[float]]:
    """Do as `distances_to` for numbers in any order."""
    ascending = as_numbers(bitmap_of(numbers))
    found = yield from distances_to(matcher, target, ascending)
    return [found[place_of(ascending, int(number), 0)] for number in numbers]


def distances_to(matcher: Matcher, target: Target, numbers: vec[u32]) -> Incremental[vec[float]]:
    """Return the distance of each document, whose numbers ascend; NaN if it has no vector."""
    column, vector = matcher.vectors(target)
    some = as_numbers(bitmap_of(numbers) & column.present)
    distances = yield from column.distances(array_of(some), vector)
    return spread(numbers, some, vec[float](distances))


def _size_of(loaded: Loaded) -> int:
    if len(loaded) > _FIELDS_MAX:
        raise error(f"a hash has more than {_FIELDS_MAX} fields; name some in RETURN or LOAD")
    size_bytes = 0
    for name, value in loaded.items():
        size_bytes += len(name) + (len(value) if type(value) is bytes else 8)
    return size_bytes

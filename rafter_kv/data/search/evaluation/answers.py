"""Answers a search for the documents of one group."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import final

import numpy as np
from librt.vecs import vec
from mypy_extensions import u32
from pyroaring import BitMap

from rafter_core.slices import Incremental
from rafter_kv.data.search.evaluation.highlighting import Highlighter
from rafter_kv.data.search.evaluation.loading import Loader
from rafter_kv.data.search.evaluation.matching import Matcher, bounded
from rafter_kv.data.search.evaluation.paging import Pager, distances_to
from rafter_kv.data.search.evaluation.ranking import Ranked, ranking, ranking_by_field, unranked
from rafter_kv.data.search.evaluation.scoring import Scorer
from rafter_kv.data.search.evaluation.views import View
from rafter_kv.data.search.indexing.arrays import as_numbers, bitmap_of, zeros
from rafter_kv.data.search.indexing.history import Change
from rafter_kv.data.search.indexing.index import Index
from rafter_kv.data.search.language.arguments import error, shown
from rafter_kv.data.search.language.query import Query
from rafter_kv.data.search.language.request import NORM, Request
from rafter_kv.data.search.language.schema import Kind, Schema
from rafter_kv.data.search.parts import (
    Part,
    Rank,
    Statistics,
    check_size,
    summed,
)
from rafter_kv.data.search.portions import Reading


@final
class Search:
    """One request on the views of one group. Every method may raise CommandError."""

    def __init__(
        self,
        request: Request,
        query: Query,
        schema: Schema,
        views: list[View],
        now_ms: int,
        reading: Reading,
    ) -> None:
        self._request, self._query, self._schema, self._now_ms = request, query, schema, now_ms
        self._views = views
        self._matchers = [
            Matcher(view.index, view.visible, request.language, request.may_approximate)
            for view in views
        ]
        loader = Loader(request, query, schema)
        self._targets = {target.name: target for target in query.targets}
        self._scorer = scorer = Scorer(query)
        is_ranked = request.uses_scores and query.nearest is None and not scorer.is_uniform
        self._is_scored = bool(scorer.terms) and (request.has_scores or is_ranked)
        self._is_normalized = request.has_scores and request.scorer == NORM
        has_excerpts = request.highlights or request.summaries
        highlighter = Highlighter(request, schema, scorer.terms) if has_excerpts else None
        self.pager = Pager(loader, highlighter, reading, now_ms)
        self._horizon = math.inf
        """The distance beyond which no vector is among the nearest."""
        name = request.sorted_by
        if name is not None and name not in self._targets:
            if name not in schema.fields:
                raise error(f"Property `{shown(name)}` not loaded nor in schema")
            if schema.fields[name].kind is Kind.VECTOR:
                raise error(f"cannot sort by the vector `{shown(name)}`; sort by a distance")

    def measuring(self) -> Incremental[Statistics]:
        """Return the statistics of this group; none if the search needs no scores."""
        found: list[Statistics] = []
        for matcher in self._matchers if self._is_scored else ():
            measured = yield from bounded(self._scorer.measuring(matcher))
            found.append(measured)
        return found[0] if len(found) == 1 else summed(found)

    def answering(self, statistics: Statistics | None) -> Incremental[list[Part]]:
        """Return the parts, given the statistics of all groups; None if there is no other group.

        Their pages are complete after `pager.finishing`.
        """
        is_alone = statistics is None and len(self._views) == 1
        if statistics is None and not is_alone:
            statistics = yield from self.measuring()
        parts: list[Part] = []
        for at, view in enumerate(self._views):
            part = yield from self._part(view, self._matchers[at], statistics, is_alone)
            parts.append(part)
        return parts

    def is_affected_by(self, changes: Sequence[Change], is_answered: bool) -> Incremental[bool]:
        """Return whether any version of changed documents may alter the answer.

        Call it before and after `answering`: only then is it known how near a neighbor must be.
        """
        if is_answered != (self._query.nearest is not None):
            return False
        index = Index(self._schema)
        for change in changes:
            if self._is_scored and self._scorer.depends_on(change):
                return True
            for version in filter(None, change):
                if version.has_field_deadline and version.deadline_ms <= self._now_ms:
                    return True  # it had further versions, as its fields expired
                yield from index.putting(b"%d" % len(index.keys), version)
        yield from index.posting()
        matcher = Matcher(index, index.live, self._request.language)
        found = yield from bounded(matcher.matching(self._query.root, index.live))
        if self._query.nearest is None:
            return bool(found)
        column, vector = matcher.vectors(self._query.nearest)
        return bool((yield from column.within(found, vector, self._horizon)))

    def _part(
        self, view: View, matcher: Matcher, statistics: Statistics | None, is_alone: bool
    ) -> Incremental[Part]:
        request, query = self._request, self._query
        found = yield from bounded(matcher.matching(query.root, view.visible))
        numbers = vec[u32]()
        known: dict[bytes, vec[float]] = {}
        total: int  # not the `i64` of a vector's length, which a LIMIT may exceed
        if query.nearest is not None:
            numbers = yield from self._nearest(matcher, found, known)
            found = (
                bitmap_of(numbers) if self._is_scored or request.sorted_by is not None else found
            )
            total, nearest = len(numbers), query.count
        else:
            total, nearest = len(found), None
        is_reordered = query.nearest is not None and request.sorted_by is not None
        if query.nearest is not None and request.sorted_by == query.nearest.name:
            is_reordered = request.is_descending
        needs_all = is_reordered or (self._is_normalized and nearest is not None)
        end = total
        if request.pipeline is None:
            check_size(results=min(request.count, total - request.offset))
            if not (needs_all and request.count):
                end = min(total, request.offset + request.count) if request.count else 0
        skipped = min(request.offset, end) if is_alone and not needs_all else 0
        check_size(rows=end)
        if skipped == end:
            return Part(total, skipped, nearest, [])
        if query.nearest is None:
            numbers = as_numbers(found)
        scores = yield from self._scores(matcher, statistics, found, numbers)
        keys = view.index.keys
        seconds: dict[int, Rank] = {}
        if is_reordered:
            again = yield from self._sorting(view, matcher, found, numbers, known, total)
            seconds = {at: (flag, value) for flag, value, _, at in again}
        if query.nearest is not None:
            ranked = yield from ranking(keys, numbers, known[query.nearest.name], end, False)
        elif request.pipeline is not None and not request.pipeline.depends_on_order:
            ranked = yield from unranked(keys, numbers)
        elif request.sorted_by is None:
            ranked = yield from ranking(keys, numbers, _negated(scores), end, False)
        else:
            ranked = yield from self._sorting(view, matcher, found, numbers, known, end)
        pages = yield from self.pager.taking(
            view, matcher, ranked[skipped:], numbers, scores, seconds, known
        )
        best = _highest(scores) if self._is_normalized else 0.0
        return Part(total, skipped, nearest, pages, best)

    def _scores(
        self, matcher: Matcher, statistics: Statistics | None, found: BitMap, numbers: vec[u32]
    ) -> Incremental[vec[float]]:
        """Return the scores, or zeros if they neither show nor rank. No statistics mean alone."""
        is_only_match = statistics is None and len(numbers) == 1
        if not self._is_scored or (is_only_match and not self._request.has_scores):
            return zeros(len(numbers))
        if statistics is None:
            statistics = yield from self.measuring()
        return (yield from bounded(self._scorer.scoring(matcher, statistics, found, numbers)))

    def _nearest(
        self, matcher: Matcher, found: BitMap, known: dict[bytes, vec[float]]
    ) -> Incremental[vec[u32]]:
        """Return the ascending numbers of the nearest documents, and make their distances known."""
        target, count = self._query.nearest, self._query.count
        assert target is not None
        near, far = yield from matcher.nearest(target, found, count)
        numbers, distances = vec[u32](near.astype(np.uint32)), vec[float](far)
        if len(near) > count:  # which may exceed the `i64` of a vector's length
            ranked = yield from ranking(matcher.index.keys, numbers, distances, count, False)
            kept = np.sort([at for _, _, _, at in ranked])
            numbers, distances = vec[u32](near[kept].astype(np.uint32)), vec[float](far[kept])
        if len(near) >= count:
            self._horizon = min(self._horizon, _highest(distances))
        known[target.name] = distances
        return numbers

    def _sorting(
        self,
        view: View,
        matcher: Matcher,
        found: BitMap,
        numbers: vec[u32],
        known: dict[bytes, vec[float]],
        count: int,
    ) -> Incremental[list[Ranked]]:
        """Return the first documents in the order of SORTBY."""
        name, is_descending = self._request.sorted_by, self._request.is_descending
        assert name is not None
        if name not in self._targets:
            field, now_ms = self._schema.fields[name], self._now_ms
            work = ranking_by_field(view, field, found, numbers, count, is_descending, now_ms)
            return (yield from work)
        if name not in known:
            known[name] = yield from distances_to(matcher, self._targets[name], numbers)
        return (yield from ranking(view.index.keys, numbers, known[name], count, is_descending))


def _highest(values: vec[float]) -> float:
    highest = -math.inf
    for value in values:
        highest = max(highest, value)
    return highest


def _negated(values: vec[float]) -> vec[float]:
    negated = zeros(len(values))
    for at in range(len(values)):
        negated[at] = -values[at]
    return negated

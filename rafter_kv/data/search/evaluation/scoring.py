"""Scores documents with BM25 along the tree of a query, by the statistics of all groups.

Statistics are integers and the operations have a fixed order, so a score does not depend on the
group that computes it. A query without words needs no statistics, so that a tag filter is not
outdated by every new document: each of its tags adds just its weight.
"""

from __future__ import annotations

import math
from typing import Final, final

import numpy as np
from librt.vecs import extend, vec
from mypy_extensions import u32
from pyroaring import BitMap

from rafter_core.slices import Incremental
from rafter_kv.data.search.evaluation.matching import Matcher
from rafter_kv.data.search.indexing.arrays import (
    SPAN,
    Array,
    array_of,
    as_array,
    as_numbers,
    bitmap_of,
    cost_of,
)
from rafter_kv.data.search.indexing.history import Change
from rafter_kv.data.search.indexing.word_columns import TextColumn
from rafter_kv.data.search.language.query import (
    AllOf,
    AnyOf,
    Form,
    Node,
    Optional,
    Phrase,
    Query,
    Term,
    Weighted,
)
from rafter_kv.data.search.parts import Statistics

SATURATION: Final = 1.2
LENGTH_SHARE: Final = 0.75
_WEIGHT_MAX: Final = 1e100
_UNUSED: Final = np.zeros(1)
"""No uses, in any number of documents."""


@final
class _Branch:
    """What counts only for the documents that a node matches. `weights` has numbers of terms."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.weights: list[tuple[int, float]] = []
        self.branches: list[_Branch] = []


@final
class Scorer:
    """The scores of one query."""

    def __init__(self, query: Query) -> None:
        self.terms: list[Term] = []
        """The words and tags that are not negated, in the order of the statistics."""
        self.is_uniform = True
        """Whether all matches have the same score."""
        self._root = _Branch(query.root)
        self._collect(query.root, 1.0, self._root, True)
        self.needs_statistics = not all(term.is_tag for term in self.terms)

    def _collect(self, node: Node, weight: float, branch: _Branch, is_implied: bool) -> None:
        """Add the terms of a node. It `is_implied` if it matches wherever the branch does."""
        if isinstance(node, Weighted):
            self._collect(node.child, min(weight * node.weight, _WEIGHT_MAX), branch, is_implied)
        elif isinstance(node, (Optional, AnyOf)):
            for child in node.children if isinstance(node, AnyOf) else (node.child,):
                self._collect(child, weight, branch, False)
        elif isinstance(node, (AllOf, Phrase)):
            inner = branch if is_implied else _Branch(node)
            for child in node.children:
                self._collect(child, weight, inner, True)
            if inner is not branch and (inner.weights or inner.branches):
                branch.branches.append(inner)
                self.is_uniform = False
        elif isinstance(node, Term):
            self.is_uniform = self.is_uniform and is_implied and node.is_tag
            self._add(node, weight, branch)

    def _add(self, term: Term, weight: float, branch: _Branch) -> None:
        """Add a term. Half the weight of a word goes to its stem, and half to its exact form."""
        has_halves = term.form is Form.STEMMED
        forms = [term, Term(term.fields, term.text)] if has_halves else [term]
        for each in forms if term.fields else ():
            branch.weights.append((len(self.terms), weight / len(forms)))
            self.terms.append(each)

    def depends_on(self, change: Change) -> bool:
        """Return whether a change of one document may alter the scores of others."""
        if not self.needs_statistics:
            return False
        old, new = [each.entries if each else None for each in change]
        tag_fields = {term.fields[0].position for term in self.terms if term.is_tag}
        if old and new and any(old[at] != new[at] for at in tag_fields):
            return True
        return change.alters_statistics

    def measuring(self, matcher: Matcher) -> Incremental[Statistics]:
        """Return the statistics of the visible documents; none if the query needs none."""
        if not self.needs_statistics:
            return []
        matcher.check_patterns(self.terms)
        statistics = [len(matcher.visible), matcher.index.length_of(matcher.visible)]
        for term in self.terms:
            frequency = yield from matcher.frequency_of(term)
            statistics.append(frequency)
        return statistics

    def scoring(
        self, matcher: Matcher, statistics: Statistics, documents: BitMap, numbers: vec[u32]
    ) -> Incremental[vec[float]]:
        """Return the scores of documents that the query matches, whose `numbers` ascend."""
        scores = vec[float]()
        for begin in range(0, len(numbers), SPAN):
            span = numbers[begin : begin + SPAN]
            some = documents if len(span) == len(numbers) else bitmap_of(span)
            more = yield from self._of_branch(self._root, matcher, statistics, some, span)
            more *= matcher.index.schema.score
            scores = extend(scores, vec[float](more))
        return scores

    def _of_branch(
        self,
        branch: _Branch,
        matcher: Matcher,
        statistics: Statistics,
        documents: BitMap,
        numbers: vec[u32],
    ) -> Incremental[Array]:
        count, length = (statistics[0], statistics[1]) if statistics else (0, 0)
        scores, wanted = np.zeros(len(numbers)), array_of(numbers)
        relative = np.asarray(matcher.index.lengths)[wanted] * (count / length if length else 0.0)
        damping = SATURATION * (1 - LENGTH_SHARE + LENGTH_SHARE * relative)
        counter = _Counter(matcher, documents, numbers)
        yield 4 * cost_of(len(numbers))
        for at, weight in branch.weights:
            term, rarity = self.terms[at], 1.0
            if statistics:
                frequency = statistics[2 + at]
                if not frequency:
                    continue
                rarity = math.log(1 + (count - frequency + 0.5) / (frequency + 0.5))
            if not term.is_tag:
                uses = yield from counter.counting(term)
                scores += weight * rarity * (SATURATION + 1) * uses / (uses + damping)
                yield 2 * cost_of(len(numbers))
            elif having := (yield from matcher.matching(term, documents)):
                scores[wanted.searchsorted(as_array(having))] += weight * rarity
                yield cost_of(8 * len(having))
        for inner in branch.branches:
            if having := (yield from matcher.matching(inner.node, documents)):
                some = as_numbers(having)
                added = yield from self._of_branch(inner, matcher, statistics, having, some)
                scores[wanted.searchsorted(array_of(some))] += added
        return scores


@final
class _Counter:
    """Counts words in documents. It keeps the last counts, since a stem often has only one word."""

    def __init__(self, matcher: Matcher, documents: BitMap, numbers: vec[u32]) -> None:
        self._matcher, self._documents, self._numbers = matcher, documents, numbers
        self._words: list[tuple[int, float, list[int]]] = []
        self._uses: Array = _UNUSED

    def counting(self, term: Term) -> Incremental[Array]:
        """Return how often each document has a term, with the weights of the fields."""
        words = []
        for each in term.fields:
            ids = yield from self._matcher.ids(term, each)
            if ids:
                words.append((each.position, each.weight, ids))
        if words != self._words:
            self._words, self._uses = words, _UNUSED
            for position, weight, ids in words:
                column = self._matcher.index.columns[position]
                assert isinstance(column, TextColumn)
                counts = yield from column.counting(ids, self._documents, self._numbers)
                counts = counts if weight == 1 else weight * counts
                self._uses = counts if self._uses is _UNUSED else self._uses + counts
        return self._uses

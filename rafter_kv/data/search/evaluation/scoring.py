"""Scores documents with BM25, by the statistics of all groups.

Each word of the query that is not negated adds to the score of the documents that have it. A stem
or a pattern counts as one word. Statistics are integers and the operations have a fixed order, so a
score does not depend on the group that computes it.
"""

from __future__ import annotations

import math
from typing import Final

import numpy as np

from rafter_kv.costs import Incremental
from rafter_kv.data.search.evaluation.matching import Matcher
from rafter_kv.data.search.indexing.arrays import Array, as_bitmap, cost_of, spans_of
from rafter_kv.data.search.indexing.word_columns import TextColumn
from rafter_kv.data.search.language.query import Phrase, Query, Term, weighted_leaves
from rafter_kv.data.search.language.schema import Kind
from rafter_kv.data.search.parts import Statistics

SATURATION: Final = 1.2
LENGTH_SHARE: Final = 0.75


def scored_terms(query: Query) -> list[tuple[Term, float]]:
    """Return the terms that add to scores, with their weights."""
    terms: list[tuple[Term, float]] = []
    for node, weight in weighted_leaves(query.root) if query.has_words else ():
        if isinstance(node, Phrase):
            terms += [(Term(node.fields, word), weight) for word in node.words]
        elif isinstance(node, Term) and node.fields and node.fields[0].kind is Kind.TEXT:
            terms.append((node, weight))
    return terms


def measuring(matcher: Matcher, terms: list[tuple[Term, float]]) -> Incremental[Statistics]:
    """Return the statistics of the visible documents."""
    statistics = [len(matcher.visible), matcher.index.length_of(matcher.visible)]
    for term, _ in terms:
        statistics.append(len((yield from matcher.matching(term, matcher.visible))))
    return statistics


def scoring(
    matcher: Matcher, terms: list[tuple[Term, float]], statistics: Statistics, numbers: Array
) -> Incremental[Array]:
    """Return the scores of documents, whose numbers ascend."""
    count, length, *frequencies = statistics
    index, parts = matcher.index, [np.zeros(0)]
    for span in spans_of(numbers):
        documents, scores = as_bitmap(span), np.zeros(len(span))
        relative = index.lengths[span] * (count / length if length else 0.0)
        damping = SATURATION * (1 - LENGTH_SHARE + LENGTH_SHARE * relative)
        for (term, weight), frequency in zip(terms, frequencies, strict=True):
            uses = np.zeros(len(span))
            for field in term.fields if frequency else ():
                column = index.columns[field.position]
                assert isinstance(column, TextColumn)
                if ids := (yield from matcher.ids(term, field)):
                    uses += field.weight * (yield from column.counting(ids, documents, span))
            rarity = math.log(1 + (count - frequency + 0.5) / (frequency + 0.5))
            scores += weight * rarity * (SATURATION + 1) * uses / (uses + damping)
            yield 4 * cost_of(len(span))
        parts.append(scores * index.schema.score)
    return np.concatenate(parts)

"""Finds the documents of one index that a query matches."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, TypeVar, final

from pyroaring import BitMap

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import keeping_result
from rafter_kv.data.search.indexing.arrays import Array, cost_of
from rafter_kv.data.search.indexing.index import Index
from rafter_kv.data.search.indexing.row_columns import GeoColumn, NumericColumn
from rafter_kv.data.search.indexing.signed_vectors import SignedColumn
from rafter_kv.data.search.indexing.spellings import Spellings
from rafter_kv.data.search.indexing.vectors import VectorColumn, vector_of_blob
from rafter_kv.data.search.indexing.word_columns import TextColumn, WordColumn
from rafter_kv.data.search.language.arguments import error
from rafter_kv.data.search.language.query import (
    AllOf,
    AnyOf,
    Ball,
    Circle,
    Form,
    Missing,
    Node,
    Not,
    Optional,
    Phrase,
    Range,
    Target,
    Term,
    Weighted,
)
from rafter_kv.data.search.language.schema import Field

Value = TypeVar("Value")

COST_MAX: Final = 1 << 23
"""The work of matching or scoring one query in one index: some seconds."""

_NONE: Final = BitMap()
_TOO_MUCH: Final = "the query needs too much work; use fewer terms, patterns or phrases"
_EXPENSE: Final[dict[type, int]] = {Term: 0, Missing: 0, Range: 2, Phrase: 3, Circle: 3, Ball: 4}
"""An intersection starts with what is cheap, so that the rest examines few documents."""


def bounded(work: Incremental[Value]) -> Incremental[Value]:
    """Do work, but raise CommandError once it has cost too much."""
    results: list[Value] = []
    total = reported = 0
    for cost in keeping_result(work, results):
        total += cost
        if total > COST_MAX:
            raise error(_TOO_MUCH)
        if total >= reported + STEPS_PER_SLICE:  # each yield passes through many callers
            yield total - reported
            reported = total
    yield total - reported
    return results[0]


def _cheapest_first(nodes: tuple[Node, ...]) -> list[Node]:
    by_expense = sorted([(_EXPENSE.get(type(node), 1), at) for at, node in enumerate(nodes)])
    return [nodes[at] for _, at in by_expense]


@final
class Matcher:
    """Evaluates the nodes of a query on the `visible` documents of an index.

    If it `may_approximate`, sign bits rule out vectors.
    """

    def __init__(
        self, index: Index, visible: BitMap, language: str, may_approximate: bool = False
    ) -> None:
        self._may_approximate = may_approximate
        self.index = index
        self.visible = visible
        self._language = language or index.schema.language
        self._expanded: dict[tuple[object, ...], list[int]] = {}
        self._spellings: dict[int, Spellings] = {}
        self._frequencies: dict[Term, int] = {}

    def check_patterns(self, nodes: Iterable[Node]) -> None:
        """Raise CommandError at once if the patterns among some nodes are too much work."""
        costs: dict[tuple[object, ...], int] = {}
        for node in nodes:
            if isinstance(node, Term) and node.is_pattern:
                for field in node.fields:
                    column = self.index.columns[field.position]
                    if isinstance(column, WordColumn) and b"NOINDEX" not in field.flags:
                        costs[_name_of(node, field)] = column.vocabulary.least_cost(node)
        if sum(cost for name, cost in costs.items() if name not in self._expanded) > COST_MAX:
            raise error(_TOO_MUCH)

    def matching(self, node: Node, documents: BitMap) -> Incremental[BitMap]:
        """Return those of some documents that a node matches. Do not change the bitmap."""
        yield cost_of(len(documents) // 64)
        if isinstance(node, AllOf):
            for child in _cheapest_first(node.children):
                if documents:
                    documents = yield from self.matching(child, documents)
            return documents
        if isinstance(node, AnyOf):
            self.check_patterns(node.children)
            found = BitMap()
            for child in node.children:
                found |= yield from self.matching(child, documents)
            return found
        if isinstance(node, Not):
            return documents - (yield from self.matching(node.child, documents))
        if isinstance(node, Weighted):
            return (yield from self.matching(node.child, documents))
        if isinstance(node, Optional):
            return documents
        if isinstance(node, (Term, Phrase)):
            return (yield from self._having(node, documents))
        return (yield from self._in_range(node, documents))

    def frequency_of(self, term: Term) -> Incremental[int]:
        """Return the number of visible documents that have a term."""
        if term not in self._frequencies:
            yield from self.matching(term, self.visible)
        return self._frequencies[term]

    def _having(self, node: Term | Phrase, documents: BitMap) -> Incremental[BitMap]:
        found, some = _NONE, None if documents is self.index.live else documents
        for field in node.fields:
            column = self.index.columns[field.position]
            if b"NOINDEX" in field.flags:
                continue
            if isinstance(node, Phrase):
                assert isinstance(column, TextColumn)
                more = yield from column.having_phrase(node.words, documents)
            else:
                assert isinstance(column, WordColumn)
                ids = yield from self.ids(node, field)
                more = yield from column.having(ids, some)
            found = found | more if found and more else found or more
            yield 1
        if isinstance(node, Term) and documents is self.visible:
            self._frequencies[node] = len(found)
        return found

    def _in_range(
        self, node: Range | Circle | Ball | Missing, documents: BitMap
    ) -> Incremental[BitMap]:
        if isinstance(node, Ball):
            vectors, query = self.vectors(node.target)
            if self._may_approximate and isinstance(vectors, SignedColumn):
                documents = yield from vectors.perhaps_within(documents, query, node.radius)
            return (yield from vectors.within(documents, query, node.radius))
        column = self.index.columns[node.field.position]
        if isinstance(node, Missing):
            return documents - column.present
        if b"NOINDEX" in node.field.flags:
            return BitMap()
        if isinstance(node, Range):
            assert isinstance(column, NumericColumn)
            return (yield from column.between(documents, node.low, node.high))
        assert isinstance(column, GeoColumn)
        return (yield from column.around(documents, node.longitude, node.latitude, node.meters))

    def nearest(
        self, target: Target, documents: BitMap, count: int
    ) -> Incremental[tuple[Array, Array]]:
        """Do as `VectorColumn.nearest`."""
        vectors, query = self.vectors(target)
        if self._may_approximate and isinstance(vectors, SignedColumn):
            documents = yield from vectors.perhaps_nearest(documents, query, count)
        return (yield from vectors.nearest(documents, query, count))

    def ids(self, term: Term, field: Field) -> Incremental[list[int]]:
        """Return the words of a field that a term stands for."""
        column = self.index.columns[field.position]
        assert isinstance(column, WordColumn)
        vocabulary = column.vocabulary
        if term.form is Form.EXACT:
            return vocabulary.forms_of(term.text, "")
        name = _name_of(term, field)
        ids = self._expanded.get(name)
        if ids is not None:
            return ids
        if term.form is Form.STEMMED:  # `willing` must not find a value that is only `will`
            words, stop_words = vocabulary.words, self.index.schema.stop_words
            forms = vocabulary.forms_of(term.text, self._language)
            ids = [at for at in forms if words[at] == term.text or words[at] not in stop_words]
        else:
            spellings = self._spellings.get(field.position)
            if spellings is None:
                spellings = self._spellings[field.position] = Spellings(vocabulary.words)
            ids = yield from vocabulary.expanding(term, self.visible, spellings)
        self._expanded[name] = ids
        return ids

    def vectors(self, target: Target) -> tuple[VectorColumn, Array]:
        """Return the column and the vector of a target. Raises CommandError."""
        column = self.index.columns[target.field.position]
        assert isinstance(column, VectorColumn)
        query = vector_of_blob(target.blob, column.form)
        if query is None:
            raise error("the query vector has an element that is infinite or not a number")
        return column, query


def _name_of(term: Term, field: Field) -> tuple[object, ...]:
    return field.position, term.text, term.form, term.edits

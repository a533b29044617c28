"""Marks the words of a query in returned texts, and cuts the texts to fragments around them."""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Sequence
from typing import Final, TypeVar

from rafter_core.slices import Incremental
from rafter_kv.costs import BYTES_PER_STEP
from rafter_kv.data.search.contents import Loaded
from rafter_kv.data.search.evaluation.matching import Matcher
from rafter_kv.data.search.indexing.word_columns import TextColumn
from rafter_kv.data.search.language.arguments import error, shown
from rafter_kv.data.search.language.excerpts import Highlight, Summarize
from rafter_kv.data.search.language.query import Term
from rafter_kv.data.search.language.request import Request
from rafter_kv.data.search.language.schema import Field, Kind, Schema
from rafter_kv.data.search.language.tokens import located_words
from rafter_kv.data.search.parts import check_size
from rafter_kv.results import joining

_Option = TypeVar("_Option", Highlight, Summarize)
_WORD_COST: Final = 2
FRAGMENTS_MAX: Final = 1024
FRAGMENT_WORDS_MAX: Final = 65536


class Highlighter:
    """Applies the HIGHLIGHT and SUMMARIZE of a request. All methods may raise CommandError."""

    def __init__(self, request: Request, schema: Schema, terms: Sequence[Term]) -> None:
        self._terms = terms
        self._words: dict[int, set[bytes]] = {}
        self._added_bytes = 0
        fields = {field.source: field for field in schema.fields.values() if _is_text(field)}
        if request.returned is not None:
            known = fields | schema.fields
            fields = {name: known[source] for source, name in request.returned if source in known}
        options: list[Highlight | Summarize] = [*request.highlights, *request.summaries]
        for name in sorted({name for option in options for name in option.fields}):
            if name not in schema.fields and name not in fields:
                raise error(f"Property `{shown(name)}` is not in schema")
        for each in request.summaries:
            if each.fragments > FRAGMENTS_MAX or each.words > FRAGMENT_WORDS_MAX:
                raise error(f"FRAGS is at most {FRAGMENTS_MAX}, and LEN {FRAGMENT_WORDS_MAX}")
        highlights, summaries = _by_name(request.highlights), _by_name(request.summaries)
        self._rules = [
            (name, field, _chosen(highlights, name, field), _chosen(summaries, name, field))
            for name, field in fields.items()
            if _is_text(field)
        ]

    def learning(self, matcher: Matcher) -> Incremental[None]:
        """Find the words that the query stands for in an index, before its documents are marked."""
        self._words = {field.position: set() for _, field, _, _ in self._rules}
        for term in self._terms:
            for field in term.fields:
                column = matcher.index.columns[field.position]
                if field.position in self._words and isinstance(column, TextColumn):
                    ids = yield from matcher.ids(term, field)
                    self._words[field.position].update([column.vocabulary.words[i] for i in ids])
                    yield 1 + len(ids) // 8

    def rewriting(self, loaded: Loaded) -> Incremental[None]:
        """Replace the texts among the values of a document."""
        for name, field, highlight, summary in self._rules:
            text, wanted = loaded.get(name), self._words[field.position]
            if not isinstance(text, bytes) or not (highlight or summary):
                continue
            spans, separator = [(0, len(text))], b""
            if summary is not None:
                spans, separator = yield from _fragments(text, wanted, summary)
            pieces: list[bytes] = []
            for begin, end in spans:
                if highlight is not None and wanted:
                    pieces += yield from self._marking(text[begin:end], wanted, highlight)
                else:
                    pieces.append(text[begin:end])
                pieces.append(self._added(separator))
            loaded[name] = yield from joining(pieces)

    def _added(self, text: bytes) -> bytes:
        self._added_bytes += len(text)
        check_size(size_bytes=self._added_bytes)
        return text

    def _marking(
        self, text: bytes, wanted: set[bytes], tags: Highlight
    ) -> Incremental[list[bytes]]:
        marked: list[bytes] = []
        at = 0
        for words in located_words(text):
            pieces: list[bytes] = []
            for word, begin, end in words:
                if word in wanted:
                    opening, closing = self._added(tags.opening), self._added(tags.closing)
                    pieces += text[at:begin], opening, text[begin:end], closing
                    at = end
            marked.append((yield from joining(pieces)))
            yield _cost_of(words) + len(marked[-1]) // BYTES_PER_STEP
        return [*marked, text[at:]]


def _is_text(field: Field) -> bool:
    return field.kind is Kind.TEXT


def _by_name(options: list[_Option]) -> dict[bytes, _Option]:
    """Return the last option for each field. The one for all fields has an empty name."""
    return {name: option for option in options for name in option.fields or [b""]}


def _chosen(options: dict[bytes, _Option], name: bytes, field: Field) -> _Option | None:
    return options.get(name) or options.get(field.name) or options.get(b"")


def _cost_of(words: list[tuple[bytes, int, int]]) -> int:
    return 32 + _WORD_COST * len(words)


def _fragments(
    text: bytes, wanted: set[bytes], summary: Summarize
) -> Incremental[tuple[list[tuple[int, int]], bytes]]:
    """Return the spans with the most distinct wanted words in order, and what follows each.

    A fragment is a wanted word with half of LEN words on each side. Fragments do not overlap. A
    text without any is cut to the length of one.
    """
    side = summary.words // 2
    before: deque[int] = deque(maxlen=side + 1)
    best: list[tuple[int, int, int]] = []
    found: set[bytes] = set()
    first = end = left = seen = head = 0

    def close() -> None:
        keep = heapq.heappush if len(best) < summary.fragments else heapq.heappushpop
        keep(best, (len(found), -first, end))
        found.clear()
        before.clear()

    for words in located_words(text):
        for word, begin, end in words:
            before.append(begin)
            head, seen = end if seen <= 2 * side else head, seen + 1
            if word in wanted:
                first, left = (first, left) if found else (before[0], side)
                found.add(word)
            if found and not left:
                close()
            left -= 1
        yield _cost_of(words)
    if found:
        close()
    if best:
        return sorted([(-negated, stop) for _, negated, stop in best]), summary.separator
    return [(0, len(text) if head == end else head)], b""

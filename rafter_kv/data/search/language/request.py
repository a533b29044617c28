"""The options of FT.SEARCH and FT.AGGREGATE. The groups and the client's shard each parse them."""

from __future__ import annotations

from typing import Final, final

from rafter_core.slices import as_list
from rafter_kv.data.search.language.arguments import Reader, error, shown, unsupported
from rafter_kv.data.search.language.excerpts import Highlight, Summarize
from rafter_kv.data.search.language.schema import language_of
from rafter_kv.data.search.language.steps import Pipeline, renamings
from rafter_kv.results import Arguments

SEARCH: Final = b"FT.SEARCH"
AGGREGATE: Final = b"FT.AGGREGATE"
REVISED: Final = b"RAFTER.REVISED"
"""The client's shard puts this word after the query."""
APPROXIMATE: Final = b"RAFTER.APPROXIMATE"
"""In place of REVISED, it also lets a group rule out vectors by their sign bits."""
SEEK_STOP_WORDS: Final = b"RAFTER.STOPWORDS"
"""Follows either: a clause of only stop words asks for these words."""

NORM: Final = b"BM25STD.NORM"
TANH: Final = b"BM25STD.TANH"
_SCORERS: Final = (
    NORM, TANH, b"BM25STD", b"BM25", b"TFIDF", b"TFIDF.DOCNORM", b"DISMAX", b"DOCSCORE",
)  # fmt: skip
"""All but the first two stand for BM25STD."""
_FILTER_WORDS: Final = {b"FILTER": 3, b"GEOFILTER": 5}
_LEFT_OUT: Final = (
    b"HIGHLIGHT", b"SUMMARIZE", b"SLOP", b"INORDER", b"INKEYS", b"INFIELDS", b"GEOFILTER",
    b"EXPANDER", b"EXPLAINSCORE", b"PAYLOAD", b"WITHSORTKEYS", b"FORMAT",
)  # fmt: skip
"""Options of Redis that one of the two commands lacks, or both."""


@final
class Request:
    """A command whose arity is right. Raises CommandError for invalid options."""

    def __init__(self, command: Arguments) -> None:
        words = as_list(command)
        self.index = words[1]
        self.query = words[2]
        self.parameters: dict[bytes, bytes] = {}
        self.dialect = 1
        self.language = ""
        """The stemmer for the query's words; empty for that of the index."""
        self.is_verbatim = self.keeps_stop_words = self.seeks_stop_words = self.has_scores = False
        self.scorer, self.tanh_factor = b"BM25STD", 4

        self.pipeline = Pipeline() if words[0] == AGGREGATE else None
        self.has_cursor = False

        self.offset, self.count = 0, 10
        self.sorted_by: bytes | None = None
        self.is_descending = self.has_payloads = False
        self.has_content = True
        self.returned: list[tuple[bytes, bytes]] | None = None
        """The source and the name of each value to return; None for whole documents."""
        self.filters: list[list[bytes]] = []
        """The arguments of each FILTER and GEOFILTER of a search."""
        self.highlights: list[Highlight] = []
        self.summaries: list[Summarize] = []

        mark = words[3] if len(words) > 3 else b""
        self.may_approximate = mark == APPROXIMATE
        reader = Reader(words[1:] if self.may_approximate or mark == REVISED else words, 3)
        while reader:
            option = reader.keyword("an option")
            if self._take_common(option, reader) or self._take_scorer(option, reader):
                continue
            if self.pipeline is None:
                is_known = self._take_for_search(option, reader)
            else:
                is_known = self._take_for_aggregate(option, reader, self.pipeline)
            if not is_known and option in _LEFT_OUT:
                raise unsupported(option)
            if not is_known:
                raise error(f"Unknown argument `{shown(option)}`")

    @property
    def uses_scores(self) -> bool:
        """Whether scores may reach the reply, or decide its order."""
        if self.pipeline is not None:
            return self.has_scores or self.pipeline.depends_on_order
        return self.count > 0 and (self.has_scores or self.sorted_by is None)

    def _take_common(self, option: bytes, reader: Reader) -> bool:
        if option == b"DIALECT":
            self.dialect = reader.count("DIALECT")
            if self.dialect not in (1, 2):
                raise error(f"DIALECT {self.dialect} is not supported; use 1 or 2")
        elif option == b"PARAMS":
            pairs = reader.counted("PARAMS")
            if len(pairs) % 2:
                raise error("Parameters must be specified in PARAM VALUE pairs")
            for at in range(0, len(pairs), 2):
                self.parameters[pairs[at]] = pairs[at + 1]
        elif option == b"VERBATIM":
            self.is_verbatim = True
        elif option == b"NOSTOPWORDS":
            self.keeps_stop_words = True
        elif option == SEEK_STOP_WORDS:
            self.seeks_stop_words = True
        elif option == b"LANGUAGE":
            self.language = language_of(reader.word("LANGUAGE"))
        elif option == b"TIMEOUT":  # it asks for a partial result, and a complete one will do
            reader.count("TIMEOUT")
        else:
            return option in (b"WITHCOUNT", b"WITHOUTCOUNT")
        return True

    def _take_scorer(self, option: bytes, reader: Reader) -> bool:
        if option == b"SCORER":
            self.scorer = reader.keyword("SCORER")
            if self.scorer not in _SCORERS:
                raise unsupported(b"SCORER " + self.scorer)
        elif option == b"BM25STD_TANH_FACTOR":
            self.tanh_factor = reader.count(shown(option))
            if not self.tanh_factor:
                raise error("Bad arguments for BM25STD_TANH_FACTOR: it must be at least 1")
        else:
            return False
        return True

    def _take_for_search(self, option: bytes, reader: Reader) -> bool:
        if option == b"LIMIT":
            self.offset, self.count = reader.count("LIMIT"), reader.count("LIMIT")
        elif option == b"SORTBY":
            self.sorted_by = reader.name("SORTBY")
            self.is_descending = reader.is_descending()
        elif option == b"RETURN":
            self.returned = renamings(reader.counted("RETURN"))
            self.has_content = self.has_content and bool(self.returned)
        elif option == b"NOCONTENT":
            self.has_content = False
        elif option == b"WITHSCORES":
            self.has_scores = True
        elif option == b"WITHPAYLOADS":
            self.has_payloads = True
        elif option in _FILTER_WORDS:
            self.filters.append([reader.word(shown(option)) for _ in range(_FILTER_WORDS[option])])
        elif option == b"HIGHLIGHT":
            self.highlights.append(Highlight(reader))
        elif option == b"SUMMARIZE":
            self.summaries.append(Summarize(reader))
        else:
            return False
        return True

    def _take_for_aggregate(self, option: bytes, reader: Reader, pipeline: Pipeline) -> bool:
        if option == b"ADDSCORES":
            self.has_scores = True
        elif option == b"WITHCURSOR":
            self.has_cursor = True
            while reader.accept(b"COUNT", b"MAXIDLE"):
                reader.count("WITHCURSOR")
        else:
            return pipeline.take(option, reader)
        return True

"""The words or tags of one field, each with the documents that have it."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import cache
from typing import Any, Final, final

import numpy as np
import Stemmer
from librt.vecs import vec
from mypy_extensions import u32
from pyroaring import BitMap

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.data.algorithms.patterns import parse_pattern
from rafter_kv.data.search.indexing.arrays import as_numbers
from rafter_kv.data.search.indexing.spellings import Spellings
from rafter_kv.data.search.language.arguments import error, shown
from rafter_kv.data.search.language.query import Form, Term

EXPANSIONS_MAX = 10_000
"""The words of one field and group that a pattern may stand for."""
GAP: Final = 0
"""The ID between two values of a field. No word has it."""

_HEAD_BYTES: Final = 2
_STEMMED_BYTES_MIN: Final = 4
_STEMMED_BYTES_MAX: Final = 127
_WORD_BYTES: Final = 330
"""The overhead of a word: its bitmap, and its places in the tables."""


@cache
def _stemmer(language: str) -> Callable[[str], str]:
    stem: Callable[[str], str] = Stemmer.Stemmer(language, 0).stemWord
    return stem


def stem_of(word: bytes, language: str) -> bytes:
    """Return the stem of a word. As in Redis, a short word is its own stem."""
    if not _STEMMED_BYTES_MIN <= len(word) <= _STEMMED_BYTES_MAX:
        return word
    try:
        return _stemmer(language)(word.decode()).encode()
    except UnicodeError:
        return word


@final
class Vocabulary:
    """Gives each word an ID while a document has it. Without a `language` nothing is stemmed."""

    def __init__(self, language: str) -> None:
        self.ids: dict[bytes, int] = {}
        self.words: list[bytes] = [b""]
        self.postings: list[BitMap] = [BitMap()]
        self.used_bytes = 0
        self._language = language
        self._free: list[int] = []
        self._by_head: dict[bytes, BitMap] = {}
        self._by_stem: dict[bytes, tuple[int, ...]] = {}
        """The words that differ from their stem."""

    def ids_of(self, words: list[bytes]) -> list[int]:
        """Return the IDs of words, of which the new ones are added. Each must get a document."""
        ids: list[Any] = [*map(self.ids.get, words)]
        if None in ids:
            for at, word in enumerate(words):
                ids[at] = ids[at] or self.ids.get(word) or self._add(word)
        return ids

    def _add(self, word: bytes) -> int:
        if self._free:
            word_id = self._free.pop()
            self.words[word_id] = word
        else:
            word_id = len(self.words)
            self.words.append(word)
            self.postings.append(BitMap())
        self.ids[word] = word_id
        head = word[:_HEAD_BYTES]
        if head not in self._by_head:
            self._by_head[head] = BitMap()
        self._by_head[head].add(word_id)
        if self._language and (stem := stem_of(word, self._language)) != word:
            self._by_stem[stem] = (*self._by_stem.get(stem, ()), word_id)
        self.used_bytes += _WORD_BYTES + len(word)
        return word_id

    def discard(self, ids: Iterable[int], number: int) -> list[int]:
        """Remove a document from distinct words; return those that no other has."""
        unused = []
        for word_id in ids:
            documents = self.postings[word_id]
            documents.discard(number)
            if not documents:
                unused.append(word_id)
        return unused

    def forget_unused(self, ids: Iterable[int]) -> None:
        """Forget those of some distinct words that no document has."""
        for word_id in ids:
            if word_id != GAP and not self.postings[word_id]:
                self._forget(word_id)

    def _forget(self, word_id: int) -> None:
        word, self.words[word_id] = self.words[word_id], b""
        del self.ids[word]
        self._free.append(word_id)
        self._by_head[word[:_HEAD_BYTES]].discard(word_id)
        if self._language and (stem := stem_of(word, self._language)) != word:
            others = tuple(each for each in self._by_stem.pop(stem) if each != word_id)
            if others:
                self._by_stem[stem] = others
        self.used_bytes -= _WORD_BYTES + len(word)

    def allocations(self) -> list[object]:
        """Return the parts to free one by one."""
        return [self.ids, self.words, self.postings, self._free, self._by_head, self._by_stem]

    def least_cost(self, term: Term) -> int:
        """Return the work that `expanding` a term is known to need."""
        if term.form is Form.FUZZY or (term.form is Form.WILDCARD and term.text.strip(b"*")):
            return len(self.ids)
        is_short_prefix = term.form is Form.PREFIX and len(term.text) < _HEAD_BYTES
        reads_all = is_short_prefix or term.form in (Form.SUFFIX, Form.INFIX)
        return len(self.ids) // 4 if reads_all else 0

    def forms_of(self, word: bytes, language: str) -> list[int]:
        """Return the IDs of a word and, with a language, of those that have its stem."""
        ids = [self.ids.get(word, GAP)]
        if language and self._language:
            stem = stem_of(word, language)
            if stem != word:
                ids.append(self.ids.get(stem, GAP))
            if others := self._by_stem.get(stem):
                ids += others
        return [each for each in (sorted({*ids}) if len(ids) > 1 else ids) if each != GAP]

    def expanding(
        self, term: Term, visible: BitMap, spellings: Spellings
    ) -> Incremental[list[int]]:
        """Return the IDs of a pattern's words in the `visible` documents.

        Raises CommandError for too many.
        """
        if term.form is Form.PREFIX and len(term.text) >= _HEAD_BYTES:
            head = self._by_head.get(term.text[:_HEAD_BYTES])
            candidates = vec[u32]() if head is None else as_numbers(head)
        elif term.form is Form.FUZZY:
            similar = yield from spellings.similar(term.text, term.edits)
            candidates = vec[u32](similar)
        else:
            candidates = vec[u32](np.arange(1, len(self.words), dtype=np.uint32))
        pattern = (yield from parse_pattern(term.text)) if term.form is Form.WILDCARD else None
        found: list[int] = []
        for begin in range(0, len(candidates), STEPS_PER_SLICE):
            page = candidates[begin : begin + STEPS_PER_SLICE]
            words = self._selected(page, term.text, term.form)
            if pattern is None:
                yield 1 + len(page) // 4
            else:
                words = yield from pattern.select(words)
            for word in words:
                word_id = self.ids[word]
                if self.postings[word_id].intersect(visible):
                    found.append(word_id)
            if len(found) > EXPANSIONS_MAX:
                raise error(
                    f"the pattern `{shown(term.text)}` matches more than {EXPANSIONS_MAX} words "
                    "or tags; make it longer"
                )
        return found

    def _selected(self, ids: vec[u32], text: bytes, form: Form) -> list[bytes]:
        """Return the words with some IDs; for a prefix, suffix or infix, only those that fit."""
        words = self.words
        if form is Form.PREFIX and text:
            return [words[int(at)] for at in ids if words[int(at)].startswith(text)]
        some = [word for at in ids if (word := words[int(at)])]
        if form is Form.SUFFIX:
            return [word for word in some if word.endswith(text)]
        return [word for word in some if word.find(text) >= 0] if form is Form.INFIX else some

"""Finds the words within a Levenshtein distance, by Myers' bit-vector algorithm on many at once."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

import numpy as np

from rafter_core.slices import Incremental
from rafter_kv.costs import pages_of
from rafter_kv.data.search.indexing.arrays import Array

_LETTERS_MAX: Final = 64 + 3
"""A fuzzy word has a bit of an integer for each letter, and at most three edits."""
_BLOCK_WORDS: Final = 4096
_ONE: Final = np.uint64(1)


class Spellings:
    """The letters of a vocabulary's words, gathered at the first use. The words must not change."""

    def __init__(self, words: list[bytes]) -> None:
        self._words = words
        self._blocks: list[tuple[Array, Array]] | None = None
        """The IDs of some words of one length, and their code points with a column for each."""

    def similar(self, word: bytes, edits: int) -> Incremental[list[int]]:
        """Return the IDs of the words within some edits of one. Each word costs one step."""
        if self._blocks is None:
            self._blocks = yield from self._gathering()
        wanted = [*map(ord, word.decode("utf-8", "surrogateescape"))]
        places = np.zeros(max(wanted, default=0) + 2, np.uint64)
        for at, letter in enumerate(wanted):
            places[letter] |= np.uint64(1 << at)
        found: list[int] = []
        for ids, letters in self._blocks:
            if abs(len(letters) - len(wanted)) <= edits:
                near = ids[_distances(letters, places, len(wanted)) <= edits] if wanted else ids
                found += near.tolist()
            yield len(ids)
        return found

    def _gathering(self) -> Incremental[list[tuple[Array, Array]]]:
        blocks: list[tuple[Array, Array]] = []
        by_length: defaultdict[int, dict[int, str]] = defaultdict(dict)
        for page in pages_of(enumerate(self._words)):
            for word_id, word in page:
                text = word[: 4 * _LETTERS_MAX + 1].decode("utf-8", "surrogateescape")
                if 0 < len(text) <= _LETTERS_MAX:
                    texts = by_length[len(text)]
                    texts[word_id] = text
                    if len(texts) == _BLOCK_WORDS:
                        blocks.append(_block(by_length.pop(len(text))))
            yield len(page) // 4
        for texts in by_length.values():
            blocks.append(_block(texts))
            yield len(texts) // 4
        return blocks


def _block(texts: dict[int, str]) -> tuple[Array, Array]:
    letters = np.frombuffer("".join(texts.values()).encode("utf-32-le", "surrogatepass"), "<u4")
    return np.array([*texts], np.uint32), letters.reshape(len(texts), -1).T.copy()


def _distances(letters: Array, places: Array, length: int) -> Array:
    """Return the distances from a word of some length, whose `places` are bit masks by letter.

    The bits of `rises` and `falls` say where a column of the usual table goes up or down by one.
    """
    falls: Array = np.zeros(letters.shape[1], np.uint64)
    rises, distances, last = ~falls, falls + np.uint64(length), np.uint64(length - 1)
    for row in letters:
        equal = places.take(row, mode="clip")
        kept = (((equal & rises) + rises) ^ rises) | equal | falls
        gains, losses = falls | ~(kept | rises), rises & kept
        distances += (gains >> last) & _ONE
        distances -= (losses >> last) & _ONE
        gains = (gains << _ONE) | _ONE
        rises, falls = (losses << _ONE) | ~(kept | gains), gains & kept
    return distances

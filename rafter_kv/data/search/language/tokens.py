"""Splits text into words as Redis does: at spaces and punctuation, unless a backslash escapes it.

Words are UTF-8 in lower case. Bytes that are not valid UTF-8 stay as they are.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from collections.abc import Set as AbstractSet
from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.costs import COMPARED_PER_STEP

SEPARATORS: Final = b" \t\n\r\v\f,./(){}[]:;~!@#$%^&*-=+|'`\"<>?"
WORD: Final = rb"(?:[^\\%b]++|\\.)++" % re.escape(SEPARATORS)
"""A regular expression for one word with its escapes; compile it with DOTALL."""
STOP_WORDS: Final = frozenset(
    b"a an and are as at be but by for if in into is it no not of on or such that the their then "
    b"there these they this to was will with".split()
)
PAGE_BYTES: Final = 16 << 10
"""The text that is split in one step."""

_BACKSLASH: Final = ord("\\")
"""`in` tries an integer first, so with a string it takes several times as long."""
_TO_SPACES: Final = bytes.maketrans(SEPARATORS, b" " * len(SEPARATORS))
_WORDS: Final = re.compile(WORD, re.DOTALL)
_ESCAPE: Final = re.compile(rb"\\(.)", re.DOTALL)
_BOUNDARY: Final = re.compile(rb"(?<!\\)[%b]" % re.escape(SEPARATORS))


def folded(text: bytes) -> bytes:
    """Return text in lower case."""
    if text.isascii():
        return text.lower()
    # Python writes a sigma at the end of a word differently, so a prefix would not match.
    lowered = text.decode("utf-8", "surrogateescape").lower().replace("\u03c2", "\u03c3")
    return lowered.encode("utf-8", "surrogateescape")


def unescaped(text: bytes) -> bytes:
    """Remove the backslashes that escape a character."""
    return b"".join(_ESCAPE.split(text)) if _BACKSLASH in text else text


def words_of(text: bytes, stop_words: AbstractSet[bytes]) -> list[bytes]:
    """Return the words of a short text in their order, without stop words."""
    text = folded(text)
    if _BACKSLASH in text:
        words = [unescaped(word) for word in _WORDS.findall(text)]
    else:
        words = text.translate(_TO_SPACES).split()
    return words if stop_words.isdisjoint(words) else [w for w in words if w not in stop_words]


def splitting(text: bytes, stop_words: AbstractSet[bytes]) -> Incremental[list[list[bytes]]]:
    """Return the words of any text, in pages. A word that is longer than a page may be cut."""
    pages: list[list[bytes]] = []
    for begin, end in _pages(text):
        pages.append(words_of(text[begin:end], stop_words))
        yield (end - begin) // COMPARED_PER_STEP
    return pages


def located_words(text: bytes) -> Iterator[list[tuple[bytes, int, int]]]:
    """Yield all words of any text in pages, each with its begin and end."""
    for begin, end in _pages(text):
        found = _WORDS.finditer(text, begin, end)
        yield [(unescaped(folded(each[0])), *each.span()) for each in found]


def _pages(text: bytes) -> Iterator[tuple[int, int]]:
    begin = 0
    while begin < len(text):
        boundary = _BOUNDARY.search(text, begin + PAGE_BYTES, begin + 2 * PAGE_BYTES)
        end = min(begin + 2 * PAGE_BYTES, len(text)) if boundary is None else boundary.end()
        yield begin, end
        begin = end

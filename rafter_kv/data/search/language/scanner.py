"""Reads a query or an expression from left to right."""

from __future__ import annotations

import re
from typing import Final, TypeAlias

from mypy_extensions import mypyc_attr

from rafter_kv.data.search.language.arguments import error, shown
from rafter_kv.results import CommandError

Token: TypeAlias = re.Pattern[bytes]
Found: TypeAlias = re.Match[bytes]

STRING: Final = rb"""(?:"((?:[^"\\]++|\\.)*+)"|'((?:[^'\\]++|\\.)*+)')"""
"""Text in double or single quotes, which is the first or the second group."""


def token(pattern: bytes) -> Token:
    """Compile the pattern of a token, which spaces may precede. It must not backtrack far."""
    return re.compile(rb"\s*+(?:%b)" % pattern, re.DOTALL)


@mypyc_attr(allow_interpreted_subclasses=True)
class Scanner:
    """A position in a text."""

    __slots__ = ("at", "text")

    def __init__(self, text: bytes) -> None:
        self.text = text
        self.at = 0

    def accept(self, wanted: Token) -> Found | None:
        """Consume a token if it comes next."""
        found = wanted.match(self.text, self.at)
        if found is not None:
            self.at = found.end()
        return found

    def sees(self, wanted: Token) -> bool:
        """Return whether a token comes next."""
        return wanted.match(self.text, self.at) is not None

    def expect(self, wanted: Token, what: str) -> Found:
        """Consume a token. Raises CommandError if another comes next."""
        found = self.accept(wanted)
        if found is None:
            raise self.error(f"expected {what}")
        return found

    def error(self, reason: str) -> CommandError:
        """Return a syntax error at this position."""
        rest = self.text[self.at : self.at + 24].strip()
        place = f"near `{shown(rest)}`" if rest else "at the end"
        return error(f"Syntax error at offset {self.at} {place}: {reason}")

"""Reads a query or an expression from left to right."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final, TypeAlias, final

from mypy_extensions import i64, mypyc_attr

from rafter_kv.data.search.language.arguments import error, shown
from rafter_kv.results import CommandError

Found: TypeAlias = re.Match[bytes]

STRING: Final = rb"""(?:"((?:[^"\\]++|\\.)*+)"|'((?:[^'\\]++|\\.)*+)')"""
"""Text in double or single quotes, which is the first or the second group."""
END: Final = 256
"""In place of a byte: the end of the text."""
_SPACE: Final = 32
_TAB: Final = 9
_RETURN: Final = 13
_SPACES_MAX: Final = 8
"""More are skipped by a pattern, since a loop is slow when it is interpreted."""
_SPACES: Final = re.compile(rb"\s*+")


@final
class Token:
    """A pattern, which spaces may precede. It must not backtrack far.

    If it must begin with one of some bytes, give these as `firsts`: trying a pattern takes long.
    """

    __slots__ = ("match", "may_begin")

    def __init__(self, pattern: bytes, firsts: bytes = b"") -> None:
        self.match: Callable[[bytes, int], Found | None] = re.compile(
            rb"\s*+(?:%b)" % pattern, re.DOTALL
        ).match
        self.may_begin = bytes(
            [byte in firsts for byte in range(END)] + [0] if firsts else [1] * (END + 1)
        )


@mypyc_attr(allow_interpreted_subclasses=True)
class Scanner:
    """A position in a text."""

    __slots__ = ("at", "text")

    def __init__(self, text: bytes) -> None:
        self.text = text
        self.at = 0

    def after_spaces(self) -> int:
        """Return the position of the next byte that is no space."""
        text = self.text
        at: i64 = self.at
        while at < len(text) and (text[at] == _SPACE or _TAB <= text[at] <= _RETURN):
            if at > self.at + _SPACES_MAX:
                found = _SPACES.match(text, at)
                return at if found is None else found.end()
            at += 1
        return at

    def peek(self) -> int:
        """Return the next byte that is no space, or END."""
        at = self.after_spaces()
        return self.text[at] if at < len(self.text) else END

    def takes(self, sign: bytes) -> bool:
        """Consume a token of one byte if it comes next; return whether it did."""
        is_next = self.peek() == sign[0]
        if is_next:
            self.at = self.after_spaces() + 1
        return is_next

    def sees(self, wanted: Token) -> Found | None:
        """Return a token if it comes next, without consuming it."""
        match = wanted.match
        return match(self.text, self.at) if wanted.may_begin[self.peek()] else None

    def accept(self, wanted: Token) -> Found | None:
        """Consume a token if it comes next."""
        found = self.sees(wanted)
        if found is not None:
            self.at = found.end()
        return found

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

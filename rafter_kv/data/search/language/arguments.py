"""Reads the arguments of search commands, and words their errors."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, final

from rafter_core.slices import as_list
from rafter_kv.data.algorithms.doubles import parse_double
from rafter_kv.results import CommandError, printable

ARGUMENTS_MAX: Final = 8192
_SHOWN_BYTES: Final = 128
_DIGITS_MAX: Final = 19
_ZERO: Final = 48
_NUMBER_BYTES_MAX: Final = 400


def shown(word: bytes) -> str:
    """Return a client's word for an error message."""
    return printable(word[:_SHOWN_BYTES])


def error(text: str) -> CommandError:
    """Return the error to raise."""
    return CommandError(f"-ERR {text}")


def unsupported(feature: bytes) -> CommandError:
    """Return the error for something that Redis has and rafter leaves out."""
    return error(f"{shown(feature)} is not supported")


def number_of(text: bytes) -> float | None:
    """Parse a double; return None if the text is none."""
    return parse_double(text) if len(text) <= _NUMBER_BYTES_MAX else None


def count_of(text: bytes, what: str) -> int:
    """Parse an integer that is not negative. Raises CommandError."""
    if len(text) == 1 and _ZERO <= text[0] <= _ZERO + 9:  # which is usual, and `int` is slow
        return text[0] - _ZERO
    if not text.isdigit() or len(text) > _DIGITS_MAX:
        raise error(f"Bad arguments for {what}: `{shown(text)}` is not a non-negative integer")
    return int(text)


def without_at(name: bytes) -> bytes:
    """Return the name of a property without the `@` that may precede it."""
    return name[1:] if name.startswith(b"@") else name


@final
class Reader:
    """A position in arguments. Methods raise CommandError, which names `what` was being read."""

    __slots__ = ("_at", "_words")

    def __init__(self, words: Sequence[bytes], at: int = 0) -> None:
        if len(words) > ARGUMENTS_MAX:
            raise error(f"a search command has at most {ARGUMENTS_MAX} arguments")
        self._words = as_list(words)
        self._at = at

    def __bool__(self) -> bool:
        return self._at < len(self._words)

    def word(self, what: str) -> bytes:
        """Consume one argument."""
        if self._at >= len(self._words):
            raise error(f"Bad arguments for {what}: an argument is missing")
        self._at += 1
        return self._words[self._at - 1]

    def name(self, what: str) -> bytes:
        """Consume the name of a property."""
        return without_at(self.word(what))

    def keyword(self, what: str) -> bytes:
        """Consume one argument, and return it in upper case."""
        return self.word(what)[:_SHOWN_BYTES].upper()

    def takes(self, keyword: bytes) -> bool:
        """Consume the next argument if it is a keyword; return whether it was."""
        if self._at >= len(self._words):
            return False
        word = self._words[self._at]
        is_taken = len(word) == len(keyword) and word.upper() == keyword
        self._at += is_taken
        return is_taken

    def accept(self, *keywords: bytes) -> bytes:
        """Consume the next argument if it is one of the keywords; return that, or b""."""
        return next((keyword for keyword in keywords if self.takes(keyword)), b"")

    def is_descending(self) -> bool:
        """Consume ASC or DESC, if one comes next."""
        return not self.takes(b"ASC") and self.takes(b"DESC")

    def count(self, what: str) -> int:
        """Consume an integer that is not negative."""
        return count_of(self.word(what), what)

    def number(self, what: str) -> float:
        """Consume a double."""
        text = self.word(what)
        value = number_of(text)
        if value is None:
            raise error(f"Bad arguments for {what}: `{shown(text)}` is not a number")
        return value

    def counted(self, what: str) -> list[bytes]:
        """Consume a count and that many arguments."""
        count = self.count(what)
        if self._at + count > len(self._words):
            raise error(f"Bad arguments for {what}: expected {count} arguments")
        self._at += count
        return self._words[self._at - count : self._at]

"""Parses JSONPath, in the dialect of RedisJSON, and legacy paths.

What a path means is part of the state machine. New syntax needs a feature level.
"""

from __future__ import annotations

import re
from functools import lru_cache
from math import isinf
from typing import Final

from rafter_kv.data.json.nodes import Node, root_of
from rafter_kv.data.json.scalars import (
    CHARACTERS,
    NUMBER,
    NUMBER_BYTES_MAX,
    escaped,
    number_of,
    number_text,
    unescaped,
)
from rafter_kv.results import CommandError, printable

PATH_BYTES_MAX: Final = 8 << 10
NESTING_MAX: Final = 12
"""How many filters and parentheses may enclose each other. It bounds the use of the stack."""

_CACHED_BYTES_MAX: Final = 256
_SPACE: Final = re.compile(rb"[ \t\r\n]*")
_NAME: Final = re.compile(rb"""[^\x00-\x20.\[\]()*?,'"=!<>&|]+""")
_INTEGER: Final = re.compile(rb"-?[0-9]{1,19}")
_QUOTED: Final = re.compile(rb""""[^"\\]*(?:\\.[^"\\]*)*"|'[^'\\]*(?:\\.[^'\\]*)*'""", re.DOTALL)
_QUOTED_PART: Final = re.compile(rb"\\u[0-9a-fA-F]{4}|\\.|[\"\x00-\x1f]", re.DOTALL)
_UP_TO_OPERATOR: Final = re.compile(rb"""(?:[^=<>'"]|%b)*[=<>]""" % _QUOTED.pattern, re.DOTALL)
_SEVERAL: Final = re.compile(rb"[*?,:]|\.\.")
_WORD: Final = re.compile(rb"true|false|null")
_OPERATOR: Final = re.compile(rb"==|!=|<=|>=|=~|<|>")


class Selector:
    """Selects children of a node. This base class is the wildcard."""


class Name(Selector):
    """The member with a `Node.label`."""

    def __init__(self, label: bytes) -> None:
        self.label = label


class Index(Selector):
    """One element. A negative index counts from the end."""

    def __init__(self, index: int) -> None:
        self.index = index


class Slice(Selector):
    """Elements, as in Python; none if the step is 0."""

    def __init__(self, start: int | None, stop: int | None, step: int) -> None:
        self.start = start
        self.stop = stop
        self.step = step

    def indexes(self, length: int) -> range:
        """Return what it selects in an array."""
        return range(length)[self.start : self.stop : self.step] if self.step else range(0)


class Filter(Selector):
    """The children that meet a condition."""

    def __init__(self, condition: Condition) -> None:
        self.condition = condition


class Segment:
    """Selectors that apply to a node, and with `is_deep` also to all its descendants."""

    def __init__(self, selectors: list[Selector], is_deep: bool) -> None:
        self.selectors = selectors
        self.is_deep = is_deep
        self.may_repeat = is_deep or len(selectors) > 1
        """Whether the segments after it may reach a value several times."""


class Query:
    """Segments that begin at the root, or with `is_relative` at the child that a filter tests."""

    def __init__(self, segments: list[Segment], is_relative: bool = False) -> None:
        self.segments = segments
        self.is_relative = is_relative
        self.is_singular = all(
            not each.is_deep
            and len(each.selectors) == 1
            and isinstance(each.selectors[0], (Name, Index))
            for each in segments
        )
        """Whether it has only single names and indexes, and so at most one match."""


class Condition:
    """An expression in a filter."""


class Exists(Condition):
    """True if a query has a match."""

    def __init__(self, query: Query) -> None:
        self.query = query


class Comparison(Condition):
    """Compares literals, or the only matches of queries."""

    def __init__(self, left: Query | Node, operator: bytes, right: Query | Node) -> None:
        self.left = left
        self.operator = operator
        self.right = right


class Not(Condition):
    """The opposite of a condition."""

    def __init__(self, condition: Condition) -> None:
        self.condition = condition


class Junction(Condition):
    """True if all conditions are, or with `is_any` if one is."""

    def __init__(self, conditions: list[Condition], is_any: bool) -> None:
        self.conditions = conditions
        self.is_any = is_any


class Path:
    """A parsed path. Commands reply to a legacy one with a single value instead of an array."""

    def __init__(self, text: bytes, query: Query, is_legacy: bool, multiplies_visits: bool) -> None:
        self.text = text
        self.query = query
        self.is_legacy = is_legacy
        self.multiplies_visits = multiplies_visits
        """Whether it has several segments with `may_repeat`, counting those in filters."""
        self.is_root = not query.segments

    @property
    def shown(self) -> str:
        """The path for an error message."""
        return printable(self.text[:128])


def parse_path(text: bytes) -> Path:
    """Return a path, which must not be modified. Raises CommandError."""
    return _cached(text) if len(text) <= _CACHED_BYTES_MAX else _parsed(text)


def may_match_several(text: bytes) -> bool:
    """Return False if a path is certain to have at most one match. It is not parsed."""
    return len(text) > PATH_BYTES_MAX or _SEVERAL.search(text) is not None


def has_comparison(text: bytes) -> bool:
    """Return whether a path, if it is valid, has a filter that compares. It is not parsed."""
    return len(text) <= PATH_BYTES_MAX and b"?" in text and _UP_TO_OPERATOR.match(text) is not None


def _parsed(text: bytes) -> Path:
    if len(text) > PATH_BYTES_MAX:
        raise CommandError(f"-ERR the path is longer than {PATH_BYTES_MAX} bytes")
    return _PathParser(text).path()


_cached: Final = lru_cache(maxsize=512)(_parsed)


def _as_in_json(match: re.Match[bytes]) -> bytes:
    """Rewrite a part of a quoted string. A backslash that begins no escape stands for itself."""
    part = match[0]
    if part == b"\\'":
        return b"'"
    return part if CHARACTERS.fullmatch(part) or len(part) == 6 else escaped(part)


class _PathParser:
    def __init__(self, text: bytes) -> None:
        self._text = text
        self._at = 0
        self._nesting = self._repeats = 0

    def path(self) -> Path:
        text = self._text
        try:
            text.decode()
        except UnicodeDecodeError as error:
            self._at = error.start
            raise self._invalid("UTF-8") from None
        is_legacy = text[:2] not in (b"$", b"$.", b"$[")
        segments: list[Segment] = []
        if not is_legacy or text == b".":
            self._at = 1
        elif not text.startswith((b".", b"[")):
            segments.append(Segment([self._shorthand()], False))
        segments += self._segments()
        if self._at < len(text):
            raise self._invalid("'.' or '['")
        return Path(text, Query(segments), is_legacy, self._repeats > 1)

    def _invalid(self, expected: str) -> CommandError:
        return CommandError(
            f"-ERR invalid path '{printable(self._text[:128])}' at byte {self._at}: "
            f"expected {expected}"
        )

    def _match(self, pattern: re.Pattern[bytes]) -> bytes:
        match = pattern.match(self._text, self._at)
        if match is None:
            return b""
        self._at = match.end()
        return match[0]

    def _take(self, token: bytes) -> bool:
        """Skip white space, and then consume a token if it is next."""
        self._match(_SPACE)
        if not self._text.startswith(token, self._at):
            return False
        self._at += len(token)
        return True

    def _segments(self) -> list[Segment]:
        segments: list[Segment] = []
        while True:
            is_deep = self._take(b"..")
            has_dot = is_deep or self._take(b".")
            if self._take(b"["):
                segments.append(Segment(self._bracketed(), is_deep))
            elif has_dot:
                segments.append(Segment([self._shorthand()], is_deep))
            else:
                self._repeats += sum([each.may_repeat for each in segments])
                return segments

    def _shorthand(self) -> Selector:
        if self._take(b"*"):
            return Selector()
        name = self._match(_NAME)
        if not name:
            raise self._invalid("a name or '*'")
        return Name(b'"%b":' % escaped(name))

    def _bracketed(self) -> list[Selector]:
        selectors = [self._selector()]
        while self._take(b","):
            selectors.append(self._selector())
        if not self._take(b"]"):
            raise self._invalid("',' or ']'")
        return selectors

    def _selector(self) -> Selector:
        if self._take(b"*"):
            return Selector()
        if self._take(b"?"):
            return Filter(self._condition())
        if string := self._string():
            return Name(string + b":")
        start = self._integer()
        if self._take(b":"):
            stop = self._integer()
            step = self._integer() if self._take(b":") else None
            return Slice(start, stop, 1 if step is None else step)
        if start is None:
            raise self._invalid("a quoted name, an index, a slice, '*' or '?'")
        return Index(start)

    def _integer(self) -> int | None:
        self._match(_SPACE)
        digits = self._match(_INTEGER)
        return int(digits) if digits else None

    def _string(self) -> bytes:
        """Return the canonical text of a quoted string, or nothing if none is next."""
        quoted = self._match(_QUOTED)
        if not quoted:
            return b""
        characters = _QUOTED_PART.sub(_as_in_json, quoted[1:-1])
        valid = CHARACTERS.match(characters)
        if valid is None or valid.end() < len(characters):
            self._at -= len(quoted)
            raise self._invalid("a string without unpaired surrogates")
        return b'"%b"' % escaped(unescaped(characters))

    def _condition(self) -> Condition:
        self._nesting += 1
        if self._nesting > NESTING_MAX:
            raise self._invalid(f"at most {NESTING_MAX} nested filters and parentheses")
        alternatives: list[Condition] = []
        while not alternatives or self._take(b"||"):
            terms = [self._term()]
            while self._take(b"&&"):
                terms.append(self._term())
            alternatives.append(terms[0] if len(terms) == 1 else Junction(terms, False))
        self._nesting -= 1
        return alternatives[0] if len(alternatives) == 1 else Junction(alternatives, True)

    def _term(self) -> Condition:
        is_negated = self._take(b"!")
        term: Condition
        if self._take(b"("):
            term = self._condition()
            if not self._take(b")"):
                raise self._invalid("')'")
        else:
            left = self._operand()
            self._match(_SPACE)
            operator = b"" if is_negated else self._match(_OPERATOR)
            if operator:
                term = Comparison(left, operator, self._operand())
            elif isinstance(left, Query):
                term = Exists(left)
            else:
                raise self._invalid("a comparison")
        return Not(term) if is_negated else term

    def _operand(self) -> Query | Node:
        is_relative = self._take(b"@")
        if is_relative or self._take(b"$"):
            return Query(self._segments(), is_relative)
        if literal := self._string() or self._match(_WORD):
            return root_of(literal)
        digits = self._match(NUMBER)
        if not digits or len(digits) > NUMBER_BYTES_MAX or isinf(number_of(digits)):
            self._at -= len(digits)
            raise self._invalid("'@', '$', a string, a finite number, true, false or null")
        return root_of(number_text(number_of(digits)))

"""Validates JSON (RFC 8259), and returns its canonical text. This defines what a document is.

Canonical text has no white space, and numbers and strings as in `scalars`. Members keep their
order; a repeated name has the place of the first and the value of the last. The parser does not
recurse. It hands runs of children to `shortcut`, and reads token by token where that declines.
"""

import re
from math import isinf
from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.data.json.members import Labels, labels_of
from rafter_kv.data.json.nodes import characters_end, child_pages, page_cost, root_of
from rafter_kv.data.json.output import Output
from rafter_kv.data.json.scalars import (
    NUMBER,
    NUMBER_BYTES_MAX,
    escaped,
    number_of,
    number_text,
    unescaped,
)
from rafter_kv.data.json.scanning import ALL, DEPTH_MAX, WINDOW_BYTES, Cursor
from rafter_kv.data.json.shortcut import short_canonical
from rafter_kv.results import CommandError

TOO_DEEP: Final = f"-ERR the document would be nested more than {DEPTH_MAX} levels deep"
TOO_LARGE: Final = "-ERR the document would exceed the maximum size (proto-max-bulk-len)"
PARSED_PER_STEP: Final = 16

_TOKEN_COST: Final = 16
_SPACE: Final = re.compile(rb"[ \t\r\n]+")
_WORD: Final = re.compile(rb"true|false|null")
_NOWHERE: Final = (0, 0)


def canonical(text: bytes, bytes_max: int, depth_max: int = DEPTH_MAX) -> Incremental[bytes]:
    """Return the canonical form of a text. Raises CommandError if it is invalid or past a limit."""
    short = short_canonical(text, depth_max)
    if short is None or len(short) > bytes_max:
        return (yield from Parser(text, bytes_max, depth_max).parse())
    yield 1 + len(text) // PARSED_PER_STEP
    return short


class _Container:
    """An array or object that is not closed yet. `begin` is its offset in the output."""

    __slots__ = ("begin", "closer", "has_repeats", "labels")

    def __init__(self, begin: int, labels: Labels | None) -> None:
        self.begin = begin
        self.closer = b"]" if labels is None else b"}"
        self.labels = labels
        self.has_repeats = False

    def name(self, label: bytes) -> None:
        if self.labels is not None and not self.labels.put(label, _NOWHERE):
            self.has_repeats = True


class Parser:
    """Parses one text. Its result does not depend on `takes_shortcuts`."""

    def __init__(
        self, text: bytes, bytes_max: int, depth_max: int, takes_shortcuts: bool = True
    ) -> None:
        self._text = text
        self._bytes_max = bytes_max
        self._depth_max = depth_max
        self._at = 0
        self._slow_until = 0 if takes_shortcuts else len(text)
        self._output = Output(ALL, TOO_LARGE)  # repeated names count only once they are dropped
        self._open: list[_Container] = []

    def parse(self) -> Incremental[bytes]:
        """Return the canonical text."""
        try:
            return (yield from self._parse())
        except CommandError:
            for container in self._open:
                if container.labels is not None:
                    yield from container.labels.freeing()
            raise

    def _parse(self) -> Incremental[bytes]:
        while True:
            is_complete = yield from self._children()
            if is_complete:
                yield from self._close()
                if not self._open:
                    break
            yield _TOKEN_COST
        if self._at < len(self._text):
            raise self._invalid("expected the end")
        if self._output.size > self._bytes_max:
            raise CommandError(TOO_LARGE)
        return (yield from self._output.cut(0))

    def _invalid(self, reason: str) -> CommandError:
        return CommandError(f"-ERR invalid JSON at byte {self._at}: {reason}")

    def _next(self) -> Incremental[bytes]:
        """Skip white space, and return the next byte without consuming it."""
        while space := _SPACE.match(self._text, self._at, self._at + WINDOW_BYTES):
            yield (space.end() - self._at) // PARSED_PER_STEP
            self._at = space.end()
        return self._text[self._at : self._at + 1]

    def _keep(self, token: bytes) -> None:
        self._output.add(token)
        self._at += len(token)

    def _children(self) -> Incremental[bool]:
        """Read at least one child and return True, or open a container that has children."""
        if self._open and self._at >= self._slow_until and (yield from self._run()):
            return True
        if self._open and self._open[-1].labels is not None:
            yield from self._name()
        first = yield from self._next()
        if first == b'"':
            yield from self._string(self._output)
        elif first in (b"[", b"{"):
            if len(self._open) >= self._depth_max:
                raise CommandError(TOO_DEEP)
            labels = None
            if first == b"{":  # one that begins in a declined run also ends there
                is_short = self._at < self._slow_until
                labels = Labels(0 if is_short else len(self._text) - self._at)
            self._open.append(_Container(self._output.size, labels))
            self._keep(first)
            following = yield from self._next()
            return following == self._open[-1].closer
        elif word := _WORD.match(self._text, self._at):
            self._keep(word[0])
        else:
            self._number()
        return True

    def _run(self) -> Incremental[bool]:
        """Try to read the children in the next window at once."""
        text, at, container = self._text, self._at, self._open[-1]
        stop = min(at + 2 * WINDOW_BYTES, len(text))
        cursor = Cursor(text, at)
        if not (yield from cursor.seek(min(at + WINDOW_BYTES, stop), ALL)):
            commas = cursor.commas
            if not (yield from cursor.seek(stop, commas + 1)):
                if not commas:
                    return False
                cursor = Cursor(text, at)
                yield from cursor.seek(stop, commas)
        form = b"[%b]" if container.labels is None else b"{%b}"
        run = short_canonical(form % text[at : cursor.at], self._depth_max - len(self._open) + 1)
        yield (cursor.at - at) // PARSED_PER_STEP
        if run is None or len(run) == 2 or text[cursor.at : cursor.at + 1] not in b",]}":
            self._slow_until = cursor.at
            return False
        if container.labels is not None:
            for page in child_pages(root_of(run)):
                for member in page:
                    container.name(member.label())
                yield page_cost(page)
        self._output.copy(run, 1, len(run) - 1)
        self._at = cursor.at
        return True

    def _name(self) -> Incremental[None]:
        if (yield from self._next()) != b'"':
            raise self._invalid("expected a name in double quotes")
        name = Output(ALL, TOO_LARGE)
        yield from self._string(name)
        if (yield from self._next()) != b":":
            raise self._invalid("expected ':'")
        self._at += 1
        name.add(b":")
        label = yield from name.cut(0)
        self._open[-1].name(label)
        self._output.add(label)

    def _string(self, output: Output) -> Incremental[None]:
        text = self._text
        output.add(b'"')
        self._at += 1
        while not text.startswith(b'"', self._at):
            piece = text[self._at : characters_end(text, self._at)]
            if not piece:
                raise self._invalid("expected a character, a valid escape or a closing quote")
            try:
                piece.decode()
            except UnicodeDecodeError as error:
                self._at += error.start
                raise self._invalid("expected UTF-8") from None
            output.add(escaped(unescaped(piece)) if b"\\" in piece else piece)
            self._at += len(piece)
            yield len(piece) // PARSED_PER_STEP
        output.add(b'"')
        self._at += 1

    def _number(self) -> None:
        match = NUMBER.match(self._text, self._at, self._at + 2 * NUMBER_BYTES_MAX)
        if match is None:
            raise self._invalid("expected a value")
        if len(match[0]) > NUMBER_BYTES_MAX:
            raise self._invalid(f"a number has more than {NUMBER_BYTES_MAX} characters")
        number = number_of(match[0])
        if isinf(number):
            raise self._invalid("the number is out of range")
        self._output.add(number_text(number))
        self._at = match.end()

    def _close(self) -> Incremental[None]:
        """Read what follows a value: closing brackets, up to a comma or the end of the root."""
        while True:
            following = yield from self._next()
            if not self._open:
                return
            container = self._open[-1]
            if following not in (b",", container.closer):
                raise self._invalid(f"expected ',' or '{container.closer.decode()}'")
            self._keep(following)
            if following == b",":
                return
            self._open.pop()
            if container.labels is not None:
                yield from container.labels.freeing()
            if container.has_repeats:
                yield from self._drop_repeats(container.begin)

    def _drop_repeats(self, begin: int) -> Incremental[None]:
        text = yield from self._output.cut(begin)
        whole, separator = root_of(text), b"{"
        labels = yield from labels_of(whole)
        for page in child_pages(whole):
            for member in page:
                last = labels.take(member.label(), whole)
                if last is not None:
                    self._output.add(separator)
                    self._output.copy(text, last.head, last.end)
                    separator = b","
            yield page_cost(page)
        self._output.add(b"}")

"""Reads canonical text in place. A `Node` is the position of a value, and is opened on demand."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from rafter_core.long_bytes import Assembly
from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import BYTES_PER_STEP
from rafter_kv.data.json.budget import Budget
from rafter_kv.data.json.scalars import CHARACTERS, Number, number_of, unescaped
from rafter_kv.data.json.scanning import (
    ALL,
    COMMA,
    OPEN_ARRAY,
    OPEN_OBJECT,
    QUOTE,
    SHORT_BYTES,
    UNCOUNTED,
    WINDOW_BYTES,
    Cursor,
    short_end,
    short_name_end,
)
from rafter_kv.data.json_outline import Outline
from rafter_kv.results import joining

# The kinds of values, as JSON.TYPE names them.
OBJECT: Final = "object"
ARRAY: Final = "array"
STRING: Final = "string"
INTEGER: Final = "integer"
DOUBLE: Final = "number"
BOOLEAN: Final = "boolean"
NULL: Final = "null"

_KINDS: Final = {
    OPEN_OBJECT: OBJECT, OPEN_ARRAY: ARRAY, QUOTE: STRING, ord("t"): BOOLEAN, ord("f"): BOOLEAN,
    ord("n"): NULL,
}  # fmt: skip
_CHILD_COST: Final = 4
_FALSE_HIT_STEPS: Final = 8
"""For each member that has the wanted name inside. Part of the state machine."""
_DIGITS_MAX: Final = 18
_ZERO: Final = 0x30
_PAGE_NODES: Final = 64
_SEARCHED_BYTES: Final = 256 << 10


class Node:
    """The value `source[begin:end]`. If it is a member, its name and colon begin at `head`."""

    __slots__ = ("begin", "depth", "end", "head", "outline", "source")

    def __init__(
        self,
        source: bytes,
        head: int,
        begin: int,
        end: int,
        depth: int,
        outline: Outline | None = None,
    ) -> None:
        self.source = source
        self.outline = outline
        """That of the whole `source`, if it has one."""
        self.head = head
        self.begin = begin
        self.end = end
        self.depth = depth
        """How many containers enclose it."""

    @property
    def size(self) -> int:
        """The length of its text."""
        return self.end - self.begin

    @property
    def is_object(self) -> bool:
        return self.source[self.begin] == OPEN_OBJECT

    @property
    def is_array(self) -> bool:
        return self.source[self.begin] == OPEN_ARRAY

    @property
    def has_children(self) -> bool:
        return self.source[self.begin] | 0x20 == OPEN_OBJECT and self.end - self.begin > 2

    @property
    def is_number(self) -> bool:
        return QUOTE < self.source[self.begin] < OPEN_ARRAY  # a minus sign or a digit

    @property
    def is_string(self) -> bool:
        return self.source[self.begin] == QUOTE

    @property
    def kind(self) -> str:
        kind = _KINDS.get(self.source[self.begin])
        return kind or (INTEGER if self.text().lstrip(b"-").isdigit() else DOUBLE)

    def text(self) -> bytes:
        """Return a copy of its text, in one step."""
        return self.source[self.begin : self.end]

    def number(self) -> Number:
        """Return the value of a number."""
        if self.size > _DIGITS_MAX:
            return number_of(self.text())
        source, integer = self.source, 0
        for at in range(self.begin, self.end):  # compiled, several times as fast as `int`
            digit = source[at] - _ZERO
            if not 0 <= digit <= 9:
                return number_of(self.text())
            integer = 10 * integer + digit
        return integer

    def label(self) -> bytes:
        """Return the quoted name and the colon of a member; nothing for other nodes."""
        return self.source[self.head : self.begin]

    def name(self) -> Node:
        """Return the name of a member, as a string."""
        return Node(self.source, self.head, self.head, self.begin - 1, self.depth)

    def child(self, head: int, begin: int, end: int) -> Node:
        """Return the child at these positions."""
        return Node(self.source, head, begin, end, self.depth + 1, self.outline)


def root_of(text: bytes, outline: Outline | None = None) -> Node:
    """Return the whole of a canonical text."""
    return Node(text, 0, 0, len(text), 0, outline)


def characters_end(text: bytes, at: int) -> int:
    """Return the end of the next whole characters of a string: up to a window of valid ones."""
    match = CHARACTERS.match(text, at, at + WINDOW_BYTES)
    assert match is not None, "the pattern matches the empty text"
    end = match.end()
    for _ in range(3):
        if at < end < len(text) and text[end] & 0xC0 == 0x80:  # within a character of UTF-8
            end -= 1
    return end


def content_pieces(string: Node) -> Iterator[bytes]:
    """Yield the UTF-8 of a string, in short pieces of whole characters."""
    source, at = string.source, string.begin + 1
    while at < string.end - 1:
        end = string.end - 1 if string.end - at <= WINDOW_BYTES else characters_end(source, at)
        yield unescaped(source[at:end])
        at = end


def content_of(string: Node) -> Incremental[bytes]:
    """Return the UTF-8 of a string."""
    if string.size <= SHORT_BYTES:
        return unescaped(string.source[string.begin + 1 : string.end - 1])
    pieces: list[bytes] = []
    for piece in content_pieces(string):
        pieces.append(piece)
        yield len(piece) // 16
    return (yield from joining(pieces))


def text_of(node: Node) -> Incremental[bytes]:
    """Return the text of a value of any length."""
    if node.size <= _SEARCHED_BYTES or node.size == len(node.source):
        return node.text()
    assembly = Assembly(node.size)
    yield from assembly.adding(memoryview(node.source)[node.begin : node.end])
    return assembly.whole()


def _short_child(parent: Node, head: int, begin: int) -> Node | None:
    """Return the child whose value is at `begin`, if it is short."""
    end = short_end(parent.source, begin)
    return parent.child(head, begin, end) if end else None


def _child(parent: Node, head: int, begin: int) -> Incremental[Node]:
    """Return the child whose value is at `begin`, and which is no `_short_child`."""
    is_string = parent.source[begin] == QUOTE
    cursor = Cursor(parent.source, begin if is_string else begin + 1, parent.outline)
    yield from cursor.seek(parent.end, 1 if is_string else UNCOUNTED)
    return parent.child(head, begin, cursor.at if is_string else cursor.at + 1)


def long_child(parent: Node, head: int, found: list[Node]) -> Incremental[None]:
    """Append the child that begins at `head`, however long it is, to `found`."""
    begin = head
    if parent.is_object:
        begin += 1
        while parent.source[begin] != QUOTE:
            begin = characters_end(parent.source, begin)
            yield STEPS_PER_SLICE
        begin += 2
    child = _short_child(parent, head, begin) or (yield from _child(parent, head, begin))
    found.append(child)


def child_pages(parent: Node) -> Iterator[list[Node]]:
    """Yield the children of a node in pages. An empty page stands for time spent."""
    if not parent.has_children:
        return
    source, at, is_object = parent.source, parent.begin + 1, parent.is_object
    page: list[Node] = []
    while at < parent.end:
        child: Node | None = None
        if not is_object:
            child = _short_child(parent, at, at)
        elif colon := short_name_end(source, at):
            child = _short_child(parent, at, colon + 1)
        if child is None:
            for _ in long_child(parent, at, page):
                yield []
        else:
            page.append(child)
        at = page[-1].end + 1
        if len(page) == _PAGE_NODES or at >= parent.end:
            yield page
            page = []


def page_cost(page: list[Node]) -> int:
    """Return the cost of one of `child_pages`."""
    return _CHILD_COST * len(page) or STEPS_PER_SLICE


def length_of(container: Node) -> Incremental[int]:
    """Return the number of children."""
    cursor = Cursor(container.source, container.begin + 1, container.outline)
    yield from cursor.seek(container.end - 1, ALL)
    return cursor.commas + 1 if container.has_children else 0


def offset_of(array: Node, index: int) -> Incremental[int]:
    """Return where the element with an index from 0 begins; the array's end if there is none."""
    if not index:
        return array.begin + 1 if array.has_children else array.end
    cursor = Cursor(array.source, array.begin + 1, array.outline)
    yield from cursor.seek(array.end, index)
    return cursor.at + 1


def element_of(array: Node, index: int) -> Incremental[Node | None]:
    """Return an element. A negative index counts from the end."""
    if index < 0:
        length = yield from length_of(array)
        index += length
    if index < 0:
        return None
    at = yield from offset_of(array, index)
    if at == array.end:
        return None
    return _short_child(array, at, at) or (yield from _child(array, at, at))


def member_of(parent: Node, label: bytes, budget: Budget) -> Incremental[Node | None]:
    """Return the member of an object that has a `Node.label`.

    It searches for the text, and then checks that this is not within another member.
    """
    source, at = parent.source, parent.begin + 1
    cursor = Cursor(source, at, parent.outline)
    while at < parent.end:
        stop = min(at + _SEARCHED_BYTES + len(label), parent.end)
        head = source.find(label, at, stop)
        if cost := ((stop if head < 0 else head) - at) // BYTES_PER_STEP:
            yield cost
        if head < 0:
            at += _SEARCHED_BYTES
            continue
        if cursor.at < head:
            yield from cursor.seek(head, UNCOUNTED)
        if cursor.is_between_children and source[head - 1] in (COMMA, OPEN_OBJECT):
            begin = head + len(label)
            return _short_child(parent, head, begin) or (yield from _child(parent, head, begin))
        budget.spend(_FALSE_HIT_STEPS)
        yield _CHILD_COST
        yield from cursor.seek(parent.end, 1)
        at = cursor.at + 1
    return None

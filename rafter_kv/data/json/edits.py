"""Changes canonical text by replacing parts of it."""

from typing import Final, TypeAlias

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.data.json.nodes import Node
from rafter_kv.data.json.output import Output
from rafter_kv.data.json.parser import TOO_LARGE
from rafter_kv.data.json.scanning import COMMA

Edit: TypeAlias = tuple[int, int, bytes]
"""The begin and the end of a part of the text, and its replacement."""

_BAND_BITS: Final = 13
_EDIT_COST: Final = 4


def _in_order(edits: list[Edit]) -> Incremental[list[Edit]]:
    """Sort edits by their position, outer ones first, in bands of the text. Empties the list."""
    if len(edits) < 2:
        return edits
    bands: dict[int, dict[int, Edit]] = {}
    while edits:
        edit = edits.pop()
        band = bands.setdefault(edit[0] >> _BAND_BITS, {})
        if edit[0] not in band or band[edit[0]][1] < edit[1]:
            band[edit[0]] = edit
        if len(edits) % STEPS_PER_SLICE == 0:
            yield STEPS_PER_SLICE
    ordered: list[Edit] = []
    end = 0
    for number in sorted(bands):
        band = bands.pop(number)
        for begin in sorted(band):
            if begin >= end:
                ordered.append(band[begin])
                end = band[begin][1]
        yield _EDIT_COST * len(band)
    return ordered


def edited(text: bytes, edits: list[Edit], bytes_max: int) -> Incremental[bytes]:
    """Return a text with edits, except those within others. Consumes the list.

    Raises CommandError if the text grows beyond `bytes_max`.
    """
    ordered = yield from _in_order(edits)
    output, at = Output(max(bytes_max, len(text)), TOO_LARGE), 0
    ordered.reverse()
    while ordered:
        begin, end, replacement = ordered.pop()
        output.copy(text, at, begin)
        output.add(replacement)
        at = end
        yield _EDIT_COST
    output.copy(text, at, len(text))
    return (yield from output.cut(0))


def removal(text: bytes, begin: int, end: int) -> Edit:
    """Return the edit that removes adjacent children, with one comma if others remain."""
    if text[end] == COMMA:
        return begin, end + 1, b""
    return begin - 1 if text[begin - 1] == COMMA else begin, end, b""


def outermost(nodes: list[Node], has_names: bool) -> Incremental[list[Edit]]:
    """Return, in order, edits that erase the nodes that are not within others. Consumes them."""
    spans: list[Edit] = []
    while nodes:
        node = nodes.pop()
        spans.append((node.head if has_names else node.begin, node.end, b""))
        yield 1
    return (yield from _in_order(spans))


def removals(text: bytes, nodes: list[Node]) -> Incremental[tuple[list[Edit], int]]:
    """Return the edits that remove nodes, and how many of these are not within others."""
    spans = yield from outermost(nodes, True)
    edits: list[Edit] = []
    count = len(spans)
    while spans:
        begin, end, _ = spans.pop()
        while spans and spans[-1][1] + 1 == begin:
            begin = spans.pop()[0]
            yield 1
        edits.append(removal(text, begin, end))
        yield _EDIT_COST
    return edits, count


def addition(container: Node, children: bytes) -> Edit:
    """Return the edit that appends children, which must begin with a comma, to a container."""
    at = container.end - 1
    return at, at, children if container.has_children else children[1:]

"""The JSON commands for numbers, strings and booleans."""

from functools import partial
from math import isinf
from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.declare import GROW, READ
from rafter_kv.data.commands.json_access import (
    PER_DOCUMENT,
    Matches,
    check_count,
    has_wildcards,
    in_pages,
    json_commands,
    last_path,
    read_matches,
    take_matches,
)
from rafter_kv.data.commands.json_reads import number_result
from rafter_kv.data.commands.long_commands import incremental
from rafter_kv.data.growth_rules import Multiplies
from rafter_kv.data.json.nodes import (
    BOOLEAN,
    DOUBLE,
    STRING,
    Node,
    content_pieces,
    root_of,
    text_of,
)
from rafter_kv.data.json.output import Output
from rafter_kv.data.json.parser import TOO_LARGE, canonical
from rafter_kv.data.json.path_syntax import parse_path
from rafter_kv.data.json.scalars import INTEGER_MAX, INTEGER_MIN, Number, number_text
from rafter_kv.data.json.scanning import ALL
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.string_limit import write_limit
from rafter_kv.results import EITHER, Arguments, CommandError, Result, array_of, draining

_OVERFLOW: Final = "-ERR result is not a number: it overflows a 64-bit integer or a double"
_EXACT: Final = "An integer result outside of 64 bits is an error."

command: Final = json_commands(growth=Multiplies(has_wildcards))


@command(b"JSON.NUMINCRBY", 4, GROW, "8.0.0", "Adds to the JSON numbers at a path.", PER_DOCUMENT,
         differs=_EXACT)  # fmt: skip
@command(b"JSON.NUMMULTBY", 4, GROW, "8.0.0", "Multiplies the JSON numbers at a path.",
         PER_DOCUMENT, differs=_EXACT)  # fmt: skip
@incremental
def json_calculate(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """JSON.NUMINCRBY key path number. The reply is JSON in RESP2, and an array in RESP3."""
    matches = yield from take_matches(keyspace, arguments[1], parse_path(arguments[2]), now_ms)
    operand = root_of((yield from canonical(arguments[3], write_limit(keyspace))))
    if not operand.is_number:
        return f"-ERR expected a number but found {operand.kind}"
    if matches.path.is_legacy:
        yield from matches.last_of(DOUBLE)
    is_sum, number = arguments[0] == b"JSON.NUMINCRBY", operand.number()
    numbers: list[Result] = []
    output, last = Output(ALL, TOO_LARGE), b""
    output.add(b"[")
    for node in draining(matches.nodes):
        if numbers:
            output.add(b",")
        if node.is_number:
            result = _calculated(node.number(), number, is_sum)
            last = number_text(result)
            matches.edits.append((node.begin, node.end, last))
            numbers.append(number_result(result))
        else:
            numbers.append(None)
        output.add(last if node.is_number else b"null")
        yield 16
    output.add(b"]")
    yield from matches.saving(keyspace, arguments[1], arguments[0].lower())
    text = last if matches.path.is_legacy else (yield from output.cut(0))
    paged = yield from in_pages(numbers)
    return array_of(EITHER, [text, paged])


def _calculated(one: Number, other: Number, is_sum: bool) -> Number:
    if isinstance(one, int) and isinstance(other, int):
        integer = one + other if is_sum else one * other
        if not INTEGER_MIN <= integer <= INTEGER_MAX:
            raise CommandError(_OVERFLOW)
        return integer
    double = float(one) + float(other) if is_sum else float(one) * float(other)
    if isinf(double):
        raise CommandError(_OVERFLOW)
    return double


@command(b"JSON.TOGGLE", -2, GROW, "8.0.0", "Inverts the JSON booleans at a path.", PER_DOCUMENT,
         growth=None)  # fmt: skip
@incremental
def json_toggle(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """JSON.TOGGLE key [path]."""
    matches = yield from take_matches(keyspace, arguments[1], last_path(arguments), now_ms)
    return (yield from matches.change(keyspace, arguments, BOOLEAN, _toggle))


def _toggle(node: Node, matches: Matches) -> Incremental[Result]:
    text = b"true" if node.text() == b"false" else b"false"
    matches.edits.append((node.begin, node.end, text))
    yield 1
    return text if matches.path.is_legacy else int(text == b"true")


@command(b"JSON.STRLEN", -2, READ, "8.0.0",
         "Returns the lengths in bytes of the JSON strings at a path.", PER_DOCUMENT,
         traits=Trait.PLAIN_READ)  # fmt: skip
@incremental
def json_strlen(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """JSON.STRLEN key [path]."""
    matches = yield from read_matches(keyspace, arguments[1], last_path(arguments), now_ms)
    return None if matches is None else (yield from matches.answer(STRING, _length))


def _content_bytes(string: Node) -> Incremental[int]:
    length = 0
    for piece in content_pieces(string):
        length += len(piece)
        yield 1 + len(piece) // 16
    return length


def _length(string: Node, _matches: Matches) -> Incremental[Result]:
    return (yield from _content_bytes(string))


@command(b"JSON.STRAPPEND", -3, GROW, "8.0.0", "Appends to the JSON strings at a path.",
         PER_DOCUMENT)  # fmt: skip
@incremental
def json_strappend(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """JSON.STRAPPEND key [path] string. The string is JSON, so it has quotes."""
    check_count(arguments, 4)
    path = last_path(arguments[:-1])
    matches = yield from take_matches(keyspace, arguments[1], path, now_ms, arguments[-1:], STRING)
    tail = root_of((yield from canonical(arguments[-1], write_limit(keyspace))))
    if tail.kind != STRING:
        return f"-WRONGTYPE wrong type of value - expected string but found {tail.kind}"
    length = yield from _content_bytes(tail)
    characters = yield from text_of(Node(tail.source, 1, 1, tail.end - 1, 0))
    append = partial(_append, characters, length)
    return (yield from matches.change(keyspace, arguments, STRING, append))


def _append(characters: bytes, length: int, string: Node, matches: Matches) -> Incremental[Result]:
    matches.edits.append((string.end - 1, string.end - 1, characters))
    old_length = yield from _content_bytes(string)
    return old_length + length

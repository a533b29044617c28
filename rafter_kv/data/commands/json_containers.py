"""The JSON commands for arrays and objects."""

from functools import partial
from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.declare import GROW, READ, WRITE
from rafter_kv.data.commands.json_access import (
    PER_DOCUMENT,
    Matches,
    check_count,
    depth_of_deepest,
    has_wildcards,
    in_pages,
    json_commands,
    last_path,
    no_match,
    read_matches,
    take_matches,
)
from rafter_kv.data.commands.long_commands import incremental
from rafter_kv.data.growth_rules import Multiplies
from rafter_kv.data.json.edits import removal
from rafter_kv.data.json.equality import are_equal
from rafter_kv.data.json.nodes import (
    ARRAY,
    OBJECT,
    Node,
    child_pages,
    content_of,
    element_of,
    length_of,
    offset_of,
    page_cost,
    root_of,
    text_of,
)
from rafter_kv.data.json.output import Output
from rafter_kv.data.json.parser import TOO_LARGE, canonical
from rafter_kv.data.json.path_syntax import parse_path
from rafter_kv.data.json.scanning import ALL, DEPTH_MAX
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.string_limit import write_limit
from rafter_kv.results import NOT_AN_INTEGER, Arguments, CommandError, Result

command: Final = json_commands(growth=Multiplies(has_wildcards))


def _integer(arguments: Arguments, at: int, default: int = 0) -> int:
    number = parse_integer(arguments[at]) if at < len(arguments) else default
    if number is None:
        raise CommandError(NOT_AN_INTEGER)
    return number


def _clamped(index: int, length: int) -> int:
    """Return the nearest index from 0 that an array has; 0 if it is empty."""
    return max(0, length + index if index < 0 else min(index, length - 1))


@command(b"JSON.ARRLEN", -2, READ, "8.0.0", "Returns the lengths of the JSON arrays at a path.",
         PER_DOCUMENT, traits=Trait.PLAIN_READ)  # fmt: skip
@incremental
def json_arrlen(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """JSON.ARRLEN key [path]."""
    matches = yield from read_matches(keyspace, arguments[1], last_path(arguments), now_ms)
    return None if matches is None else (yield from matches.answer(ARRAY, _length))


def _length(container: Node, _matches: Matches) -> Incremental[Result]:
    return (yield from length_of(container))


@command(b"JSON.OBJLEN", -2, READ, "8.0.0",
         "Returns the numbers of members of the JSON objects at a path.", PER_DOCUMENT,
         traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"JSON.OBJKEYS", -2, READ, "8.0.0",
         "Returns the names of the members of the JSON objects at a path.", PER_DOCUMENT,
         traits=Trait.PLAIN_READ)  # fmt: skip
@incremental
def json_members(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """JSON.OBJLEN key [path], and JSON.OBJKEYS. A legacy path without a match is no error."""
    matches = yield from read_matches(keyspace, arguments[1], last_path(arguments), now_ms)
    if matches is None or (matches.path.is_legacy and not matches.nodes):
        return None
    return (
        yield from matches.answer(OBJECT, _length if arguments[0] == b"JSON.OBJLEN" else _names)
    )


def _names(parent: Node, matches: Matches) -> Incremental[Result]:
    names: list[Result] = []
    for page in child_pages(parent):
        for member in page:
            matches.budget.reply(member.begin - member.head)
            name = yield from content_of(member.name())
            names.append(name)
        yield 2 * page_cost(page)
    return (yield from in_pages(names))


@command(b"JSON.ARRINDEX", -4, READ, "8.0.0",
         "Returns the first index of a value in the JSON arrays at a path.", PER_DOCUMENT,
         traits=Trait.PLAIN_READ)  # fmt: skip
@incremental
def json_arrindex(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """JSON.ARRINDEX key path value [start [stop]]. `stop` is exclusive, and 0 means the end."""
    check_count(arguments, 6)
    path, start, stop = parse_path(arguments[2]), _integer(arguments, 4), _integer(arguments, 5)
    wanted = root_of((yield from canonical(arguments[3], ALL)))
    matches = yield from read_matches(keyspace, arguments[1], path, now_ms)
    if matches is None:
        raise no_match(path)
    return (yield from matches.answer(ARRAY, partial(_index, wanted, start, stop)))


def _index(
    wanted: Node, start: int, stop: int, array: Node, matches: Matches
) -> Incremental[Result]:
    length = yield from length_of(array)
    first, end = _clamped(start, length), stop if stop > 0 else length + stop
    index = 0
    for page in child_pages(array):
        matches.budget.spend(len(page))
        for element in page:
            if index >= end:
                return -1
            if index >= first and (yield from are_equal(element, wanted, matches.budget, True)):
                return index
            index += 1
        yield page_cost(page)
    return -1


@command(b"JSON.ARRAPPEND", -4, GROW, "8.0.0", "Appends values to the JSON arrays at a path.",
         PER_DOCUMENT)  # fmt: skip
@command(b"JSON.ARRINSERT", -5, GROW, "8.0.0",
         "Inserts values before an index of the JSON arrays at a path.", PER_DOCUMENT)  # fmt: skip
@incremental
def json_arrinsert(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """JSON.ARRAPPEND key path value [value ...], and JSON.ARRINSERT, which has an index first."""
    index = _integer(arguments, 3) if arguments[0] == b"JSON.ARRINSERT" else None
    path, values = parse_path(arguments[2]), arguments[3 if index is None else 4 :]
    matches = yield from take_matches(keyspace, arguments[1], path, now_ms, values, ARRAY)
    depth = yield from depth_of_deepest(matches.nodes, ARRAY)
    bytes_max = write_limit(keyspace)
    output = Output(bytes_max, TOO_LARGE)
    for text in values:
        output.add(b",")
        value = yield from canonical(text, bytes_max, DEPTH_MAX - depth - 1)
        output.add(value)
        yield 8
    output.add(b",")
    elements = yield from output.cut(0)
    insertion = _Insertion(elements, len(values), index)
    return (yield from matches.change(keyspace, arguments, ARRAY, insertion.visit))


class _Insertion:
    """Inserts elements, whose text has a comma at each end, at an index or else at the end."""

    def __init__(self, text: bytes, count: int, index: int | None) -> None:
        self._text = text
        self._count = count
        self._index = index
        self._forms: dict[tuple[int, int], bytes] = {}  # shared by all arrays

    def visit(self, array: Node, matches: Matches) -> Incremental[Result]:
        length = yield from length_of(array)
        index = length if self._index is None else self._index
        if index < 0:
            index += length
        if not 0 <= index <= length:
            raise CommandError("-ERR index out of bounds")
        at = array.end - 1 if index == length else (yield from offset_of(array, index))
        begin = 0 if 0 < length == index else 1
        end = len(self._text) - (1 if index == length else 0)
        if (begin, end) not in self._forms:
            form = yield from text_of(Node(self._text, begin, begin, end, 0))
            self._forms[begin, end] = form
        matches.edits.append((at, at, self._forms[begin, end]))
        return length + self._count


@command(b"JSON.ARRPOP", -2, WRITE, "8.0.0",
         "Removes and returns an element of the JSON arrays at a path.", PER_DOCUMENT,
         traits=Trait.REMOVES, growth=None)  # fmt: skip
@incremental
def json_arrpop(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """JSON.ARRPOP key [path [index]]. An index out of range means the nearest end."""
    check_count(arguments, 4)
    pop = partial(_pop, _integer(arguments, 3, -1))
    matches = yield from take_matches(keyspace, arguments[1], last_path(arguments[:3]), now_ms)
    return (yield from matches.change(keyspace, arguments, ARRAY, pop))


def _pop(index: int, array: Node, matches: Matches) -> Incremental[Result]:
    length = yield from length_of(array)
    element = yield from element_of(array, _clamped(index, length))
    if element is None:
        return None
    matches.budget.reply(element.size)
    matches.edits.append(removal(array.source, element.begin, element.end))
    return (yield from text_of(element))


@command(b"JSON.ARRTRIM", 5, WRITE, "8.0.0",
         "Trims the JSON arrays at a path to a range of indexes.", PER_DOCUMENT,
         traits=Trait.REMOVES, growth=None)  # fmt: skip
@incremental
def json_arrtrim(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """JSON.ARRTRIM key path start stop. `stop` is inclusive."""
    trim = partial(_trim, _integer(arguments, 3), _integer(arguments, 4))
    matches = yield from take_matches(keyspace, arguments[1], parse_path(arguments[2]), now_ms)
    return (yield from matches.change(keyspace, arguments, ARRAY, trim))


def _trim(start: int, stop: int, array: Node, matches: Matches) -> Incremental[Result]:
    length = yield from length_of(array)
    first, last = _clamped(start, length), _clamped(stop, length)
    if not length or start >= length or first > last:
        matches.edits.append((array.begin + 1, array.end - 1, b""))
        return 0
    begin = yield from offset_of(array, first)
    following = yield from offset_of(array, last + 1)
    matches.edits += ((array.begin + 1, begin, b""), (following - 1, array.end - 1, b""))
    return last - first + 1

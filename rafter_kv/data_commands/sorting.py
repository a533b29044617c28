"""SORT and SORT_RO."""

from __future__ import annotations

from collections.abc import Generator, Iterator
from itertools import islice
from typing import Any, Final

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.command_spec import Routing
from rafter_kv.data_commands.arguments import parse_integer
from rafter_kv.data_commands.doubles import parse_double
from rafter_kv.data_commands.expansion import check_expansion
from rafter_kv.data_commands.long_commands import MEMBERS_AT_ONCE_MAX, slices_of, taken
from rafter_kv.data_commands.rows import GROW, MOVABLE, READ, Row
from rafter_kv.data_commands.sorted_set_encoding import convert
from rafter_kv.results import (
    ITEM_BYTES,
    NOT_AN_INTEGER,
    SYNTAX_ERROR,
    WRONG_TYPE,
    Arguments,
    CommandError,
    LongCommand,
    Portions,
    Result,
    kept_bytes,
)
from rafter_kv.state.keyspace import KeySpace
from rafter_kv.values.collection import Collection
from rafter_kv.values.hash_value import HashValue
from rafter_kv.values.list_value import ListValue
from rafter_kv.values.long_sort import sort_in_slices
from rafter_kv.values.long_string import LongString
from rafter_kv.values.set_value import SetValue
from rafter_kv.values.sorted_set import SortedSet

_NOT_DOUBLES: Final = "-ERR One or more scores can't be converted into double"
_LOOKUPS_AT_ONCE_MAX: Final = 1 << 16
_SPACES: Final = b" \t\n\v\f\r"
_WORDS_BEHIND: Final = {b"LIMIT": 2, b"GET": 1, b"BY": 1, b"STORE": 1}


class _Pattern:
    """What BY or GET looks up for an element: `prefix*suffix`, or `prefix*suffix->field`."""

    __slots__ = ("_field", "_has_star", "_is_element", "_joined", "_prefix", "_suffix")

    def __init__(self, text: bytes, joined: dict[bytes, bytes]) -> None:
        self._joined = joined
        self._is_element = text == b"#"
        self._prefix, star, suffix = text.partition(b"*")
        self._has_star = bool(star)
        key_part, _, field = suffix.partition(b"->")
        self._suffix = key_part if field else suffix
        self._field = field

    def look_up(self, keyspace: KeySpace, element: bytes, now_ms: int) -> bytes | None:
        """Return what the pattern leads to, None if nothing or another type is there."""
        if self._is_element:
            return element
        if not self._has_star:
            return None
        key = self._prefix + element + self._suffix
        value = keyspace.read(key, now_ms)
        if not self._field:
            if isinstance(value, LongString):
                if key not in self._joined:
                    self._joined[key] = value.whole()
                return self._joined[key]
            return value if isinstance(value, bytes) else None
        return value.get(self._field) if isinstance(value, HashValue) else None


class _Options:
    """What follows the key. Raises CommandError."""

    __slots__ = (
        "_joined",
        "by",
        "count",
        "destination",
        "first",
        "gets",
        "is_alpha",
        "is_descending",
        "sorts",
    )

    def __init__(self, name: bytes, words: Arguments) -> None:
        self.is_alpha = self.is_descending = False
        self.sorts = True
        """False if BY names no pattern: the elements then stay in their order."""
        self.by: _Pattern | None = None
        self.gets: list[_Pattern] = []
        self.first, self.count = 0, -1
        """The range of LIMIT; a negative count is no limit."""
        self.destination: bytes | None = None
        # Long strings by key, copied once however many elements and patterns lead to them.
        self._joined: dict[bytes, bytes] = {}
        at = 0
        while at < len(words):
            option = words[at].upper()
            behind = words[at + 1 : at + 1 + _WORDS_BEHIND.get(option, 0)]
            if len(behind) < _WORDS_BEHIND.get(option, 0):
                raise CommandError(SYNTAX_ERROR)
            self._take(name, option, behind)
            at += 1 + len(behind)

    def _take(self, name: bytes, option: bytes, words: Arguments) -> None:
        match option:
            case b"ASC" | b"DESC":
                self.is_descending = option == b"DESC"
            case b"ALPHA":
                self.is_alpha = True
            case b"LIMIT":
                first, count = parse_integer(words[0]), parse_integer(words[1])
                if first is None or count is None:
                    raise CommandError(NOT_AN_INTEGER)
                self.first, self.count = max(first, 0), count
            case b"BY":
                self.by = _Pattern(words[0], self._joined)
                if b"*" not in words[0]:
                    self.sorts = False
            case b"GET":
                self.gets.append(_Pattern(words[0], self._joined))
            case b"STORE" if name == b"SORT":
                self.destination = words[0]
            case _:
                raise CommandError(SYNTAX_ERROR)


def has_valid_options(arguments: Arguments) -> bool:
    """Tell whether a SORT or SORT_RO gets as far as to look at its key."""
    try:
        _Options(arguments[0], arguments[2:])
    except CommandError:
        return False
    return True


def sort(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SORT key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC|DESC] [ALPHA] [STORE key].

    SORT_RO has no STORE.
    """
    options = _Options(arguments[0], arguments[2:])
    convert(keyspace, arguments[1], now_ms, is_write=arguments[0] == b"SORT")
    value = keyspace.read(arguments[1], now_ms)
    if value is None:
        value = ListValue()
    if not isinstance(value, (ListValue, SetValue, SortedSet)):
        return WRONG_TYPE
    if not options.sorts and isinstance(value, SetValue) and options.destination is not None:
        # So that equal sets give equal lists.
        options.sorts = options.is_alpha = True
        options.by = None
    begin = min(options.first, len(value))
    end = len(value) if options.count < 0 else min(begin + options.count, len(value))
    # The members of a set before LIMIT are passed one by one.
    first = 0 if options.sorts or isinstance(value, SetValue) else begin
    lookups = (end - begin) * len(options.gets)
    check_expansion(lookups * ITEM_BYTES)
    visited = len(value) if options.sorts else end - first
    if visited > MEMBERS_AT_ONCE_MAX or lookups > _LOOKUPS_AT_ONCE_MAX:
        return LongCommand(_sort_in_slices(keyspace, value, options, (first, begin, end), now_ms))
    if options.sorts:
        elements = _in_order(value, 0, len(value), False)
        elements = _sorted(keyspace, elements, options, now_ms)[begin:end]
    else:
        elements = _in_order(value, begin, end, options.is_descending)
    found: list[bytes | None] = [*elements]
    if options.gets:
        found = [
            pattern.look_up(keyspace, element, now_ms)
            for element in elements
            for pattern in options.gets
        ]
    if options.destination is None:
        return [*found]
    if options.gets:
        check_expansion(kept_bytes(found))
    if found:
        keyspace.put(options.destination, ListValue([element or b"" for element in found]))
    else:
        keyspace.remove(options.destination)
    return len(found)


def _in_order(value: Collection, begin: int, end: int, is_descending: bool) -> list[bytes]:
    """Return members from `begin` to before `end` in their own order; sets have one direction."""
    if begin >= end:
        return []
    if isinstance(value, SetValue):
        return [*islice(value.table.members(), begin, end)]
    if is_descending:
        begin, end = len(value) - end, len(value) - begin
    if isinstance(value, ListValue):
        elements: list[bytes] = value.range(begin, end)
    else:
        assert isinstance(value, SortedSet), "SORT knows three types"
        elements = [member for _, member in value.order().between(begin, end)]
    if is_descending:
        elements.reverse()
    return elements


def _sorted(
    keyspace: KeySpace, elements: list[bytes], options: _Options, now_ms: int
) -> list[bytes]:
    """Sort by numbers, or as text; by what BY leads to if it is given. Raises CommandError."""
    by, is_descending = options.by, options.is_descending
    if by is None and options.is_alpha:
        return sorted(elements, reverse=is_descending)
    weights = elements if by is None else [by.look_up(keyspace, each, now_ms) for each in elements]
    if options.is_alpha:
        # Nothing comes before all text. Elements of equal weight stay in their order.
        texts = [(weight is not None, weight or b"") for weight in weights]
        places = sorted(range(len(elements)), key=texts.__getitem__, reverse=is_descending)
        return [elements[place] for place in places]
    scores = [0.0 if weight is None else _score(weight) for weight in weights]
    return [
        element for _, element in sorted(zip(scores, elements, strict=True), reverse=is_descending)
    ]


def _sort_in_slices(
    keyspace: KeySpace,
    value: Collection,
    options: _Options,
    positions: tuple[int, int, int],
    now_ms: int,
) -> Generator[int, None, Result]:
    """Do what `sort` does with a value: go through it from `first`, and take `begin` to `end`."""
    first, begin, end = positions
    parts = _parts_in_order(value, first, end, options.is_descending)
    if options.sorts:
        parts = _parts_in_order(value, 0, len(value), False)
        parts = yield from _sorted_in_slices(keyspace, parts, options, now_ms)
    found: list[list[Any]] = []
    passed, stored_bytes = first, 0
    for part in parts:
        elements: list[Any] = part[max(begin - passed, 0) : max(end - passed, 0)]
        passed += len(part)
        if not options.gets:
            found.append(elements)
            yield len(part) + len(elements)
            continue
        yield len(part)
        for values in slices_of(
            pattern.look_up(keyspace, element, now_ms)
            for element in elements
            for pattern in options.gets
        ):
            found.append(values)
            if options.destination is not None:
                stored_bytes += kept_bytes(values)
                check_expansion(stored_bytes)
            yield len(values)
    if options.destination is None:
        return Portions("", taken(found), None)
    stored = ListValue()
    for elements in taken(found):
        for element in elements:
            stored.push(element or b"", at_left=False)
        yield len(elements)
    if len(stored):
        keyspace.put(options.destination, stored)
    else:
        keyspace.remove(options.destination)
    return len(stored)


def _parts_in_order(
    value: Collection, begin: int, end: int, is_descending: bool
) -> Iterator[list[bytes]]:
    """Yield what `_in_order` returns in short lists."""
    if isinstance(value, SetValue):
        yield from slices_of(islice(value.table.members(), begin, end))
    else:
        for first in range(begin, end, STEPS_PER_SLICE):
            yield _in_order(value, first, min(first + STEPS_PER_SLICE, end), is_descending)


def _sorted_in_slices(
    keyspace: KeySpace, parts: Iterator[list[bytes]], options: _Options, now_ms: int
) -> Generator[int, None, Iterator[list[bytes]]]:
    """Do as `_sorted`; the result comes in short lists."""
    by, is_descending = options.by, options.is_descending
    keyed: list[list[Any]] = []
    place = 0
    for elements in parts:
        if by is None and options.is_alpha:
            keyed.append(elements)
            yield len(elements)
            continue
        weights = (
            elements if by is None else [by.look_up(keyspace, each, now_ms) for each in elements]
        )
        items: list[Any] = []
        for element, weight in zip(elements, weights, strict=True):
            if options.is_alpha:
                # Elements of equal weight stay in their order, in either direction.
                place += -1 if is_descending else 1
                items.append((weight is not None, weight or b"", place, element))
            else:
                items.append((0.0 if weight is None else _score(weight), element))
        keyed.append(items)
        yield len(items)
    ordered = yield from sort_in_slices(keyed)
    if is_descending:
        ordered.reverse()
        for items in ordered:
            items.reverse()
    if by is None and options.is_alpha:
        return taken(ordered)
    return ([item[-1] for item in items] for items in taken(ordered))


def _score(text: bytes) -> float:
    """Read a number as C's `strtod` does, for which no text is 0. Raises CommandError."""
    text = text.partition(b"\0")[0]
    score = parse_double(text.lstrip(_SPACES)) if text else 0.0
    if score is None:
        raise CommandError(_NOT_DOUBLES)
    return score


def _positions(arguments: Arguments, *names: bytes) -> list[int]:
    """Return where the first words behind options are, as far as the options can be read."""
    found = []
    at = 2
    while at < len(arguments) - 1:
        option = arguments[at].upper()
        if option in names:
            found.append(at + 1)
        at += 1 + _WORDS_BEHIND.get(option, 0)
    return found


def _find_keys(arguments: Arguments) -> list[int]:
    """Return the positions of the key and of the last destination, which is the one that counts."""
    return [1, *_positions(arguments, b"STORE")[-1:]]


def _find_patterns(arguments: Arguments) -> list[int]:
    return _positions(arguments, b"BY", b"GET")


_PER_ELEMENT: Final = (
    "O(N+M*log(M)) where N is the number of elements and M the number of those returned."
)

_CATEGORIES: Final = ("set", "sortedset", "list", "dangerous")
ROWS: Final = (
    Row("SORT", -2, (*GROW, MOVABLE), sort, "1.0.0",
        "Returns or stores the elements of a list, set or sorted set in another order.",
        _PER_ELEMENT, routing=Routing.TOGETHER, find_keys=_find_keys, find_patterns=_find_patterns,
        categories=_CATEGORIES),
    Row("SORT_RO", -2, (*READ, MOVABLE), sort, "7.0.0",
        "Returns the elements of a list, set or sorted set in another order.",
        _PER_ELEMENT, routing=Routing.TOGETHER, find_keys=lambda _: [1],
        find_patterns=_find_patterns, categories=_CATEGORIES,
        differs="Leaves the [encoding](kv.md#encodings-of-sorted-sets) of a sorted set as it is in "
                "`EVAL_RO` and `FCALL_RO`, and while writes are refused."),
)  # fmt: skip
"""The commands that sort."""

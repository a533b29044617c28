"""SORT and SORT_RO."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from math import isnan
from typing import Any, Final

from rafter_core.features import SORT_LIMIT_LEVEL
from rafter_core.sessions.session import ITEM_BYTES, kept_bytes
from rafter_core.slices import STEPS_PER_SLICE, STEPS_PER_TURN, Incremental
from rafter_kv.costs import BYTES_PER_STEP, COMPARED_PER_STEP, pages_of
from rafter_kv.data.algorithms.doubles import DIGITS_MAX, parse_double, short_decimal
from rafter_kv.data.command_spec import Access, Trait
from rafter_kv.data.commands.arguments import option_count, parse_integer, require_integer
from rafter_kv.data.commands.declare import GROW, MOVABLE, READ, data_commands
from rafter_kv.data.commands.long_commands import reply_of_pages, run_inline
from rafter_kv.data.commands.sorted_set_encoding import convert
from rafter_kv.data.growth_rules import Part, Stores
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.collection import Collection, Value
from rafter_kv.data.values.expansion import EXPANDED_BYTES_MAX, check_expansion
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.list_value import ListValue
from rafter_kv.data.values.long_sort import KEYS_AT_ONCE_MAX, SORTED_AT_ONCE_MAX, Selection
from rafter_kv.data.values.long_string import LongString
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.sorted_set import SortedSet
from rafter_kv.results import (
    OUT_OF_MEMORY,
    PAGE_VALUES,
    SYNTAX_ERROR,
    WRONG_TYPE,
    Arguments,
    CommandError,
    Result,
    draining,
)

_NOT_DOUBLES: Final = "-ERR One or more scores can't be converted into double"
_AT_ONCE_BYTES_MAX: Final = 4 << 20
_COMPARED_BYTES_MAX: Final = 16 << 10
"""With longer strings, a few thousand comparisons take too long for one slice."""
_SPACES: Final = b" \t\n\v\f\r"
MAX_BYTES: Final = b"RAFTER.MAXBYTES"
"""An option that the leader adds: with a larger result, STORE fails with -OOM."""
_WORDS_BEHIND: Final = {MAX_BYTES: 1, b"LIMIT": 2, b"GET": 1, b"BY": 1, b"STORE": 1}
_PER_ELEMENT: Final = (
    "O(N+M*log(M)) where N is the number of elements and M the number of those returned."
)
_CATEGORIES: Final = ("set", "sortedset", "list", "dangerous")

command: Final = data_commands(group="generic")


class _Pattern:
    """What BY or GET looks up for an element: `prefix*suffix`, or `prefix*suffix->field`."""

    __slots__ = ("_field", "_has_star", "_is_element", "_joined", "_prefix", "_suffix", "length")

    def __init__(self, text: bytes, joined: dict[bytes, bytes]) -> None:
        self.length = len(text)
        self._joined = joined
        self._is_element = text == b"#"
        self._prefix, star, suffix = text.partition(b"*")
        self._has_star = bool(star)
        key_part, _, field = suffix.partition(b"->")
        self._suffix = key_part if field else suffix
        self._field = field

    def key_of(self, element: bytes) -> bytes:
        """Return the key that a pattern with a star refers to."""
        return self._prefix + element + self._suffix

    def matches(self, key: bytes) -> bool:
        """Return whether `key_of` may return this key."""
        return key.startswith(self._prefix) and key.endswith(self._suffix)

    def look_up(self, keyspace: KeySpace, element: bytes, now_ms: int) -> bytes | None:
        """Return the value that the pattern refers to; None if missing or of another type."""
        if self._is_element:
            return element
        if not self._has_star:
            return None
        key = self.key_of(element)
        value = keyspace.read(key, now_ms)
        if not self._field:
            if isinstance(value, LongString):
                if key not in self._joined:
                    self._joined[key] = value.whole()
                return self._joined[key]
            return value if isinstance(value, bytes) else None
        return value.get_at(self._field, now_ms) if isinstance(value, HashValue) else None


class _Options:
    """The options after the key. Raises CommandError."""

    __slots__ = (
        "_joined",
        "by",
        "bytes_max",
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
        self.bytes_max = EXPANDED_BYTES_MAX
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
                first, count = require_integer(words[0]), require_integer(words[1])
                self.first, self.count = max(first, 0), count
            case b"BY":
                self.by = _Pattern(words[0], self._joined)
                if b"*" not in words[0]:
                    self.sorts = False
            case b"GET":
                self.gets.append(_Pattern(words[0], self._joined))
            case b"STORE" if name == b"SORT":
                self.destination = words[0]
            case _ if option == MAX_BYTES and name == b"SORT":
                self.bytes_max = min(self.bytes_max, parse_integer(words[0]) or 0)
            case _:
                raise CommandError(SYNTAX_ERROR)


class SortReads:
    """Which parts of its keys a SORT or SORT_RO reads. Raises CommandError."""

    def __init__(self, arguments: Arguments) -> None:
        self._key = arguments[1]
        self._options = options = _Options(arguments[0], arguments[2:])
        patterns = options.gets if options.by is None else [options.by, *options.gets]
        self._strings = [each for each in patterns if each._has_star and not each._field]
        self._hashes = [each for each in patterns if each._field]
        self.fields = [each._field for each in self._hashes]
        """Those that it looks up in hashes."""

    def may_get(self, key: bytes) -> bool:
        """Return whether a pattern may refer to the string of a key."""
        return any(each.matches(key) for each in self._strings)

    def may_get_fields(self, key: bytes) -> bool:
        """Return whether a pattern may refer to the hash of a key."""
        return any(each.matches(key) for each in self._hashes)

    def keys_for(self, value: Value | None) -> Iterator[list[bytes]]:
        """Yield in pages the keys that it looks up for this value, whatever the weights are."""
        options = self._options
        if not isinstance(value, (ListValue, SetValue, SortedSet)):
            return
        is_whole = not options.first and not 0 <= options.count < len(value)
        patterns = [options.by] if options.by is not None and options.sorts else []
        patterns += options.gets if is_whole else []
        for pattern in {(x._prefix, x._suffix): x for x in patterns if x._has_star}.values():
            for elements in _parts_in_order(value, 0, len(value), False):
                yield [pattern.key_of(element) for element in elements]

    def unsorted_range(self, *, is_set: bool) -> list[bytes]:
        """Return the command that lists the elements of its result; nothing if it has to sort."""
        options = self._options
        if options.sorts or (is_set and options.destination is not None):
            return []
        limit = b"LIMIT", b"%d" % options.first, b"%d" % options.count
        order = b"DESC" if options.is_descending else b"ASC"
        return [b"SORT_RO", self._key, b"BY", b"nosort", *limit, order]


def has_valid_options(arguments: Arguments) -> bool:
    """Return whether the options of a SORT or SORT_RO parse."""
    try:
        _Options(arguments[0], arguments[2:])
    except CommandError:
        return False
    return True


def _find_keys(arguments: Arguments) -> list[int]:
    """Return the positions of the key and of the last destination, which is the one that counts."""
    return [1, *_positions(arguments, b"STORE")[-1:]]


def _find_patterns(arguments: Arguments) -> list[int]:
    return _positions(arguments, b"BY", b"GET")


def _find_level(arguments: Arguments) -> int:
    return SORT_LIMIT_LEVEL if _positions(arguments, MAX_BYTES) else 1


def _stored_count(arguments: Arguments) -> int:
    return option_count(arguments, b"LIMIT", 2) or 0


def stores_lookups(arguments: Arguments) -> bool:
    """Return whether a command is a SORT with GET and STORE, whose result can be of any size."""
    return arguments[0] == b"SORT" and all(
        _positions(arguments, each) for each in (b"GET", b"STORE")
    )


@command(b"SORT", -2, (*GROW, MOVABLE), "1.0.0",
         "Sorts a list, set or sorted set, and returns or stores the result.", _PER_ELEMENT,
         find_keys=_find_keys, find_patterns=_find_patterns, categories=_CATEGORIES,
         access=Access.READ_FIRST, find_level=_find_level,
         growth=Stores(Part.SELECTION, count=_stored_count, is_unbounded=stores_lookups),
         traits=Trait.DROPPABLE_REPLY)  # fmt: skip
@command(b"SORT_RO", -2, (*READ, MOVABLE), "7.0.0",
         "Returns the sorted elements of a list, set or sorted set.", _PER_ELEMENT,
         find_keys=lambda _: [1], find_patterns=_find_patterns, categories=_CATEGORIES,
         differs="Leaves the [encoding](kv.md#encodings-of-sorted-sets) of a sorted set as it is "
                 "in `EVAL_RO` and `FCALL_RO`, and while writes are refused.")  # fmt: skip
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
    return run_inline(_sort(keyspace, value, options, now_ms))


def _sort(
    keyspace: KeySpace, value: Collection, options: _Options, now_ms: int
) -> Incremental[Result]:
    start = min(options.first, len(value))
    end = len(value) if options.count < 0 else min(start + options.count, len(value))
    count = (end - start) * max(1, len(options.gets))
    check_expansion((end - start) * len(options.gets) * ITEM_BYTES)
    # The members of a set before LIMIT are passed one by one.
    passed = 0 if options.sorts or isinstance(value, SetValue) else start
    if options.sorts:
        parts = yield from _sorted(keyspace, value, options, end, now_ms)
    else:
        parts = _parts_in_order(value, passed, end, options.is_descending)
    found: list[list[Any]] = []
    stored_bytes = 0
    for part in parts:
        elements = part[max(start - passed, 0) : max(end - passed, 0)]
        passed += len(part)
        yield len(part)
        if not options.gets:
            found.append(elements)
            continue
        for values in _look_up(keyspace, options.gets, elements, now_ms):
            found.append(values)
            if options.destination is not None:
                stored_bytes += kept_bytes(values)
                check_expansion(stored_bytes)
                if stored_bytes > options.bytes_max:
                    raise CommandError(OUT_OF_MEMORY)
            yield STEPS_PER_SLICE
    if options.destination is not None:
        return (yield from _store(keyspace, options.destination, found))
    return reply_of_pages("", draining(found), count, ())


def _store(keyspace: KeySpace, key: bytes, parts: list[list[Any]]) -> Incremental[Result]:
    stored = ListValue()
    for elements in draining(parts):
        for element in elements:
            stored.push(element or b"", at_left=False)
        yield len(elements)
    if len(stored):
        keyspace.put(key, stored, b"sortstore")
    else:
        keyspace.remove(key)
    return len(stored)


def _look_up(
    keyspace: KeySpace, patterns: list[_Pattern], elements: list[bytes], now_ms: int
) -> Iterator[list[Any]]:
    """Yield the value of each pattern for each element, in pages."""
    values: list[Any] = []
    steps = 0
    for element in elements:
        for pattern in patterns:
            value = pattern.look_up(keyspace, element, now_ms)
            values.append(value)
            size_bytes = pattern.length + len(element) + (0 if value is None else len(value))
            steps += 1 + size_bytes // BYTES_PER_STEP
            if steps >= STEPS_PER_SLICE:
                yield values
                values, steps = [], 0
    if values:
        yield values


def _in_order(value: Collection, begin: int, end: int, is_descending: bool) -> list[bytes]:
    """Return the members of a list or a sorted set from `begin` to before `end`."""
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


def _parts_in_order(
    value: Collection, start: int, end: int, is_descending: bool
) -> Iterator[list[bytes]]:
    """Yield the members from `start` to before `end` in short lists. Sets have one direction."""
    if isinstance(value, SetValue):
        yield from pages_of(islice(value.table.members(), start, end))
    else:
        for first in range(start, end, PAGE_VALUES):
            yield _in_order(value, first, min(first + PAGE_VALUES, end), is_descending)


def _sorted(
    keyspace: KeySpace, value: Collection, options: _Options, count: int, now_ms: int
) -> Incremental[Iterator[list[bytes]]]:
    """Return at least the first `count` elements, in short lists. Raises CommandError."""
    by, is_descending = options.by, options.is_descending
    is_plain = by is None and options.is_alpha
    selection = Selection(count, is_descending)
    is_small = len(value) <= KEYS_AT_ONCE_MAX and value.size_bytes <= _AT_ONCE_BYTES_MAX
    is_at_once = is_small and count > SORTED_AT_ONCE_MAX and not options.is_alpha
    all_scores: list[float] = []
    all_elements: list[bytes] = []
    place, direction = 0, -1 if is_descending else 1
    for elements in _parts_in_order(value, 0, len(value), False):
        weights: list[Any] = elements
        longest = _longest(elements)
        if by is not None:
            weights = []
            for values in _look_up(keyspace, [by], elements, now_ms):
                weights += values
                yield STEPS_PER_SLICE
            longest = max(longest, _longest(weights))
        items: list[Any] = elements
        if not options.is_alpha:
            scores = yield from _scores(weights)
            if is_at_once:
                all_scores += scores
                all_elements += elements
                yield len(elements) // 2
                continue
            items = [*zip(scores, elements, strict=True)]
        elif not is_plain:
            # A missing weight sorts first. Equal weights keep their order, in either direction.
            items = []
            for at, weight in enumerate(weights):
                place += direction
                items.append((weight or b"", weight is not None, place, elements[at]))
        if longest > _COMPARED_BYTES_MAX:
            selection.compares_slowly = True
        selection.add(items)
        yield len(items) // 2
    if is_at_once:
        return (yield from _by_scores(all_elements, all_scores, is_descending))
    ordered = yield from selection.ordered()
    return draining(ordered) if is_plain else map(_elements_of, draining(ordered))


def _by_scores(
    elements: list[bytes], scores: list[float], is_descending: bool
) -> Incremental[Iterator[list[bytes]]]:
    """Sort up to KEYS_AT_ONCE_MAX elements by score, then by content, without a tuple for each."""
    order = [*range(len(elements))]
    if len(set(scores)) < len(scores):
        order.sort(key=elements.__getitem__, reverse=is_descending)
        yield STEPS_PER_TURN
    order.sort(key=scores.__getitem__, reverse=is_descending)
    yield STEPS_PER_TURN
    return _picked(elements, order)


def _picked(elements: list[bytes], order: list[int]) -> Iterator[list[bytes]]:
    for first in range(0, len(order), PAGE_VALUES):
        yield [elements[at] for at in order[first : first + PAGE_VALUES]]


def _elements_of(items: list[tuple[Any, ...]]) -> list[bytes]:
    return [item[-1] for item in items]


def _longest(texts: list[Any]) -> int:
    longest = 0
    for text in texts:
        if isinstance(text, bytes):
            longest = max(longest, len(text))
    return longest


def _scores(weights: list[Any]) -> Incremental[list[float]]:
    """Return the number in each weight, and 0 for None. Raises CommandError."""
    scores: list[float] = []
    for weight in weights:
        text: bytes = weight or b""
        scores.append(_score(text))
        if len(text) > DIGITS_MAX:
            yield len(text) // COMPARED_PER_STEP
    return scores


def _score(text: bytes) -> float:
    """Parse a number as `strtod` does; an empty string is 0. Raises CommandError."""
    short = short_decimal(text)
    if not isnan(short):
        return short
    text = text.partition(b"\0")[0]
    score = parse_double(text.lstrip(_SPACES)) if text else 0.0
    if score is None:
        raise CommandError(_NOT_DOUBLES)
    return score


def _positions(arguments: Arguments, *names: bytes) -> list[int]:
    """Return the position after each of the given options, as far as the options parse."""
    found = []
    at = 2
    while at < len(arguments) - 1:
        option = arguments[at].upper()
        if option in names:
            found.append(at + 1)
        at += 1 + _WORDS_BEHIND.get(option, 0)
    return found

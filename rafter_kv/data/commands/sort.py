"""SORT and SORT_RO."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from math import isnan, nan
from typing import Any, Final, final

from rafter_core.features import SORT_LIMIT_LEVEL
from rafter_core.sessions.session import ITEM_BYTES, kept_bytes
from rafter_core.slices import STEPS_PER_SLICE, Incremental, Work, as_list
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
from rafter_kv.data.values.long_sort import INDEXED_MAX, SORTED_AT_ONCE_MAX, Selection, stable_order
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
    word_at,
)

_NOT_DOUBLES: Final = "-ERR One or more scores can't be converted into double"
_INDEXED_BYTES_MAX: Final = 1 << 10
"""Longer strings are not short enough for `stable_order`."""
_COMPARED_BYTES_MAX: Final = 16 << 10
"""With longer strings, a few thousand comparisons take too long for one slice."""
_TIES_MASK: Final = 2047
"""The search for ties yields at the indexes that have these bits."""
_SPACES: Final = b" \t\n\v\f\r"
MAX_BYTES: Final = b"RAFTER.MAXBYTES"
"""An option that the leader adds: with a larger result, STORE fails with -OOM."""
_WORDS_BEHIND: Final = {MAX_BYTES: 1, b"LIMIT": 2, b"GET": 1, b"BY": 1, b"STORE": 1}
_PER_ELEMENT: Final = (
    "O(N+M*log(M)) where N is the number of elements and M the number of those returned."
)
_CATEGORIES: Final = ("set", "sortedset", "list", "dangerous")

command: Final = data_commands(group="generic")


@final
class _Source:
    """Where patterns find their values: in a keyspace, or else only among the `strings`."""

    __slots__ = ("keyspace", "now_ms", "strings")

    def __init__(
        self, keyspace: KeySpace | None, now_ms: int, strings: dict[bytes, bytes | None]
    ) -> None:
        self.keyspace = keyspace
        self.now_ms = now_ms
        self.strings = strings
        """With a keyspace, its long strings: copied once however many elements lead to them."""

    def value_of(self, key: bytes, field: bytes) -> bytes | None:
        """Return a string, or a field if one is named; None if missing or of another type."""
        if self.keyspace is None:
            return self.strings[key]
        value = self.keyspace.read(key, self.now_ms)
        if field:
            return value.get_at(field, self.now_ms) if isinstance(value, HashValue) else None
        if isinstance(value, bytes):
            return value
        if isinstance(value, LongString) and key not in self.strings:
            self.strings[key] = value.whole()
        return self.strings.get(key)

    def again(self, pattern: _Pattern, element: bytes, found: bytes | None) -> bytes | None:
        """Repeat a lookup. One that has found a value only needs to be counted."""
        if found is None:
            return pattern.look_up(self, element)
        if self.keyspace is not None:
            self.keyspace.count_read(found)
        return found


@final
class _Pattern:
    """What BY or GET looks up for an element: `prefix*suffix`, or `prefix*suffix->field`."""

    __slots__ = ("_field", "_has_star", "_is_element", "_prefix", "_suffix", "text")

    def __init__(self, text: bytes) -> None:
        self.text = text
        self._is_element = text == b"#"
        self._prefix, star, suffix = text.partition(b"*")
        self._has_star = bool(star)
        key_part, _, field = suffix.partition(b"->")
        self._suffix = key_part if field else suffix
        self._field = field

    def key_of(self, element: bytes) -> bytes:
        """Return the key that a pattern with a star refers to."""
        return b"%b%b%b" % (self._prefix, element, self._suffix)

    def matches(self, key: bytes) -> bool:
        """Return whether `key_of` may return this key."""
        return key.startswith(self._prefix) and key.endswith(self._suffix)

    def look_up(self, source: _Source, element: bytes) -> bytes | None:
        """Return the value that the pattern refers to; None if missing or of another type."""
        if self._has_star:
            return source.value_of(self.key_of(element), self._field)
        return element if self._is_element else None


@final
class _Part:
    """A few hundred elements of the result, and what BY has found for each if that is known."""

    __slots__ = ("elements", "weights")

    def __init__(self, elements: list[bytes], weights: list[bytes | None] | None = None) -> None:
        self.elements = elements
        self.weights = weights


class _Options:
    """The options after the key. Raises CommandError."""

    __slots__ = (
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

    def __init__(self, arguments: Arguments) -> None:
        self.is_alpha = self.is_descending = False
        self.sorts = True
        """False if BY names no pattern: the elements then stay in their order."""
        self.by: _Pattern | None = None
        self.gets: list[_Pattern] = []
        self.first, self.count = 0, -1
        """The range of LIMIT; a negative count is no limit."""
        self.destination: bytes | None = None
        self.bytes_max = EXPANDED_BYTES_MAX
        words, at = as_list(arguments), 2
        while at < len(words):
            option = words[at].upper()
            end = at + 1 + _WORDS_BEHIND.get(option, 0)
            if end > len(words):
                raise CommandError(SYNTAX_ERROR)
            self._take(words[0], option, words[at + 1 : end])
            at = end

    def _take(self, name: bytes, option: bytes, words: list[bytes]) -> None:
        match option:
            case b"ASC" | b"DESC":
                self.is_descending = option == b"DESC"
            case b"ALPHA":
                self.is_alpha = True
            case b"LIMIT":
                first, count = require_integer(words[0]), require_integer(words[1])
                self.first, self.count = max(first, 0), count
            case b"BY":
                self.by = _Pattern(words[0])
                if b"*" not in words[0]:
                    self.sorts = False
            case b"GET":
                self.gets.append(_Pattern(words[0]))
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
        self._options = options = _Options(arguments)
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
        patterns = [options.by] if options.by is not None and options.sorts else []
        patterns += options.gets if self._is_whole(value) else []
        for pattern in {(x._prefix, x._suffix): x for x in patterns if x._has_star}.values():
            for elements in _parts_in_order(value, 0, len(value), False):
                yield [pattern.key_of(element) for element in elements]

    def _is_whole(self, value: Collection) -> bool:
        return not self._options.first and not 0 <= self._options.count < len(value)

    def needs_only_strings(self, value: Value | None) -> bool:
        """Return whether the strings of `keys_for` decide the result, which is not stored."""
        options = self._options
        return (
            isinstance(value, (ListValue, SetValue, SortedSet))
            and not self.fields
            and options.destination is None
            and (self._is_whole(value) or not any(each._has_star for each in options.gets))
        )

    def result(
        self, value: Value | None, strings: dict[bytes, bytes | None]
    ) -> Incremental[Result]:
        """Execute a command that `needs_only_strings`. Raises CommandError."""
        assert isinstance(value, Collection), "see `needs_only_strings`"
        reply: list[Result] = []
        for values in (yield from _found(_Source(None, 0, strings), value, self._options)):
            reply += values
            yield len(values) // COMPARED_PER_STEP
        return reply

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
        _Options(arguments)
    except CommandError:
        return False
    return True


def stores_nothing(arguments: Arguments) -> bool:
    """Return whether a SORT has only options that SORT_RO treats alike."""
    return not _positions(arguments, b"STORE", MAX_BYTES)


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
         traits=Trait.DROPPABLE_REPLY,
         differs="Without `STORE`, it may run as `SORT_RO`, and then succeeds while writes are "
                 "refused, as for lack of memory.")  # fmt: skip
@command(b"SORT_RO", -2, (*READ, MOVABLE), "7.0.0",
         "Returns the sorted elements of a list, set or sorted set.", _PER_ELEMENT,
         find_keys=lambda _: [1], find_patterns=_find_patterns, categories=_CATEGORIES,
         differs="Leaves the [encoding](kv.md#encodings-of-sorted-sets) of a sorted set as it is "
                 "in `EVAL_RO` and `FCALL_RO`, and while writes are refused.")  # fmt: skip
def sort(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SORT key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC|DESC] [ALPHA] [STORE key].

    SORT_RO has no STORE.
    """
    options = _Options(arguments)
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
    found = yield from _found(_Source(keyspace, now_ms, {}), value, options)
    if options.destination is not None:
        return (yield from _store(keyspace, options.destination, found))
    return reply_of_pages("", draining(found), sum([len(page) for page in found]), ())


def _found(source: _Source, value: Collection, options: _Options) -> Incremental[list[list[Any]]]:
    """Return the values of the result in pages. Raises CommandError."""
    start = min(options.first, len(value))
    end = len(value) if options.count < 0 else min(start + options.count, len(value))
    check_expansion((end - start) * len(options.gets) * ITEM_BYTES)
    # The members of a set before LIMIT are passed one by one.
    passed = 0 if options.sorts or isinstance(value, SetValue) else start
    if options.sorts:
        parts = yield from _sorted(source, value, options, end)
    else:
        parts = map(_Part, _parts_in_order(value, passed, end, options.is_descending))
    found: list[list[Any]] = []
    stored_bytes = 0
    for part in parts:
        first, last = max(start - passed, 0), max(end - passed, 0)
        passed += len(part.elements)
        yield len(part.elements)
        if not options.gets:
            found.append(part.elements[first:last])
            continue
        for values in _look_up(source, options.gets, part, first, last, options.by):
            found.append(values)
            if options.destination is not None:
                stored_bytes += kept_bytes(values)
                check_expansion(stored_bytes)
                if stored_bytes > options.bytes_max:
                    raise CommandError(OUT_OF_MEMORY)
            yield max(len(values), STEPS_PER_SLICE)
    return found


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
    source: _Source,
    patterns: list[_Pattern],
    part: _Part,
    first: int,
    end: int,
    by: _Pattern | None,
) -> Iterator[list[Any]]:
    """Yield the value of each pattern for each element in a range of a part, in pages."""
    values: list[Any] = []
    steps, elements, weights = 0, part.elements, part.weights
    for at in range(first, min(end, len(elements))):
        element = elements[at]
        for pattern in patterns:
            if weights is not None and by is not None and pattern.text == by.text:
                value = source.again(pattern, element, weights[at])
            else:
                value = pattern.look_up(source, element)
            values.append(value)
            size_bytes = len(pattern.text) + len(element) + (0 if value is None else len(value))
            steps += size_bytes // BYTES_PER_STEP
            if steps >= STEPS_PER_SLICE or len(values) == PAGE_VALUES:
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
    source: _Source, value: Collection, options: _Options, count: int
) -> Incremental[Iterator[_Part]]:
    """Return at least the first `count` elements. Raises CommandError.

    They are sorted by index if most are wanted, they are not too many, and their texts are short.
    """
    by, size = options.by, len(value)
    is_indexed = size <= INDEXED_MAX and (count > SORTED_AT_ONCE_MAX or 4 * count >= size)
    selection = Selection(count, options.is_descending)
    columns = _Columns(options)
    for elements in _parts_in_order(value, 0, size, False):
        weights: list[Any] = elements
        longest = _longest(elements)
        if by is not None:
            weights = []
            for values in _look_up(source, [by], _Part(elements), 0, len(elements), None):
                weights += values
                yield max(len(values), STEPS_PER_SLICE)
            longest = max(longest, _longest(weights))
        scores = [] if options.is_alpha else (yield from _scores(weights))
        columns.add(elements, weights, scores)
        yield len(elements) // 4
        is_indexed = is_indexed and longest <= _INDEXED_BYTES_MAX
        if longest > _COMPARED_BYTES_MAX:
            selection.compares_slowly = True
        if not is_indexed:
            yield from columns.move_to(selection)
    if is_indexed:
        return columns.picked((yield from columns.order()))
    ordered = yield from selection.ordered()
    is_plain = by is None and options.is_alpha
    return map(_Part, draining(ordered) if is_plain else map(_elements_of, draining(ordered)))


@final
class _Columns:
    """Elements with what decides their order.

    Equal scores go by the element. With ALPHA, a missing weight sorts first, and equal weights keep
    their order in either direction.
    """

    __slots__ = ("_elements", "_moved", "_options", "_scores", "_weights")

    def __init__(self, options: _Options) -> None:
        self._options = options
        self._elements: list[bytes] = []
        self._weights: list[bytes | None] = []
        """Only with BY."""
        self._scores: list[Any] = []
        """Only without ALPHA."""
        self._moved = 0

    def add(self, elements: list[bytes], weights: list[Any], scores: list[float]) -> None:
        """Add the next elements."""
        self._elements += elements
        self._scores += scores
        if self._options.by is not None:
            self._weights += weights

    def move_to(self, selection: Selection) -> Work:
        """Hand over the elements as items that compare as they should sort."""
        options, elements = self._options, self._elements
        for first in range(0, len(elements), PAGE_VALUES):
            items: list[Any] = elements[first : first + PAGE_VALUES]
            if not options.is_alpha:
                items = [*zip(self._scores[first : first + PAGE_VALUES], items, strict=True)]
            elif options.by is not None:
                for at, weight in enumerate(self._weights[first : first + PAGE_VALUES]):
                    self._moved += -1 if options.is_descending else 1
                    items[at] = weight or b"", weight is not None, self._moved, items[at]
            selection.add(items)
            yield len(items) // 2
        self._elements, self._weights, self._scores = [], [], []

    def order(self) -> Incremental[list[int]]:
        """Return the indexes of the elements in the order of the result."""
        options, order = self._options, list(range(len(self._elements)))
        keys: list[Any] = self._elements
        if not options.is_alpha:
            keys = self._scores
        elif options.by is not None:
            keys = self._weights
            if options.is_descending:
                order.reverse()
            missing = [at for at in order if keys[at] is None]
            if missing:
                order = missing + [at for at in order if keys[at] is not None]
                keys = [weight or b"" for weight in keys]
            yield len(order) // COMPARED_PER_STEP
        order = yield from stable_order(keys, order)
        if not options.is_alpha:
            yield from self._break_ties(order)
        if options.is_descending:
            order.reverse()
        return order

    def _break_ties(self, order: list[int]) -> Work:
        """Sort each run of equal scores by its elements."""
        scores, begin, last = self._scores, 0, nan
        for end in range(len(order) + 1):
            score: float = scores[order[end]] if end < len(order) else nan
            if score != last:
                if end - begin > 1:
                    order[begin:end] = yield from stable_order(self._elements, order[begin:end])
                    yield 1
                begin, last = end, score
            if end & _TIES_MASK == _TIES_MASK:
                yield STEPS_PER_SLICE

    def picked(self, order: list[int]) -> Iterator[_Part]:
        """Yield the elements at some indexes."""
        elements, weights = self._elements, self._weights
        has_weights = bool(weights) and bool(self._options.gets)
        for first in range(0, len(order), PAGE_VALUES):
            page = order[first : first + PAGE_VALUES]
            picked = [weights[at] for at in page] if has_weights else None
            yield _Part([elements[at] for at in page], picked)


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
        text: bytes = b"" if weight is None else weight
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
        option = word_at(arguments, at).upper()
        if option in names:
            found.append(at + 1)
        at += 1 + _WORDS_BEHIND.get(option, 0)
    return found

"""The commands of sorted sets that name a range: by rank, by score, or by member.

Whatever it is named by, a range is a span of positions in the order of the set.
"""

from math import inf, nextafter
from typing import Final, TypeAlias

from rafter_core.slices import Incremental
from rafter_kv.data.algorithms.doubles import parse_bound
from rafter_kv.data.command_spec import Access, Trait
from rafter_kv.data.commands.arguments import (
    index_span,
    option_count,
    parse_integer,
    require_integer,
)
from rafter_kv.data.commands.declare import GROW, READ, READ_FAST, TWO, WRITE, data_commands
from rafter_kv.data.commands.long_commands import incremental, run_inline
from rafter_kv.data.commands.sorted_set_keys import (
    as_added,
    range_reply,
    read_sorted_set,
    store_range,
    take_sorted_set,
)
from rafter_kv.data.growth_rules import Part, Stores
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.entry_order import Order
from rafter_kv.data.values.sorted_set import SortedSet
from rafter_kv.results import PAIRS, SYNTAX_ERROR, Arguments, CommandError, Result

Span: TypeAlias = tuple[int, int]
"""A half-open range of positions, possibly empty."""

_RANK, _SCORE, _LEX = b"RANK", b"BYSCORE", b"BYLEX"

_KINDS: Final = {
    b"ZREVRANGE": (_RANK, True),
    b"ZRANGEBYSCORE": (_SCORE, False),
    b"ZREVRANGEBYSCORE": (_SCORE, True),
    b"ZRANGEBYLEX": (_LEX, False),
    b"ZREVRANGEBYLEX": (_LEX, True),
    b"ZREMRANGEBYRANK": (_RANK, False),
    b"ZREMRANGEBYSCORE": (_SCORE, False),
    b"ZREMRANGEBYLEX": (_LEX, False),
    b"ZCOUNT": (_SCORE, False),
    b"ZLEXCOUNT": (_LEX, False),
}
"""By command: the kind of its range, and whether it is reversed."""
_LOG_AND_RANGE: Final = (
    "O(log(N)+M) where N is the size of the sorted set and M the number of members in the range."
)
_LOG: Final = "O(log(N)) where N is the size of the sorted set."

command: Final = data_commands(group="sorted-set")


class Range:
    """A range of any sorted set."""

    __slots__ = ()

    def span(self, order: Order, is_reverse: bool) -> Span:
        """Return where the range is in a `SortedSet.order`, which is not empty."""
        raise NotImplementedError


class RankRange(Range):
    """From one rank to another, both included; negative ones count from the end."""

    __slots__ = ("_first", "_last")

    def __init__(self, low: bytes, high: bytes) -> None:
        self._first = require_integer(low)
        self._last = require_integer(high)

    def span(self, order: Order, is_reverse: bool) -> Span:
        """See `Range`. Ranks count from the end if `is_reverse`."""
        size = len(order)
        first, end = index_span(self._first, self._last, size)
        return (size - end, size - first) if is_reverse and end else (first, end)


class ScoreRange(Range):
    """From one score to another; "(" excludes a bound."""

    __slots__ = ("_above", "_below")

    def __init__(self, low: bytes, high: bytes) -> None:
        # Each is the first score past its bound.
        self._above = self._bound(low, low[:1] == b"(")
        self._below = self._bound(high, high[:1] != b"(")

    @staticmethod
    def _bound(text: bytes, is_behind: bool) -> float | None:
        """Return the lowest score at or after a bound; None if there is none."""
        value = parse_bound(text[1:] if text[:1] == b"(" else text)
        if value is None:
            raise CommandError("-ERR min or max is not a float")
        if not is_behind:
            return value
        return None if value == inf else nextafter(value, inf)

    def span(self, order: Order, is_reverse: bool) -> Span:  # noqa: ARG002 - see `Range`
        above, below = self._above, self._below
        first = len(order) if above is None else order.position((above, b""))
        end = len(order) if below is None else order.position((below, b""))
        return first, max(first, end)


class LexRange(Range):
    """From one member to another. It has a meaning only if all members have the same score.

    "[" includes a bound, "(" excludes it, "-" is before all members, and "+" after them.
    """

    __slots__ = ("_above", "_below")

    def __init__(self, low: bytes, high: bytes) -> None:
        self._above = self._bound(low, low[:1] == b"(")
        self._below = self._bound(high, high[:1] == b"[")

    @staticmethod
    def _bound(text: bytes, is_behind: bool) -> tuple[int, bytes]:
        """Return where the members after a bound begin: at a member, or before or after all.

        A member's immediate successor is itself with a zero byte appended.
        """
        sign = text[:1]
        if sign in (b"-", b"+") and text[1:2] in (b"", b"\0"):
            return (-1 if sign == b"-" else 1), b""
        if sign not in (b"(", b"["):
            raise CommandError("-ERR min or max not valid string range item")
        return 0, text[1:] + b"\0" if is_behind else text[1:]

    def span(self, order: Order, is_reverse: bool) -> Span:  # noqa: ARG002 - see `Range`
        if self._above >= self._below:
            return 0, 0
        first = self._position(order, self._above, False)
        return first, max(first, self._position(order, self._below, True))

    @staticmethod
    def _position(order: Order, bound: tuple[int, bytes], is_end: bool) -> int:
        side, member = bound
        if side:
            return 0 if side < 0 else len(order)
        return order.position((order.end_score(is_end), member))


def parse_range(kind: bytes, low: bytes, high: bytes) -> Range:
    """Return the range between two bounds. Raises CommandError."""
    if kind == _RANK:
        return RankRange(low, high)
    return ScoreRange(low, high) if kind == _SCORE else LexRange(low, high)


class _Options:
    """The parsed options of ZRANGE and its variants."""

    __slots__ = ("count", "has_scores", "is_reverse", "kind", "offset")

    def __init__(self, name: bytes, words: Arguments) -> None:
        self.kind, self.is_reverse = _KINDS.get(name, (b"", False))
        self.has_scores = False
        self.offset, self.count = 0, -1
        has_choice = not self.kind
        at = 0
        while at < len(words):
            word = words[at].upper()
            at += 1
            if word == b"WITHSCORES" and name != b"ZRANGESTORE":
                self.has_scores = True
            elif word == b"LIMIT" and at + 2 <= len(words):
                self.offset, self.count = require_integer(words[at]), require_integer(words[at + 1])
                at += 2
            elif word == b"REV" and has_choice and not self.is_reverse:
                self.is_reverse = True
            elif word in (_SCORE, _LEX) and not self.kind:
                self.kind = word
            else:
                raise CommandError(SYNTAX_ERROR)
        self.kind = self.kind or _RANK
        if self.count != -1 and self.kind == _RANK:
            raise CommandError(
                "-ERR syntax error, LIMIT is only supported in combination with either BYSCORE or "
                "BYLEX"
            )
        if self.has_scores and self.kind == _LEX:
            raise CommandError(
                "-ERR syntax error, WITHSCORES not supported in combination with BYLEX"
            )

    def limited(self, span: Span) -> Span:
        """Return the part of a span that LIMIT leaves."""
        first, end = span
        if self.kind == _RANK:
            return span
        if self.offset < 0:
            return 0, 0
        size = max(end - first - self.offset, 0)
        if 0 <= self.count < size:
            size = self.count
        if self.is_reverse:
            end = max(end - self.offset, first)
            return end - size, end
        return first + self.offset, first + self.offset + size


@command(b"ZRANGE", -4, READ, "1.2.0",
         "Returns the members in a rank, score or lexicographical range.",
         _LOG_AND_RANGE, traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"ZRANGEBYLEX", -4, READ, "2.8.9", "Returns the members in a lexicographical range.",
         _LOG_AND_RANGE, traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"ZRANGEBYSCORE", -4, READ, "1.0.5", "Returns the members with scores in a range.",
         _LOG_AND_RANGE, traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"ZREVRANGE", -4, READ, "1.2.0",
         "Returns the members in a range of ranks, counted from the highest score.",
         _LOG_AND_RANGE, traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"ZREVRANGEBYLEX", -4, READ, "2.8.9",
         "Returns the members in a lexicographical range, in reverse order.",
         _LOG_AND_RANGE, traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"ZREVRANGEBYSCORE", -4, READ, "2.2.0",
         "Returns the members with scores in a range, the highest first.",
         _LOG_AND_RANGE, traits=Trait.PLAIN_READ)  # fmt: skip
def zrange(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES].

    Also handles the older commands that imply BYSCORE, BYLEX or REV.
    """
    options = _Options(arguments[0], arguments[4:])
    members, order, (first, end) = _find(keyspace, arguments[1:4], options, now_ms)
    if members is None:
        return [PAIRS] if options.has_scores else []
    return range_reply(members, first, end, options.is_reverse, options.has_scores, order)


def _stored_count(arguments: Arguments) -> int:
    limit = option_count(arguments, b"LIMIT", 2)
    if limit is not None or b"BYSCORE" in [word.upper() for word in arguments[2:]]:
        return limit or 0
    first, last = parse_integer(arguments[3]), parse_integer(arguments[4])
    if first is None or last is None or (first < 0) != (last < 0):
        return 0
    return last - first + 1


@command(b"ZRANGESTORE", -5, GROW, "6.2.0", "Stores the members in a range at another key.",
         _LOG_AND_RANGE, positions=TWO, access=Access.WRITE_FIRST,
         growth=Stores(Part.RANGE, count=_stored_count))  # fmt: skip
def zrangestore(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZRANGESTORE dst src min max [BYSCORE | BYLEX] [REV] [LIMIT offset count]."""
    options = _Options(arguments[0], arguments[5:])
    members, _, (first, end) = _find(keyspace, arguments[2:5], options, now_ms)
    # Redis counts the members beforehand only if they are asked for by rank.
    expected = end - first if options.kind == _RANK else 0
    entries = (members or SortedSet()).between(first, end, options.is_reverse)
    added = as_added(entries, expected)
    return run_inline(store_range(keyspace, arguments[1], added, options.is_reverse, now_ms))


def _find(
    keyspace: KeySpace, source: Arguments, options: _Options, now_ms: int
) -> tuple[SortedSet | None, Order | None, Span]:
    """Return a sorted set, its order, and where the range is. `source` is the key and bounds."""
    key, low, high = source
    if options.is_reverse and options.kind != _RANK:
        low, high = high, low
    wanted = parse_range(options.kind, low, high)
    members = read_sorted_set(keyspace, key, now_ms)
    if members is None:
        return None, None, (0, 0)
    order = members.order()
    return members, order, options.limited(wanted.span(order, options.is_reverse))


@command(b"ZCOUNT", 4, READ_FAST, "2.0.0", "Counts the members with scores in a range.", _LOG,
         traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"ZLEXCOUNT", 4, READ_FAST, "2.8.9", "Counts the members in a lexicographical range.",
         _LOG, traits=Trait.PLAIN_READ)  # fmt: skip
def zcount(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZCOUNT key min max, and ZLEXCOUNT."""
    name, key, low, high = arguments
    wanted = parse_range(_KINDS[name][0], low, high)
    members = read_sorted_set(keyspace, key, now_ms)
    if members is None:
        return 0
    first, end = wanted.span(members.order(), False)
    return end - first


@command(b"ZREMRANGEBYLEX", 4, WRITE, "2.8.9", "Removes the members in a lexicographical range.",
         _LOG_AND_RANGE, access=Access.WRITE,
         traits=Trait.NO_OP_IF_ZERO)  # fmt: skip
@command(b"ZREMRANGEBYRANK", 4, WRITE, "2.0.0", "Removes the members in a range of ranks.",
         _LOG_AND_RANGE, access=Access.WRITE,
         traits=Trait.NO_OP_IF_ZERO)  # fmt: skip
@command(b"ZREMRANGEBYSCORE", 4, WRITE, "1.2.0", "Removes the members with scores in a range.",
         _LOG_AND_RANGE, access=Access.WRITE,
         traits=Trait.NO_OP_IF_ZERO)  # fmt: skip
@incremental
def zremrange(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """ZREMRANGEBYRANK key start stop, ZREMRANGEBYSCORE and ZREMRANGEBYLEX."""
    name, key, low, high = arguments
    wanted = parse_range(_KINDS[name][0], low, high)
    members = take_sorted_set(keyspace, key, now_ms)
    if members is None:
        return 0
    order = members.order()
    first, end = wanted.span(order, False)
    if end - first == len(members):
        keyspace.changed(key, SortedSet(), name.lower())  # which frees the members incrementally
        return end
    yield from members.discard_between(first, end, order)
    if first < end:
        keyspace.changed(key, members, name.lower())
    return end - first

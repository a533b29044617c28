"""Unions, intersections and differences of sorted sets, and of sets."""

from collections.abc import Iterator, Sequence
from itertools import repeat
from math import isnan
from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.costs import pages_of
from rafter_kv.data.algorithms.doubles import parse_double
from rafter_kv.data.command_spec import Access, Trait
from rafter_kv.data.commands.arguments import integer_at_least, require_integer
from rafter_kv.data.commands.declare import (
    GROW,
    MOVABLE,
    NONE,
    READ,
    counted_keys,
    counted_keys_and_destination,
    data_commands,
)
from rafter_kv.data.commands.long_commands import count_pages, incremental, run_inline
from rafter_kv.data.commands.sorted_set_keys import gather, range_reply, store
from rafter_kv.data.growth_rules import Part, Stores
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.collection import Value
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.sorted_set import Entry, SortedSet
from rafter_kv.data.values.table import Lookup, Table
from rafter_kv.results import SYNTAX_ERROR, WRONG_TYPE, Arguments, CommandError, Result

_MOVABLE_READ: Final = (*READ, MOVABLE)
_SUM: Final = "O(N)+O(M*log(M)) where N is the size of all sets and M that of the result."
_SMALLEST: Final = (
    "O(N*K)+O(M*log(M)) where N is the size of the smallest set, K the number of sets and M the "
    "size of the result."
)
_MOVABLE_GROW: Final = (*GROW, MOVABLE)

command: Final = data_commands(group="sorted-set")


class _Source:
    """One input, and its weight. The members of a set have the score 1."""

    __slots__ = ("_has_scores", "table", "weight")

    def __init__(self, value: Value | None) -> None:
        self.weight = 1.0
        self._has_scores = not isinstance(value, SetValue)
        if value is None:
            self.table = Table()
        elif isinstance(value, SetValue | SortedSet):
            self.table = value.table
        else:
            raise CommandError(WRONG_TYPE)

    def items(self) -> Iterator[tuple[bytes, float]]:
        if self._has_scores:
            return self.table.items()
        return zip(self.table.members(), repeat(1.0))

    def score(self, lookup: Lookup, member: bytes) -> float | None:
        """Return the score of a member by a lookup in `table`, None if it is not there."""
        found = lookup.get(member)
        if found is None:
            return None
        score: float = found if self._has_scores else 1.0
        return score

    def weighted(self, score: float) -> float:
        """Return the weighted score; 0 times infinity is 0."""
        score *= self.weight
        return 0.0 if isnan(score) else score


_SUMMED: Final = 0
_LOWEST: Final = 1
_HIGHEST: Final = 2
_AGGREGATES: Final = {b"SUM": _SUMMED, b"MIN": _LOWEST, b"MAX": _HIGHEST}


def _aggregated(aggregate: int, total: float, score: float) -> float:
    """Return a total with one more score. To call one of three functions would box them."""
    if aggregate == _SUMMED:
        total += score
        return 0.0 if isnan(total) else total
    is_better = score < total if aggregate == _LOWEST else score > total
    return score if is_better else total


class _Request:
    """The inputs and options of one command, parsed in the order in which Redis does it."""

    __slots__ = ("aggregate", "has_scores", "limit", "sources")

    def __init__(self, keyspace: KeySpace, arguments: Arguments, now_ms: int) -> None:
        name = arguments[0]
        at = 2 if name.endswith(b"STORE") else 1
        count = require_integer(arguments[at])
        if count < 1:
            raise CommandError(
                f"-ERR at least 1 input key is needed for '{name.decode().lower()}' command"
            )
        words = arguments[at + 1 :]
        if count > len(words):
            raise CommandError(SYNTAX_ERROR)
        self.sources = [_Source(keyspace.read(key, now_ms)) for key in words[:count]]
        self.aggregate = _SUMMED
        self.has_scores = False
        self.limit = 0
        self._parse(name, words[count:])

    def _parse(self, name: bytes, words: Arguments) -> None:
        at = 0
        has_weights = name.startswith((b"ZUNION", b"ZINTER")) and name != b"ZINTERCARD"
        while at < len(words):
            word, left = words[at].upper(), len(words) - at - 1
            if word == b"WEIGHTS" and has_weights and left >= len(self.sources):
                for source in self.sources:
                    at += 1
                    weight = parse_double(words[at])
                    if weight is None:
                        raise CommandError("-ERR weight value is not a float")
                    source.weight = weight
            elif word == b"AGGREGATE" and has_weights and left:
                at += 1
                aggregate = _AGGREGATES.get(words[at].upper())
                if aggregate is None:
                    raise CommandError(SYNTAX_ERROR)
                self.aggregate = aggregate
            elif word == b"WITHSCORES" and name in (b"ZUNION", b"ZINTER", b"ZDIFF"):
                self.has_scores = True
            elif word == b"LIMIT" and name == b"ZINTERCARD" and left:
                at += 1
                self.limit = integer_at_least(words[at], 0, "-ERR LIMIT can't be negative")
            else:
                raise CommandError(SYNTAX_ERROR)
            at += 1


def _smallest_first(sources: Sequence[_Source]) -> list[_Source]:
    """Return the sources in the order in which Redis adds their scores up."""
    return sorted(sources, key=lambda source: len(source.table))


def _union(request: _Request) -> Incremental[Table]:
    scores, aggregate = Table(), request.aggregate
    sources = _smallest_first(request.sources)
    scores.reserve(len(sources[-1].table))
    for source in sources:
        is_first = not len(scores)
        for items in pages_of(source.items()):
            for member, score in items:
                weighted = source.weighted(score)
                if is_first:
                    scores.add(member, weighted)
                elif (total := scores.exchange(member, weighted)) is not None:
                    scores.put(member, _aggregated(aggregate, total, weighted))
            yield 2 * len(items)
            if scores.is_overfull:
                yield from scores.settle()
    return scores


def _intersection(request: _Request) -> Iterator[list[Entry]]:
    sources, aggregate = _smallest_first(request.sources), request.aggregate
    first, others = sources[0], sources[1:]
    lookups = [Lookup(other.table, len(first.table)) for other in others]
    for items in pages_of(first.items(), len(sources)):
        page: list[Entry] = []
        for member, score in items:
            total = first.weighted(score)
            for at, other in enumerate(others):
                found = other.score(lookups[at], member)
                if found is None:
                    break
                total = _aggregated(aggregate, total, found * other.weight)
            else:
                page.append((total, member))
        yield page


def _difference(sources: list[_Source]) -> Iterator[list[Entry]]:
    others = [Lookup(other.table, len(sources[0].table)) for other in sources[1:]]
    for items in pages_of(sources[0].items(), len(sources)):
        page: list[Entry] = [(score, member) for member, score in items]
        for other in others:
            page = [entry for entry in page if other.get(entry[1]) is None]
        yield page


def _combined(name: bytes, request: _Request) -> Incremental[Table]:
    if name.startswith(b"ZUNION"):
        return _union(request)
    is_shared = name.startswith(b"ZINTER")
    return gather(_intersection(request) if is_shared else _difference(request.sources))


@command(b"ZDIFF", -3, _MOVABLE_READ, "6.2.0", "Returns the difference of sorted sets.", _SUM,
         positions=NONE, find_keys=counted_keys(1), traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"ZINTER", -3, _MOVABLE_READ, "6.2.0", "Returns the intersection of sorted sets.",
         _SMALLEST, positions=NONE, find_keys=counted_keys(1), traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"ZUNION", -3, _MOVABLE_READ, "6.2.0", "Returns the union of sorted sets.", _SUM,
         positions=NONE, find_keys=counted_keys(1), traits=Trait.PLAIN_READ)  # fmt: skip
@incremental
def combine(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """ZUNION numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES].

    Also ZINTER, and ZDIFF, which has neither weights nor aggregates.
    """
    request = _Request(keyspace, arguments, now_ms)
    scores = yield from _combined(arguments[0], request)
    result = SortedSet()
    yield from result.adopt(scores)
    result.is_dropped = True  # so that it is freed incrementally after the reply
    return range_reply(result, 0, len(result), is_reverse=False, has_scores=request.has_scores)


@command(b"ZDIFFSTORE", -4, _MOVABLE_GROW, "6.2.0", "Stores the difference of sorted sets.", _SUM,
         find_keys=counted_keys_and_destination(2), access=Access.WRITE_FIRST,
         growth=Stores(Part.SELECTION))  # fmt: skip
@command(b"ZINTERSTORE", -4, _MOVABLE_GROW, "2.0.0", "Stores the intersection of sorted sets.",
         _SMALLEST, find_keys=counted_keys_and_destination(2), access=Access.WRITE_FIRST,
         growth=Stores(Part.INTERSECTION))  # fmt: skip
@command(b"ZUNIONSTORE", -4, _MOVABLE_GROW, "2.0.0", "Stores the union of sorted sets.", _SUM,
         find_keys=counted_keys_and_destination(2), access=Access.WRITE_FIRST,
         growth=Stores(Part.UNION))  # fmt: skip
def combine_and_store(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZUNIONSTORE destination numkeys key [key ...] …, ZINTERSTORE and ZDIFFSTORE."""
    request, event = _Request(keyspace, arguments, now_ms), arguments[0].lower()
    combining = _combined(arguments[0], request)
    return run_inline(store(keyspace, arguments[1], combining, now_ms, event))


@command(b"ZINTERCARD", -3, _MOVABLE_READ, "7.0.0",
         "Returns the size of the intersection of sorted sets.", _SMALLEST, positions=NONE,
         find_keys=counted_keys(1), traits=Trait.PLAIN_READ)  # fmt: skip
def zintercard(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZINTERCARD numkeys key [key ...] [LIMIT limit]."""
    request = _Request(keyspace, arguments, now_ms)
    return run_inline(count_pages(_intersection(request), request.limit))

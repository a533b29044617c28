"""Unions, intersections and differences of sorted sets, and of sets."""

from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from math import isnan
from typing import Final, TypeAlias

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.algorithms.doubles import parse_double
from rafter_kv.command_spec import Access, Stores
from rafter_kv.data_commands.arguments import parse_integer
from rafter_kv.data_commands.declare import (
    GROW,
    MOVABLE,
    NONE,
    READ,
    counted_keys,
    counted_keys_and_destination,
    data_commands,
)
from rafter_kv.data_commands.long_commands import MEMBERS_AT_ONCE_MAX, count_in_slices, slices_of
from rafter_kv.data_commands.sorted_set_keys import (
    gather,
    long_range,
    members_of,
    pairs_of,
    store,
    store_in_slices,
)
from rafter_kv.results import (
    NOT_AN_INTEGER,
    SYNTAX_ERROR,
    WRONG_TYPE,
    Arguments,
    CommandError,
    LongCommand,
    Result,
)
from rafter_kv.state.keyspace import KeySpace
from rafter_kv.values.collection import Value
from rafter_kv.values.set_value import SetValue
from rafter_kv.values.sorted_set import Entry, SortedSet
from rafter_kv.values.table import PUT_STEPS, Table

Scores: TypeAlias = dict[bytes, float]
"""Member -> score."""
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
        """Iterate over members and scores."""
        if self._has_scores:
            yield from self.table.items()
        else:
            for member in self.table.members():
                yield member, 1.0

    def score(self, member: bytes) -> float | None:
        """Return the score of a member, None if it is not there."""
        found = self.table.get(member)
        if found is None:
            return None
        score: float = found if self._has_scores else 1.0
        return score

    def weighted(self, score: float) -> float:
        """Return what a score counts; 0 times infinity is 0."""
        score *= self.weight
        return 0.0 if isnan(score) else score


def _add(total: float, score: float) -> float:
    total += score
    return 0.0 if isnan(total) else total


_AGGREGATES: Final[dict[bytes, Callable[[float, float], float]]] = {
    b"SUM": _add,
    b"MIN": min,
    b"MAX": max,
}


class _Request:
    """The inputs and options of one command, parsed in the order in which Redis does it."""

    __slots__ = ("aggregate", "has_scores", "limit", "sources")

    def __init__(self, keyspace: KeySpace, arguments: Arguments, now_ms: int) -> None:
        name = arguments[0]
        at = 2 if name.endswith(b"STORE") else 1
        count = parse_integer(arguments[at])
        if count is None:
            raise CommandError(NOT_AN_INTEGER)
        if count < 1:
            raise CommandError(
                f"-ERR at least 1 input key is needed for '{name.decode().lower()}' command"
            )
        words = arguments[at + 1 :]
        if count > len(words):
            raise CommandError(SYNTAX_ERROR)
        self.sources = [_Source(keyspace.read(key, now_ms)) for key in words[:count]]
        self.aggregate = _AGGREGATES[b"SUM"]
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
                limit = parse_integer(words[at])
                if limit is None or limit < 0:
                    raise CommandError("-ERR LIMIT can't be negative")
                self.limit = limit
            else:
                raise CommandError(SYNTAX_ERROR)
            at += 1

    def reply(self, scores: Scores) -> Result:
        """Return the result of a command that stores nothing."""
        entries = sorted(_entries(scores))
        return pairs_of(entries) if self.has_scores else members_of(entries)


def _entries(scores: Scores) -> Iterator[Entry]:
    for member, score in scores.items():
        yield score, member


def _smallest_first(sources: Sequence[_Source]) -> list[_Source]:
    """Return the sources in the order in which Redis adds their scores up."""
    return sorted(sources, key=lambda source: len(source.table))


def _union(request: _Request) -> Scores:
    result: Scores = {}
    aggregate = request.aggregate
    for source in _smallest_first(request.sources):
        for member, score in source.items():
            weighted = source.weighted(score)
            total = result.get(member)
            result[member] = weighted if total is None else aggregate(total, weighted)
    return result


def _intersection(request: _Request) -> Scores:
    sources = _smallest_first(request.sources)
    return _shared(sources[0].items(), sources, request)


def _shared(
    items: Iterable[tuple[bytes, float]], sources: Sequence[_Source], request: _Request
) -> Scores:
    """Return those of the items, which are of the first source, that all others have."""
    result: Scores = {}
    aggregate = request.aggregate
    first, *others = sources
    for member, score in items:
        total = first.weighted(score)
        for other in others:
            found = other.score(member)
            if found is None:
                break
            total = aggregate(total, found * other.weight)
        else:
            result[member] = total
            if len(result) == request.limit:
                break
    return result


def _difference(request: _Request) -> Scores:
    return _remaining(request.sources[0].items(), request.sources, request)


def _remaining(
    items: Iterable[tuple[bytes, float]],
    sources: Sequence[_Source],
    request: _Request,  # noqa: ARG001 - see `_in_parts`
) -> Scores:
    """Return those of the items, which are of the first source, that no other has."""
    others = sources[1:]
    return {
        member: score
        for member, score in items
        if all(other.table.get(member) is None for other in others)
    }


_COMBINE: Final[dict[bytes, Callable[[_Request], Scores]]] = {
    b"ZUNION": _union,
    b"ZUNIONSTORE": _union,
    b"ZINTER": _intersection,
    b"ZINTERSTORE": _intersection,
    b"ZDIFF": _difference,
    b"ZDIFFSTORE": _difference,
}


# -- the same with very many members


def _are_large(sources: Sequence[_Source]) -> bool:
    count = 0
    for source in sources:
        count += len(source.table)
    return count > MEMBERS_AT_ONCE_MAX


def _union_in_slices(request: _Request) -> Generator[int, None, SortedSet]:
    scores = Table()
    aggregate = request.aggregate
    for source in _smallest_first(request.sources):
        for items in slices_of(source.items()):
            scores.postpone_splits()
            for member, score in items:
                weighted = source.weighted(score)
                total: float | None = scores.get(member)
                scores.put(member, weighted if total is None else aggregate(total, weighted))
            yield PUT_STEPS * STEPS_PER_SLICE
            yield from scores.split_in_slices()
    result = SortedSet()
    yield from result.adopt(scores)
    return result


def _in_parts(name: bytes, request: _Request) -> Iterator[list[Entry]]:
    """Yield the entries of an intersection or a difference, in lists that are short or empty."""
    sources, select = request.sources, _remaining
    if name.startswith(b"ZINTER"):
        sources, select = _smallest_first(sources), _shared
    for items in slices_of(sources[0].items(), len(sources)):
        yield [*_entries(select(items, sources, request))]


def _combine_in_slices(name: bytes, request: _Request) -> Generator[int, None, SortedSet]:
    """Return what `_COMBINE` does, as a sorted set."""
    if name.startswith(b"ZUNION"):
        return _union_in_slices(request)
    return gather(_in_parts(name, request))


def _reply_in_slices(name: bytes, request: _Request) -> Generator[int, None, Result]:
    """Do as `_Request.reply`."""
    members = yield from _combine_in_slices(name, request)
    members.is_dropped = True  # once the reply is made
    return long_range(members, 0, len(members), has_scores=request.has_scores)


@command(b"ZDIFF", -3, _MOVABLE_READ, "6.2.0", "Returns the difference of sorted sets.", _SUM,
         positions=NONE, find_keys=counted_keys(1))  # fmt: skip
@command(b"ZINTER", -3, _MOVABLE_READ, "6.2.0", "Returns the intersection of sorted sets.",
         _SMALLEST, positions=NONE, find_keys=counted_keys(1))  # fmt: skip
@command(b"ZUNION", -3, _MOVABLE_READ, "6.2.0", "Returns the union of sorted sets.", _SUM,
         positions=NONE, find_keys=counted_keys(1))  # fmt: skip
def combine(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZUNION numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES].

    Also ZINTER, and ZDIFF, which has neither weights nor aggregates.
    """
    request = _Request(keyspace, arguments, now_ms)
    if _are_large(request.sources):
        return LongCommand(_reply_in_slices(arguments[0], request))
    return request.reply(_COMBINE[arguments[0]](request))


@command(b"ZDIFFSTORE", -4, _MOVABLE_GROW, "6.2.0", "Stores the difference of sorted sets.", _SUM,
         find_keys=counted_keys_and_destination(2), access=Access.WRITE_FIRST,
         stores=Stores.SELECTION)  # fmt: skip
@command(b"ZINTERSTORE", -4, _MOVABLE_GROW, "2.0.0", "Stores the intersection of sorted sets.",
         _SMALLEST, find_keys=counted_keys_and_destination(2), access=Access.WRITE_FIRST,
         stores=Stores.INTERSECTION)  # fmt: skip
@command(b"ZUNIONSTORE", -4, _MOVABLE_GROW, "2.0.0", "Stores the union of sorted sets.", _SUM,
         find_keys=counted_keys_and_destination(2), access=Access.WRITE_FIRST,
         stores=Stores.UNION)  # fmt: skip
def combine_and_store(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZUNIONSTORE destination numkeys key [key ...] …, ZINTERSTORE and ZDIFFSTORE."""
    request, event = _Request(keyspace, arguments, now_ms), arguments[0].lower()
    if _are_large(request.sources):
        combining = _combine_in_slices(arguments[0], request)
        return LongCommand(store_in_slices(keyspace, arguments[1], combining, now_ms, event))
    scores = _COMBINE[arguments[0]](request)
    return store(keyspace, arguments[1], _entries(scores), now_ms, event)


@command(b"ZINTERCARD", -3, _MOVABLE_READ, "7.0.0",
         "Returns the size of the intersection of sorted sets.", _SMALLEST, positions=NONE,
         find_keys=counted_keys(1))  # fmt: skip
def zintercard(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZINTERCARD numkeys key [key ...] [LIMIT limit]."""
    request = _Request(keyspace, arguments, now_ms)
    if _are_large(request.sources):
        return LongCommand(count_in_slices(_in_parts(arguments[0], request), request.limit))
    return len(_intersection(request))

"""Sorted set commands on individual members, and pops."""

from collections.abc import Callable
from functools import partial
from math import isnan
from typing import Final

from rafter_core.slices import STEPS_PER_SLICE, Incremental, as_list
from rafter_kv.costs import CHANGES_PER_PAGE
from rafter_kv.data.algorithms.doubles import parse_double
from rafter_kv.data.command_spec import Access, Division, Trait
from rafter_kv.data.commands.arguments import (
    INTEGER_MAX,
    integer_at_least,
    parse_multiple_pop,
    random_repeats,
    require_integer,
)
from rafter_kv.data.commands.declare import (
    COUNTED,
    GROW_FAST,
    LOOKED_UP,
    MOVABLE,
    NONE,
    READ,
    READ_FAST,
    VARIES,
    WRITE,
    WRITE_FAST,
    counted_keys,
    data_commands,
)
from rafter_kv.data.commands.long_commands import (
    REPEATED_MAX,
    random_members,
    read_members,
    remove_members,
    run_inline,
    too_many_repeats,
)
from rafter_kv.data.commands.member_scan import parse_cursor, scan_members
from rafter_kv.data.commands.sorted_set_keys import (
    range_reply,
    read_sorted_set,
    take_sorted_set,
    words_of,
)
from rafter_kv.data.growth_rules import Repeats
from rafter_kv.data.state.databases import entry_level
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.packed_array import OF_SCORES
from rafter_kv.data.values.packed_collection import are_few, pack_items
from rafter_kv.data.values.sorted_set import Entry, SortedSet
from rafter_kv.data.values.table import WHOLE_MAX, Table
from rafter_kv.resp.double_text import double_text
from rafter_kv.results import (
    NO_ARRAY,
    NOT_A_FLOAT,
    NOT_POSITIVE,
    OUT_OF_RANGE,
    PAIRS,
    SYNTAX_ERROR,
    Arguments,
    CommandError,
    PagedArray,
    Result,
    array_of,
    word_at,
    wrong_arity,
)

EXTREMES: Final = {b"MIN": False, b"MAX": True}
"""Whether each word means the highest scores."""
_CONDITIONS: Final = (b"NX", b"XX", b"GT", b"LT")
_ADD_OPTIONS: Final = (*_CONDITIONS, b"CH", b"INCR")
_LOG_EACH: Final = "O(M*log(N)) where N is the size of the sorted set and M the number of members."
_LOG: Final = "O(log(N)) where N is the size of the sorted set."

command: Final = data_commands(group="sorted-set")


def _first_score(arguments: Arguments) -> int:
    """Return the position of ZADD's first score, after the options."""
    first = 2
    while first < len(arguments) and arguments[first].upper() in _ADD_OPTIONS:
        first += 1
    return first


def _first_divisible(arguments: Arguments) -> int:
    """Do as `_first_score`, but return 0 with INCR, which allows only one member."""
    first = _first_score(arguments)
    return 0 if any(option.upper() == b"INCR" for option in arguments[2:first]) else first


def _parse_score(text: bytes) -> float:
    score = parse_double(text)
    if score is None:
        raise CommandError(NOT_A_FLOAT)
    return score


@command(b"ZADD", -4, GROW_FAST, "1.2.0", "Adds members to a sorted set, or updates their scores.",
         _LOG_EACH,
         division=Division(step=2, find_first=_first_divisible, is_incremental=True,
                           check=lambda words: _parse_score(words[0])),
         access=Access.WRITE, traits=Trait.DEFERRABLE | Trait.FILLS_QUEUE)  # fmt: skip
def zadd(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]."""
    score = parse_double(word_at(arguments, 2)) if len(arguments) == 4 else None
    if score is not None:
        return add_member(keyspace, word_at(arguments, 1), word_at(arguments, 3), score, now_ms)
    first = _first_score(arguments)
    options = {option.upper() for option in arguments[2:first]}
    return add_members(keyspace, arguments[1], options, arguments[first:], now_ms)


@command(b"ZINCRBY", 4, GROW_FAST, "1.2.0", "Increments the score of a member.", _LOG,
         traits=Trait.SHORT_WRITE)  # fmt: skip
def zincrby(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZINCRBY key increment member."""
    if arguments[2].upper() in _ADD_OPTIONS:
        return SYNTAX_ERROR  # as Redis reads it, one argument is missing
    key, amount = arguments[1], _parse_score(arguments[2])
    members = take_sorted_set(keyspace, key, now_ms) or SortedSet()
    return _increment(keyspace, key, members, arguments[3], amount, set())


def add_member(keyspace: KeySpace, key: bytes, member: bytes, score: float, now_ms: int) -> int:
    """Execute the most common ZADD: with one member and no options."""
    members = take_sorted_set(keyspace, key, now_ms)
    if members is None:
        members = SortedSet()
    old = members.put(member, score)
    if old is None or old != score:
        keyspace.changed(key, members, b"zadd")
    return int(old is None)


def add_members(
    keyspace: KeySpace, key: bytes, options: set[bytes], pairs: Arguments, now_ms: int
) -> Result:
    """Execute ZADD, given its upper-case options and its scores and members."""
    conditions = options.intersection(_CONDITIONS) if options else options
    _check_options(conditions, b"INCR" in options, len(pairs))
    return run_inline(add_parsed(keyspace, key, options, as_list(pairs), 2, _parse_scores, now_ms))


def _parse_scores(words: list[bytes]) -> list[float]:
    return [_parse_score(words[at]) for at in range(0, len(words), 2)]


def add_parsed(
    keyspace: KeySpace,
    key: bytes,
    options: set[bytes],
    words: list[bytes],
    step: int,
    parse: Callable[[list[bytes]], list[float]],
    now_ms: int,
) -> Incremental[Result]:
    """Execute ZADD or GEOADD with valid options. Each member is the last of `step` words.

    `parse` returns the scores of some members, given their words, or raises CommandError.
    """
    scores: list[float] = []
    for at in range(0, len(words), step * STEPS_PER_SLICE):
        scores += parse(words[at : at + step * STEPS_PER_SLICE])
        yield STEPS_PER_SLICE // 2
    names, is_increment = words[step - 1 :: step], b"INCR" in options
    members = take_sorted_set(keyspace, key, now_ms)
    if members is None:
        if b"XX" in options:
            return None if is_increment else 0
        if keyspace.packs_at_once and are_few(names, 0) and len({*names}) == len(names):
            return _store_packed(keyspace, key, scores, names)
        members = SortedSet()
    if is_increment:
        conditions = options.intersection(_CONDITIONS)
        return _increment(keyspace, key, members, names[0], scores[0], conditions)
    return (yield from _add(keyspace, key, members, options, scores, names))


def _store_packed(keyspace: KeySpace, key: bytes, scores: list[float], names: list[bytes]) -> int:
    items: list[object] = [1]
    for at, score in enumerate(scores):
        items.append(names[at])
        items.append(0.0 if score == 0.0 else score)  # a compact set has no -0
    keyspace.put(key, pack_items(items, OF_SCORES), b"zadd")
    return len(scores)


def _add(
    keyspace: KeySpace,
    key: bytes,
    members: SortedSet,
    options: set[bytes],
    scores: list[float],
    names: list[bytes],
) -> Incremental[Result]:
    conditions = options.intersection(_CONDITIONS)
    added = updated = 0
    members.gather(len(names))
    for at, member in enumerate(names):
        score = scores[at]
        if not conditions or _is_wanted(members.score(member), score, conditions):
            old = members.put(member, score)
            if old is None:
                added += 1
            elif old != score:
                updated += 1
        if (at + 1) % CHANGES_PER_PAGE == 0:
            yield CHANGES_PER_PAGE * members.table.change_cost
            if members.table.is_overfull:
                yield from members.settle()
    if members.table.is_gathering:
        yield from members.settle()
    if added or updated:
        keyspace.changed(key, members, b"zadd")
    return added + updated if b"CH" in options else added


def _check_options(conditions: set[bytes], is_increment: bool, pair_words: int) -> None:
    """Raise CommandError for options of ZADD that exclude each other."""
    if not pair_words or pair_words % 2:
        raise CommandError(SYNTAX_ERROR)
    if len(conditions) > 1 and conditions >= {b"NX", b"XX"}:
        raise CommandError("-ERR XX and NX options at the same time are not compatible")
    if len(conditions) > 1 and len(conditions - {b"XX"}) > 1:
        raise CommandError("-ERR GT, LT, and/or NX options at the same time are not compatible")
    if is_increment and pair_words > 2:
        raise CommandError("-ERR INCR option supports a single increment-element pair")


def _increment(
    keyspace: KeySpace,
    key: bytes,
    members: SortedSet,
    member: bytes,
    amount: float,
    conditions: set[bytes],
) -> Result:
    old = members.score(member)
    if old is not None and b"NX" in conditions:
        return None
    score = amount if old is None else old + amount
    if isnan(score):
        return "-ERR resulting score is not a number (NaN)"
    if not _is_wanted(old, score, conditions):
        return None
    if score != old:
        members.put(member, score)
        keyspace.changed(key, members, b"zincr")
    return score


def _is_wanted(old: float | None, score: float, conditions: set[bytes]) -> bool:
    if not conditions:
        return True
    if old is None:
        return b"XX" not in conditions
    return not (
        b"NX" in conditions
        or (b"GT" in conditions and score <= old)
        or (b"LT" in conditions and score >= old)
    )


@command(b"ZREM", -3, WRITE_FAST, "1.2.0",
         "Removes members from a sorted set, and the set if none remain.", _LOG_EACH,
         division=COUNTED, access=Access.WRITE,
         traits=Trait.NO_OP_IF_ZERO)  # fmt: skip
def zrem(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZREM key member [member ...]."""
    members = take_sorted_set(keyspace, arguments[1], now_ms)
    if members is None:
        return 0
    return remove_members(keyspace, arguments, members, b"zrem")


@command(b"ZCARD", 2, READ_FAST, "1.2.0", "Returns the number of members of a sorted set.",
         access=Access.METADATA, traits=Trait.PLAIN_READ)  # fmt: skip
def zcard(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZCARD key."""
    members = read_sorted_set(keyspace, arguments[1], now_ms)
    return 0 if members is None else len(members)


@command(b"ZSCORE", 3, READ_FAST, "1.2.0", "Returns the score of a member.",
         traits=Trait.PLAIN_READ)  # fmt: skip
def zscore(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZSCORE key member."""
    members = read_sorted_set(keyspace, arguments[1], now_ms)
    return None if members is None else members.score(arguments[2])


@command(b"ZMSCORE", -3, READ_FAST, "6.2.0", "Returns the scores of members.",
         "O(N) where N is the number of members given.", division=LOOKED_UP,
         traits=Trait.PLAIN_READ)  # fmt: skip
def zmscore(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZMSCORE key member [member ...]."""
    return read_members(read_sorted_set(keyspace, arguments[1], now_ms), arguments, now_ms)


@command(b"ZRANK", -3, READ_FAST, "2.0.0",
         "Returns the rank of a member, counted from the lowest score.", _LOG,
         traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"ZREVRANK", -3, READ_FAST, "2.0.0",
         "Returns the rank of a member, counted from the highest score.", _LOG,
         traits=Trait.PLAIN_READ)  # fmt: skip
def zrank(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZRANK key member [WITHSCORE], and ZREVRANK, which counts from the highest score."""
    if len(arguments) > 4:
        return wrong_arity(arguments[0])
    has_score = len(arguments) == 4
    if has_score and arguments[3].upper() != b"WITHSCORE":
        return SYNTAX_ERROR
    members = read_sorted_set(keyspace, arguments[1], now_ms)
    score = None if members is None else members.score(arguments[2])
    if members is None or score is None:
        return [NO_ARRAY] if has_score else None
    rank = members.order().position((score, arguments[2]))
    if arguments[0] == b"ZREVRANK":
        rank = len(members) - 1 - rank
    return [rank, score] if has_score else rank


@command(b"ZPOPMAX", -2, WRITE_FAST, "5.0.0",
         "Removes and returns the members with the highest scores.", _LOG_EACH,
         traits=Trait.TAKES_VALUE | Trait.REMOVES)  # fmt: skip
@command(b"ZPOPMIN", -2, WRITE_FAST, "5.0.0",
         "Removes and returns the members with the lowest scores.", _LOG_EACH,
         traits=Trait.TAKES_VALUE | Trait.REMOVES)  # fmt: skip
def zpop(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZPOPMIN key [count], and ZPOPMAX."""
    if len(arguments) > 3:
        return SYNTAX_ERROR
    key, is_max = arguments[1], arguments[0] == b"ZPOPMAX"
    if len(arguments) == 2:
        return pop_member(keyspace, key, is_max, now_ms)
    count = integer_at_least(arguments[2], 0, NOT_POSITIVE)
    members = take_sorted_set(keyspace, key, now_ms)
    if members is None or not count:
        return [PAIRS]
    return run_inline(_pop_some(keyspace, key, members, is_max, count, PAIRS))


def pop_member(keyspace: KeySpace, key: bytes, is_max: bool, now_ms: int) -> list[Result]:
    """Remove a member; return it and its score, or [] for a missing key. Raises CommandError."""
    members = take_sorted_set(keyspace, key, now_ms)
    if members is None:
        return []
    first = len(members) - 1 if is_max else 0
    score, member = members.remove_between(first, first + 1)[0]
    keyspace.changed(key, members, b"zpopmax" if is_max else b"zpopmin")
    return [member, score]


def _pop_some(
    keyspace: KeySpace, key: bytes, members: SortedSet, is_max: bool, count: int, mark: str
) -> Incremental[Result]:
    """Remove up to `count` members; return them with their scores, as PAIRS or as lists of two."""
    popped, kept = PagedArray(mark), max(len(members) - count, 0)
    if members.filters_faster(len(members) - kept):
        start, stop = (kept, len(members)) if is_max else (0, len(members) - kept)
        for entries in members.pages_between(start, stop, is_max):
            _add_entries(popped, entries)
            yield len(entries) // 2
        yield from members.discard_between(start, stop)
    while len(members) > kept:
        size = min(len(members) - kept, CHANGES_PER_PAGE)
        first = len(members) - size if is_max else 0
        entries = members.remove_between(first, first + size)
        _add_entries(popped, entries[::-1] if is_max else entries)
        yield size * members.table.change_cost
    keyspace.changed(key, members, b"zpopmax" if is_max else b"zpopmin")
    return popped.result()


def _add_entries(popped: PagedArray, entries: list[Entry]) -> None:
    if popped.mark:
        popped.extend(words_of(entries, True))
    else:
        popped.extend([[member, score] for score, member in entries])


@command(b"ZMPOP", -4, (*WRITE, MOVABLE), "7.0.0",
         "Pops the lowest- or highest-scoring members of the first non-empty sorted set.",
         _LOG_EACH, positions=NONE, find_keys=counted_keys(1), traits=Trait.MULTI_POP)  # fmt: skip
def zmpop(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZMPOP numkeys key [key ...] <MIN | MAX> [COUNT count]."""
    return run_inline(pop_first(keyspace, arguments[1:], now_ms))


def pop_first(keyspace: KeySpace, words: Arguments, now_ms: int) -> Incremental[Result]:
    """Execute ZMPOP or BZMPOP, given the arguments from `numkeys` on. Raises CommandError.

    Returns `[key, [[member, score] …]]`, or the null array if there are no members.
    """
    keys, count, is_max = parse_multiple_pop(words, EXTREMES)
    for key in keys:
        members = take_sorted_set(keyspace, key, now_ms)
        if members is not None:
            popped = yield from _pop_some(keyspace, key, members, is_max, count, "")
            return array_of("", [key, popped])
    return [NO_ARRAY]


@command(b"ZRANDMEMBER", -2, READ, "6.2.0", "Returns random members of a sorted set.",
         "O(N) where N is the number of members returned.", tips=VARIES,
         differs="A negative count returns at most 1,048,576 members.",
         growth=Repeats(random_repeats))  # fmt: skip
def zrandmember(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZRANDMEMBER key [count [WITHSCORES]]. A negative count may return a member several times."""
    rng = keyspace.rng_for_read()
    if len(arguments) == 2:
        members = read_sorted_set(keyspace, arguments[1], now_ms)
        return None if members is None else members.table.pick(rng.below)
    count = require_integer(arguments[2])
    if count < -INTEGER_MAX:
        return OUT_OF_RANGE
    has_scores = len(arguments) == 4 and arguments[3].upper() == b"WITHSCORES"
    if len(arguments) > 3 and not has_scores:
        return SYNTAX_ERROR
    if count < -REPEATED_MAX:
        return too_many_repeats(keyspace)
    members = read_sorted_set(keyspace, arguments[1], now_ms)
    if members is None:
        return []
    if count >= len(members):  # in descending order, as in Redis
        return range_reply(members, 0, len(members), is_reverse=True, has_scores=has_scores)
    return random_members(members, count, rng, has_scores)


@command(b"ZSCAN", -3, READ, "2.8.0", "Iterates over the members and scores of a sorted set.",
         "O(1) for every call.", tips=VARIES, first_glob=4)  # fmt: skip
def zscan(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """ZSCAN key cursor [MATCH pattern] [COUNT count]. The scores are bulk strings."""
    position, words = parse_cursor(arguments[2]), arguments[3:]
    members = read_sorted_set(keyspace, arguments[1], now_ms)
    table = None if members is None else members.table
    show = partial(_scanned, entry_level(keyspace))
    return run_inline(scan_members(table, position, words, show))


def _scanned(level: int, table: Table, members: list[bytes]) -> list[Result]:
    if len(members) == len(table) <= WHOLE_MAX:
        entries: list[Entry] = [(score, member) for member, score in table.items()]
    else:
        entries = [(table.get(member), member) for member in members]
    if len(table) <= WHOLE_MAX:
        entries.sort()  # few members come at once, in the order that Redis keeps them in
    result: list[Result] = []
    for score, member in entries:
        result += (member, double_text(score, level))
    return result

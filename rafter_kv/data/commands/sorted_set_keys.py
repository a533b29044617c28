"""Key access and reply helpers for the sorted set commands."""

from collections.abc import Iterable, Iterator
from itertools import chain, repeat
from typing import Any

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import pages_of
from rafter_kv.data.commands.long_replies import is_long, long_reply
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.collection import LISTPACK_MEMBER_BYTES_MAX, LISTPACK_MEMBERS_MAX, Value
from rafter_kv.data.values.entry_order import Order
from rafter_kv.data.values.order_chunks import AnyEntry
from rafter_kv.data.values.sorted_set import Entry, SortedSet
from rafter_kv.data.values.table import Table
from rafter_kv.results import (
    PAIRS,
    WRONG_TYPE,
    CommandError,
    Result,
)


def _as_sorted_set(value: Value | None) -> SortedSet | None:
    if value is None or isinstance(value, SortedSet):
        return value
    raise CommandError(WRONG_TYPE)


def read_sorted_set(keyspace: KeySpace, key: bytes, now_ms: int) -> SortedSet | None:
    """Return the sorted set of a key for reading. Raises CommandError for another type."""
    return _as_sorted_set(keyspace.read(key, now_ms))


def take_sorted_set(keyspace: KeySpace, key: bytes, now_ms: int) -> SortedSet | None:
    """Return a key's sorted set for writing. Raises CommandError for another type."""
    return _as_sorted_set(keyspace.take(key, now_ms))


def as_added(entries: Iterable[Entry], expected: int) -> Iterator[Entry]:
    """Yield entries as a set sized for `expected` members stores them when filled in order.

    A score of -0 is 0 as long as the set is compact.
    """
    remaining = iter(entries)
    for count, (score, member) in enumerate(remaining, 1):
        if max(count, expected) > LISTPACK_MEMBERS_MAX or len(member) > LISTPACK_MEMBER_BYTES_MAX:
            yield score, member
            break
        yield score or 0.0, member
    yield from remaining


def gather(pages: Iterable[list[Entry]], count_min: int = 0) -> Incremental[Table]:
    """Return the scores by member, given pages of at least `count_min` distinct members.

    The table has yet to `settle`, which `store` does.
    """
    scores = Table()
    scores.reserve(count_min)
    for entries in pages:
        for score, member in entries:
            scores.add(member, score)
        yield STEPS_PER_SLICE
        if scores.is_overfull:
            yield from scores.settle()
    return scores


def store(
    keyspace: KeySpace, key: bytes, gathering: Incremental[Table], now_ms: int, event: bytes
) -> Incremental[Result]:
    """Replace the value of a key by a sorted set and return its size. An empty set deletes it."""
    scores = yield from gathering
    return (yield from _store_scores(keyspace, key, scores, None, now_ms, event))


def store_range(
    keyspace: KeySpace, key: bytes, entries: Iterator[Entry], is_reverse: bool, now_ms: int
) -> Incremental[Result]:
    """Like `store`, for ZRANGESTORE, whose entries need no sorting."""
    pages: list[list[Entry]] = []
    for page in pages_of(entries):
        pages.append(page)
        yield len(page) // 2
    scores = yield from gather(pages, sum(map(len, pages)))
    if is_reverse:
        pages.reverse()
        for page in pages:
            page.reverse()
            yield 1
    return (yield from _store_scores(keyspace, key, scores, pages, now_ms, b"zrangestore"))


def _store_scores(
    keyspace: KeySpace,
    key: bytes,
    scores: Table,
    ordered: list[list[Entry]] | None,
    now_ms: int,
    event: bytes,
) -> Incremental[Result]:
    result = SortedSet()
    yield from result.adopt(scores, ordered)
    if len(result):
        yield from scores.settle()
        result.settle_zeros()
        keyspace.put(key, result, event)
    else:
        # As any write, it counts a key past its deadline as one that has expired.
        keyspace.take(key, now_ms)
        keyspace.remove(key)
    return len(result)


def range_reply(
    members: SortedSet,
    start: int,
    stop: int,
    is_reverse: bool,
    has_scores: bool,
    searched: Order | None = None,
) -> Result:
    """Return the members from position `start` to before `stop`.

    For `searched`, see `SortedSet.remove_between`.
    """
    if is_long(members, (stop - start) * (2 if has_scores else 1)):
        pages = members.pages_between(start, stop, is_reverse)
        words = chain.from_iterable(map(words_of, pages, repeat(has_scores)))
        return long_reply(members, PAIRS if has_scores else "", stop - start, words)
    entries = (members.order() if searched is None else searched).between(start, stop)
    return words_of(entries[::-1] if is_reverse else entries, has_scores, True)


def words_of(entries: list[AnyEntry], has_scores: bool, is_whole: bool = False) -> list[Result]:
    """Return the members of entries, each with its score if asked for; as a reply if `is_whole`."""
    words: list[Result] = [PAIRS] if has_scores and is_whole else []
    for each in entries:
        entry: tuple[Any, ...] = each
        words.append(entry[1])
        if has_scores:
            words.append(entry[0])
    return words

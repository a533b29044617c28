"""How the commands of sorted sets find and keep their values, and form their replies."""

from collections.abc import Generator, Iterable, Iterator
from itertools import chain
from operator import itemgetter

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.data_commands.long_replies import long_reply
from rafter_kv.results import (
    PAIRS,
    WRONG_TYPE,
    CommandError,
    PagedArray,
    Result,
)
from rafter_kv.state.keyspace import KeySpace
from rafter_kv.values.collection import LISTPACK_MEMBER_BYTES_MAX, LISTPACK_MEMBERS_MAX, Value
from rafter_kv.values.sorted_set import Entry, SortedSet
from rafter_kv.values.table import PUT_STEPS, Table


def _as_sorted_set(value: Value | None) -> SortedSet | None:
    if value is None or isinstance(value, SortedSet):
        return value
    raise CommandError(WRONG_TYPE)


def read_sorted_set(keyspace: KeySpace, key: bytes, now_ms: int) -> SortedSet | None:
    """Return the sorted set of a key for reading. Raises CommandError for another value."""
    return _as_sorted_set(keyspace.read(key, now_ms))


def take_sorted_set(keyspace: KeySpace, key: bytes, now_ms: int) -> SortedSet | None:
    """Return the sorted set of a key for a change. Raises CommandError for another value."""
    return _as_sorted_set(keyspace.take(key, now_ms))


def store(
    keyspace: KeySpace, key: bytes, entries: Iterable[Entry], now_ms: int, event: bytes
) -> int:
    """Put a sorted set in the place of whatever a key has; return its size. An empty one is none.

    The members must differ.
    """
    result = SortedSet()
    result.fill(entries)
    return _keep(keyspace, key, result, now_ms, event)


def as_added(entries: Iterable[Entry], expected: int) -> Iterator[Entry]:
    """Yield entries as a set keeps them that is made for `expected` members and filled in order.

    A score of -0 is 0 as long as the set is compact.
    """
    remaining = iter(entries)
    for count, (score, member) in enumerate(remaining, 1):
        if max(count, expected) > LISTPACK_MEMBERS_MAX or len(member) > LISTPACK_MEMBER_BYTES_MAX:
            yield score, member
            break
        yield score or 0.0, member
    yield from remaining


def store_in_slices(
    keyspace: KeySpace,
    key: bytes,
    gathering: Generator[int, None, SortedSet],
    now_ms: int,
    event: bytes,
) -> Generator[int, None, Result]:
    """Do as `store` with a set that is still to be made."""
    return _keep(keyspace, key, (yield from gathering), now_ms, event)


def gather(parts: Iterable[list[Entry]]) -> Generator[int, None, SortedSet]:
    """Return a sorted set of all entries in short lists, or empty ones. The members must differ."""
    scores = Table()
    for entries in parts:
        scores.postpone_splits()
        for score, member in entries:
            scores.put(member, score)
        yield PUT_STEPS * STEPS_PER_SLICE
        yield from scores.split_in_slices()
    result = SortedSet()
    yield from result.adopt(scores)
    return result


def _keep(keyspace: KeySpace, key: bytes, result: SortedSet, now_ms: int, event: bytes) -> int:
    if len(result):
        result.settle_zeros()
        keyspace.put(key, result, event)
    else:
        # As any write, it counts a key past its deadline as one that has expired.
        keyspace.take(key, now_ms)
        keyspace.remove(key)
    return len(result)


def long_range(
    members: SortedSet, start: int, stop: int, *, is_reverse: bool = False, has_scores: bool = False
) -> PagedArray:
    """Return the reply with the entries from position `start` to before `stop` as a long one."""
    entries = members.between(start, stop, is_reverse)
    if has_scores:
        return long_reply(members, PAIRS, chain.from_iterable(map(_turned, entries)))
    return long_reply(members, "", map(itemgetter(1), entries))


def _turned(entry: Entry) -> tuple[bytes, float]:
    return entry[1], entry[0]


def members_of(entries: Iterable[Entry]) -> list[Result]:
    """Return the reply with members alone."""
    return [member for _, member in entries]


def pairs_of(entries: Iterable[Entry]) -> list[Result]:
    """Return the reply with members and scores."""
    result: list[Result] = [PAIRS]
    for score, member in entries:
        result += (member, score)
    return result

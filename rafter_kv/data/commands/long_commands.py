"""Runs commands whose cost grows with the data: inline within a budget, then incrementally.

See `rafter_kv.costs`. Commands that take constant time are plain functions.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Any, Final, TypeAlias

from rafter_core.slices import STEPS_PER_SLICE, Incremental, as_list
from rafter_kv.costs import CHANGES_PER_PAGE, COPIES, INLINE_BUDGET, PICK_COST, keeping_result
from rafter_kv.data.command_spec import Operation
from rafter_kv.data.commands.limit_errors import with_limit
from rafter_kv.data.commands.long_replies import reply_in_parts, reply_of_strings
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.seeded_random import SeededRandom
from rafter_kv.data.values.collection import Collection
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.sorted_set import SortedSet
from rafter_kv.data.values.table import Lookup, Table
from rafter_kv.data.values.table_collection import TableCollection
from rafter_kv.results import (
    OK,
    OUT_OF_RANGE,
    PAGE_VALUES,
    PAIRS,
    Arguments,
    CommandError,
    LongCommand,
    LongResult,
    PagedArray,
    Result,
    paginate,
    word_at,
)

REPEATED_MAX: Final = 1 << 20
"""Members that one SRANDMEMBER, HRANDFIELD or ZRANDMEMBER with a negative count returns."""

Members: TypeAlias = HashValue | SetValue | SortedSet
Change: TypeAlias = Callable[[Any, Arguments, int, int], int]
"""Applies `arguments[begin:end]` to a value, and returns what that adds to the reply."""


def run_inline(work: Incremental[Result]) -> Result:
    """Return the result of work or, if the budget does not suffice, the rest as a `LongCommand`."""
    results: list[Result] = []
    rest, cost = keeping_result(work, results), 0
    for spent in rest:
        cost += spent
        if cost >= INLINE_BUDGET:
            return LongCommand(rest)
    return results[0]


def incremental(handler: Callable[[KeySpace, Arguments, int], Incremental[Result]]) -> Operation:
    """Turn a generator function into a command handler."""

    def operation(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
        return run_inline(handler(keyspace, arguments, now_ms))

    return operation


def call_metered(
    operation: Operation, keyspace: KeySpace, arguments: Arguments, now_ms: int
) -> Result:
    """Call a handler for a script, which is paced by cost and not by the clock.

    An error becomes the result. When COPIES add up, it returns a `LongCommand` with their cost.
    """
    before = COPIES.cost
    try:
        result = operation(keyspace, arguments, now_ms)
    except CommandError as error:
        result = error.line
    keyspace.copy_cost += COPIES.cost - before
    if keyspace.copy_cost < INLINE_BUDGET or isinstance(result, LongResult):
        return result
    cost, keyspace.copy_cost = keyspace.copy_cost, 0
    return LongCommand(_charging(cost, result))


def _charging(cost: int, result: Result) -> Incremental[Result]:
    yield cost
    return result


def put_members(
    keyspace: KeySpace, arguments: Arguments, value: TableCollection, put: Change, event: bytes
) -> Result:
    """Execute HSET or SADD. A single page needs no generator."""
    if len(arguments) > 2 + CHANGES_PER_PAGE:
        return run_inline(_put_pages(keyspace, arguments, value, put, event))
    return _changed(keyspace, arguments, value, put(value, arguments, 2, len(arguments)), event)


def _put_pages(
    keyspace: KeySpace, arguments: Arguments, value: TableCollection, put: Change, event: bytes
) -> Incremental[Result]:
    count, step = 0, 2 if event == b"hset" else 1
    value.gather((len(arguments) - 2) // step)
    size = step * CHANGES_PER_PAGE
    for begin in range(2, len(arguments), size):
        count += put(value, arguments, begin, min(begin + size, len(arguments)))
        yield CHANGES_PER_PAGE * value.table.change_cost
        if value.table.is_overfull:
            yield from value.settle()
    yield from value.settle()
    return _changed(keyspace, arguments, value, count, event)


def remove_members(
    keyspace: KeySpace, arguments: Arguments, value: TableCollection, event: bytes
) -> Result:
    """Execute HDEL, SREM or ZREM. A single page needs no generator."""
    if len(arguments) > 2 + CHANGES_PER_PAGE:
        return run_inline(_remove_many(keyspace, arguments, value, event))
    removed = 0
    for at in range(2, len(arguments)):
        removed += value.remove(word_at(arguments, at))
    return _changed(keyspace, arguments, value, removed, event)


def _remove_many(
    keyspace: KeySpace, arguments: Arguments, value: TableCollection, event: bytes
) -> Incremental[Result]:
    before = len(value)
    yield from value.remove_all(islice(arguments, 2, None))
    return _changed(keyspace, arguments, value, before - len(value), event)


def _changed(
    keyspace: KeySpace, arguments: Arguments, value: Collection, count: int, event: bytes
) -> Result:
    is_hset = event == b"hset"  # which does not count the fields that it overwrites
    if count or is_hset:
        keyspace.changed(word_at(arguments, 1), value, event)
    return OK if is_hset and word_at(arguments, 0) == b"HMSET" else count


def read_members(value: TableCollection | None, arguments: Arguments, now_ms: int) -> Result:
    """Execute HMGET, SMISMEMBER or ZMSCORE."""
    words, count = as_list(arguments), len(arguments) - 2
    if value is None:
        return [0 if words[0] == b"SMISMEMBER" else None] * count
    lookup = Lookup(value.table, count)
    if count > INLINE_BUDGET:
        return run_inline(_read_pages(value, lookup, words, now_ms))
    replies = value.replies_for(lookup, words[2:], now_ms)
    return reply_of_strings(replies) if isinstance(value, HashValue) else replies


def _read_pages(
    value: TableCollection, lookup: Lookup, words: list[bytes], now_ms: int
) -> Incremental[Result]:
    array = PagedArray()
    for at in range(2, len(words), PAGE_VALUES):
        for page in paginate(value.replies_for(lookup, words[at : at + PAGE_VALUES], now_ms)):
            array.add_page(page)
        yield PAGE_VALUES
    return array


def count_pages(pages: Iterator[list[Any]], limit: int) -> Incremental[Result]:
    """Count the items of pages, up to `limit` unless that is 0."""
    count = 0
    for page in pages:
        count += len(page)
        if limit and count >= limit:
            return limit
        yield STEPS_PER_SLICE
    return count


def reply_of_pages(
    mark: str, pages: Iterator[list[Any]], cost: int, sources: Sequence[Collection]
) -> Result:
    """Return the items of pages; lazily, from `sources` as they are now, if `cost` is high."""
    if cost > INLINE_BUDGET:
        return reply_in_parts(mark, pages, sources)
    reply: list[Result] = [mark] if mark else []
    for page in pages:
        reply += page
    return reply


def too_many_repeats(keyspace: KeySpace) -> str:
    """Return the error for a negative count beyond REPEATED_MAX."""
    return with_limit(keyspace, OUT_OF_RANGE, f"a negative count is at least -{REPEATED_MAX}")


def random_members(
    value: Members, count: int, rng: SeededRandom, has_values: bool = False
) -> Result:
    """Return the reply of SRANDMEMBER, HRANDFIELD or ZRANDMEMBER with a count."""
    pages = value.table.sample(count, rng.below)
    cost = PICK_COST * abs(min(count, len(value)))
    if has_values:
        return reply_of_pages(PAIRS, _with_values(value.table, pages), cost, [value])
    return reply_of_pages("", pages, cost, [value])


def _with_values(table: Table, pages: Iterator[list[bytes]]) -> Iterator[list[Any]]:
    for page in pages:
        yield [word for member in page for word in (member, table.get(member))]

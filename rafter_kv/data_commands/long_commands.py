"""What commands have in common that go through very many members, and so are executed in slices.

See `LongCommand`. Up to MEMBERS_AT_ONCE_MAX members a command is executed at once.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator
from itertools import islice
from typing import Any, Final, TypeVar

from rafter_core.slices import FREED_AT_ONCE, STEPS_PER_SLICE, STEPS_PER_TURN, freeing
from rafter_kv.command_spec import Operation
from rafter_kv.results import (
    Arguments,
    LongCommand,
    Result,
    array_of,
)
from rafter_kv.state.keyspace import KeySpace
from rafter_kv.values.collection import Collection
from rafter_kv.values.table import BUCKET_MEMBERS_MAX, Picker, Table

MEMBERS_AT_ONCE_MAX: Final = 1024
COPIES_AT_ONCE_MAX: Final = 16
"""Buckets that forks share and a change copies."""
_WARM_MEMBERS_MAX: Final = 8192
"""A larger value is not in the processor's cache: each member takes several times as long."""
_COLD_AT_ONCE_MAX: Final = 256
_PICK_STEPS: Final = 4
_FIRST_PICK_STEPS: Final = 64
"""To choose a member by chance, and one of a bucket that is not listed yet."""

Item = TypeVar("Item")


def begin(work: Generator[int, None, Result]) -> Result:
    """Do a part of some work, and return its result or, if that was not enough, a long command.

    For work that changes something in its last step alone, if at all.
    """
    steps = 0
    while steps < STEPS_PER_TURN // 2:
        try:
            steps += next(work)
        except StopIteration as end:
            result: Result = end.value
            return result
    return LongCommand(work)


def execute_after(
    preparing: Iterator[int],
    operation: Operation,
    keyspace: KeySpace,
    arguments: Arguments,
    now_ms: int,
) -> Generator[int, None, Result]:
    """Do work in slices that changes no state, and then execute a command, which may be long."""
    yield from preparing
    result = operation(keyspace, arguments, now_ms)
    if isinstance(result, LongCommand):
        return (yield from result.executed())
    return result


def slices_of(items: Iterable[Item], steps: int = 1) -> Iterator[list[Item]]:
    """Yield items in short lists, each for one slice, if every item takes so many steps."""
    iterator = iter(items)
    size = max(1, STEPS_PER_SLICE // steps)
    while True:
        part = [*islice(iterator, size)]
        if not part:
            return
        yield part


def taken(parts: list[Item]) -> Iterator[Item]:
    """Yield lists in their order, and keep none, so that they are not all freed in one step."""
    parts.reverse()
    while parts:
        yield parts.pop()


def count_in_slices(parts: Iterator[list[Any]], limit: int) -> Generator[int, None, Result]:
    """Count what is in lists, each of which takes a slice, up to a limit unless that is 0."""
    count = 0
    for part in parts:
        count += len(part)
        if limit and count >= limit:
            return limit
        yield STEPS_PER_SLICE
    return count


def behind(key: bytes, popping: LongCommand) -> Generator[int, None, Result]:
    """Return a key and the long result of a command, as LMPOP does."""
    return array_of("", [key, (yield from popping.executed())])


def visits_long(table: Table, count: int, count_max: int = _COLD_AT_ONCE_MAX) -> bool:
    """Tell whether it takes long to come to `count` members that lie all over a table."""
    return count > (count_max if len(table) > _WARM_MEMBERS_MAX else MEMBERS_AT_ONCE_MAX)


def removes_long(table: Table, count: int) -> bool:
    """Tell whether it takes long to take up to `count` members out of a table."""
    count = min(count, len(table))
    return visits_long(table, count) or table.copies(count) > COPIES_AT_ONCE_MAX


def samples_long(members: Collection, count: int) -> bool:
    """Tell whether it takes long to choose `count` members, with repetitions if negative."""
    count = -count if count < 0 else min(count, len(members))
    buckets = min(count, len(members) // BUCKET_MEMBERS_MAX)
    return _PICK_STEPS * count + _FIRST_PICK_STEPS * buckets > MEMBERS_AT_ONCE_MAX


def sample_in_parts(table: Table, count: int, below: Callable[[int], int]) -> Iterator[list[bytes]]:
    """Yield what `Table.sample` returns, in lists that are short or empty."""
    picker = Picker(table, below)
    pieces: list[Any] = []
    if count < 0:
        while count:
            members = _picks(picker, -count)
            count += len(members)
            yield members
    elif count >= len(table):
        yield from slices_of(table.members())
    elif 3 * count > len(table):
        yield from _shuffled(table, count, below)
    else:
        chosen = Table()
        while len(chosen) < count:
            chosen.postpone_splits()
            yield [each for each in _picks(picker, count - len(chosen)) if chosen.put(each, True)]
            for _ in chosen.split_in_slices():
                yield []
        pieces += chosen.pieces()
        chosen = Table()
    pieces += picker.release()
    for _ in slices_of(freeing(pieces), FREED_AT_ONCE):
        yield []


def _picks(picker: Picker, count_max: int) -> list[bytes]:
    """Return as many members by chance as one slice may pick."""
    steps = _PICK_STEPS if picker.has_listed_all else _FIRST_PICK_STEPS
    return [picker.pick() for _ in range(min(count_max, STEPS_PER_SLICE // steps))]


def pairs_with(table: Table, members: list[bytes]) -> list[Any]:
    """Return members, and behind each what the table has for it."""
    return [word for member in members for word in (member, table.get(member))]


def pairs_in_parts(table: Table, parts: Iterator[list[bytes]]) -> Iterator[list[Any]]:
    """Do as `pairs_with` for one list after the other."""
    for part in parts:
        yield pairs_with(table, part)


def _shuffled(table: Table, count: int, below: Callable[[int], int]) -> Iterator[list[bytes]]:
    # Short lists, all of one length but the last: one long list would be copied as it grows.
    parts: list[list[bytes]] = []
    for part in slices_of(table.members()):
        parts.append(part)
        yield []
    size = len(table)
    for begin in range(0, count, STEPS_PER_SLICE):
        part = parts[begin // STEPS_PER_SLICE]
        length = min(STEPS_PER_SLICE, count - begin)
        for at in range(length):
            other = begin + at + below(size - begin - at)
            others, place = parts[other // STEPS_PER_SLICE], other % STEPS_PER_SLICE
            part[at], others[place] = others[place], part[at]
        yield part[:length]
    while parts:
        del parts[-4:]
        yield []

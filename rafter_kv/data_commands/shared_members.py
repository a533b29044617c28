"""Writes to a large hash, set or sorted set that shares its members with an image or a copy.

The first change of each bucket copies it, which takes as long as some hundred changes, and one
batch may come to all buckets. So these copies are made in slices, before the command is executed.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Final

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.algorithms.doubles import parse_double
from rafter_kv.command_spec import Operation
from rafter_kv.data_commands.long_commands import MEMBERS_AT_ONCE_MAX, execute_after
from rafter_kv.results import Arguments, LongCommand, Result
from rafter_kv.state.keyspace import KeySpace
from rafter_kv.values.hash_value import HashValue
from rafter_kv.values.set_value import SetValue
from rafter_kv.values.sorted_set import SortedSet

UNNAMED: Final = slice(0)
"""`CommandSpec.members` of a command that selects the members itself."""


def copying_first(operation: Operation, positions: slice) -> Operation:
    """Wrap an operation so that the shared buckets of its members are copied first."""

    def execute(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
        if keyspace.has_more_members(arguments[1], MEMBERS_AT_ONCE_MAX):
            copies = make_copies(keyspace, arguments, positions, now_ms)
            if next(copies, 0):
                copies = chain([STEPS_PER_SLICE], copies)  # the first is made
                return LongCommand(execute_after(copies, operation, keyspace, arguments, now_ms))
        return operation(keyspace, arguments, now_ms)

    return execute


def make_copies(
    keyspace: KeySpace, arguments: Arguments, positions: slice, now_ms: int
) -> Iterator[int]:
    """Make the copies that a command needs, and yield the steps of each. Changes no state."""
    if not isinstance(keyspace.look_at(arguments[1], now_ms), (HashValue, SetValue, SortedSet)):
        return
    value = keyspace.take(arguments[1], now_ms)
    assert isinstance(value, (HashValue, SetValue, SortedSet)), "a fork is of the same type"
    table = value.table
    if positions is UNNAMED:
        # The command makes its own copies. One more brings the end of these pauses nearer.
        if table.copies(1):
            yield next(table.copy_in_slices())
    elif isinstance(value, SortedSet):
        for at in range(len(arguments))[positions] if value.is_shared else ():
            if value.unshare(arguments[at], parse_double(arguments[at - 1])):
                yield STEPS_PER_SLICE
    elif table.copies(1):
        for member in arguments[positions]:
            if value.unshare(member) if isinstance(value, HashValue) else table.unshare(member):
                yield STEPS_PER_SLICE

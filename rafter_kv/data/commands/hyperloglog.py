"""The HyperLogLog commands. The value is a string, which GET, SET and DUMP can use."""

from typing import Final

from rafter_core.slices import STEPS_PER_SLICE, Incremental, as_list
from rafter_kv.costs import BYTES_PER_STEP, CHANGE_COST, COMPARED_PER_STEP
from rafter_kv.data.command_spec import Access, Division, Joining, Trait
from rafter_kv.data.commands.declare import EACH, GROW, GROW_FAST, READ, data_commands
from rafter_kv.data.commands.long_commands import incremental
from rafter_kv.data.growth_rules import Fills
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.registers import (
    EMPTY,
    Registers,
    count_of,
    is_dense,
    is_valid,
    merged,
    place_of,
    raised,
)
from rafter_kv.data.values.sparse_registers import CorruptError
from rafter_kv.results import OK, Arguments, CommandError, Result

_CORRUPT: Final = "-INVALIDOBJ Corrupted HLL object detected"
_INTACT_BYTES_MAX: Final = 64 << 10
"""A longer value has more runs than registers. As in Redis, PFADD accepts it all the same."""
_PER_ELEMENT: Final = "O(N) where N is the number of elements given."
_PER_KEY: Final = "O(N) where N is the number of keys, with a high constant."

command: Final = data_commands(group="hyperloglog")


def _checked(value: bytes | None) -> bytes | None:
    if value is None or is_valid(value):
        return value
    raise CommandError("-WRONGTYPE Key is not a valid HyperLogLog string value.")


def _union(values: list[bytes]) -> Incremental[Registers]:
    """Return the merged registers. Raises CorruptError."""
    union = Registers()
    for value in values:
        union.add(value)
        yield 1 + min(len(value) // COMPARED_PER_STEP, STEPS_PER_SLICE)
    return union


@command(b"PFADD", -2, GROW_FAST, "2.8.9", "Adds elements to a HyperLogLog.", _PER_ELEMENT,
         division=Division(joining=Joining.ANY), access=Access.WRITE)  # fmt: skip
@incremental
def pfadd(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """PFADD key [element ...]."""
    key = arguments[1]
    old = _checked(keyspace.take_string(key, now_ms))
    value = old or EMPTY
    count = STEPS_PER_SLICE if len(value) <= _INTACT_BYTES_MAX else 1  # each may copy the value
    try:
        for at in range(2, len(arguments), count):
            if at > 2:
                cost = count * (1 if is_dense(value) else CHANGE_COST)
                yield max(cost, len(value) // BYTES_PER_STEP)
            elements = as_list(arguments[at : at + count])
            value = raised(value, [place_of(element) for element in elements])
    except CorruptError:
        return _CORRUPT
    if value is old:
        return 0
    keyspace.replace(key, value, b"pfadd")
    return 1


@command(b"PFCOUNT", -2, READ, "2.8.9", "Estimates the cardinality of the union of HyperLogLogs.",
         _PER_KEY, positions=EACH,
         traits=Trait.MAY_REPLICATE | Trait.PLAIN_READ | Trait.LOGGED_READ,
         differs="Does not cache the estimate in the value. An estimate cached by Redis is "
                 "returned until an element is added.")  # fmt: skip
@incremental
def pfcount(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """PFCOUNT key [key ...]."""
    values: list[bytes] = []
    for key in arguments[1:]:
        value = _checked(keyspace.get(key, now_ms))
        if value is not None:
            values.append(value)
            yield len(value) // BYTES_PER_STEP
    try:
        if len(arguments) == 2 and values:
            return count_of(values[0])
        union = yield from _union(values)
        return union.estimate()
    except CorruptError:
        return _CORRUPT


@command(b"PFMERGE", -2, GROW, "2.8.9", "Merges HyperLogLogs into one.", _PER_KEY, positions=EACH,
         access=Access.MERGE, growth=Fills(13 << 10))  # fmt: skip
@incremental
def pfmerge(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """PFMERGE destination [source ...]. The destination is one of the sources."""
    key = arguments[1]
    old = _checked(keyspace.take_string(key, now_ms)) or EMPTY
    values = [old]
    for source in arguments[2:]:
        value = _checked(keyspace.get(source, now_ms))
        if value is not None:
            values.append(value)
            yield len(value) // BYTES_PER_STEP
    try:
        union = yield from _union(values)
        value = yield from merged(old, union, any(map(is_dense, values)))
    except CorruptError:
        return _CORRUPT
    keyspace.replace(key, value, b"pfadd")
    return OK

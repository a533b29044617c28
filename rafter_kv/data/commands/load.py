"""RAFTER.LOAD and RAFTER.LOADNX, with which a restore or an import creates many keys at once."""

from __future__ import annotations

from typing import Final

from rafter_core.features import LOAD_LEVEL
from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import CHANGE_COST, COMPARED_PER_STEP
from rafter_kv.data.command_spec import Access, Routing
from rafter_kv.data.commands.absolute_times import shifted
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.declare import DANGEROUS_TO_KEYS, GROW, data_commands
from rafter_kv.data.commands.dump import packed_hash, put_restored
from rafter_kv.data.commands.long_commands import incremental
from rafter_kv.data.commands.strings import put_until
from rafter_kv.data.rdb import short_keys
from rafter_kv.data.rdb.short_keys import SHORT_BYTES_MAX, WORDS_PER_KEY, checked_items
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.table.records import DATA_BYTES_MAX
from rafter_kv.data.values.packed_array import OF_LIST, OF_SCORES, OF_TABLE
from rafter_kv.data.values.packed_collection import PackedCollection, pack_items
from rafter_kv.results import Arguments, Result, word_at, wrong_arity

_CREATED: Final = 1
_EXISTS: Final = 0
_INVALID: Final = -1
_PER_MEMBER: Final = "O(N) where N is the number of keys and of their members."

command: Final = data_commands(group="server", level=LOAD_LEVEL)


def _shift_times(arguments: Arguments, ahead_ms: int) -> Arguments:
    moved = [*arguments]
    for at in range(2, len(moved), WORDS_PER_KEY):
        moved[at] = shifted([moved[at]], 0, b"PXAT", ahead_ms)[0]
    return arguments if moved == [*arguments] else moved


@command(b"RAFTER.LOAD", -4, (*GROW, "noscript"), "7.2.4",
         "Creates or replaces short keys of a backup or an import.", _PER_MEMBER,
         positions=(1, -1, WORDS_PER_KEY), routing=Routing.SPLIT_ARRAY, access=Access.WRITE,
         categories=DANGEROUS_TO_KEYS, shift_times=_shift_times)  # fmt: skip
@command(b"RAFTER.LOADNX", -4, (*GROW, "noscript"), "7.2.4",
         "Like RAFTER.LOAD, but keeps each key that exists.", _PER_MEMBER,
         positions=(1, -1, WORDS_PER_KEY), routing=Routing.SPLIT_ARRAY, access=Access.WRITE,
         categories=DANGEROUS_TO_KEYS, shift_times=_shift_times)  # fmt: skip
@incremental
def load(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """RAFTER.LOAD key unix-time-milliseconds value [key unix-time-milliseconds value ...].

    A time of 0 stands for none, and `rdb.short_keys` defines the values. A string has the effect of
    SET, and a collection that of RESTORE. The reply has a number for each key: 1 if it was written,
    0 if RAFTER.LOADNX has kept it, and -1 if its time or value is invalid.
    """
    if (len(arguments) - 1) % WORDS_PER_KEY:
        return wrong_arity(arguments[0])
    replaces = arguments[0] == b"RAFTER.LOAD"
    outcomes: list[Result] = []
    cost = 0
    for at in range(1, len(arguments), WORDS_PER_KEY):
        key, value = word_at(arguments, at), word_at(arguments, at + 2)
        if replaces or keyspace.take(key, now_ms, True) is None:
            outcomes.append(_put(keyspace, key, word_at(arguments, at + 1), value, now_ms))
        else:
            outcomes.append(_EXISTS)
        cost += CHANGE_COST + len(value) // COMPARED_PER_STEP
        if cost >= STEPS_PER_SLICE:
            yield cost
            cost = 0
    return outcomes


def _put(keyspace: KeySpace, key: bytes, time: bytes, value: bytes, now_ms: int) -> int:
    deadline_ms = parse_integer(time)
    if deadline_ms is None or deadline_ms < 0 or not 0 < len(value) <= SHORT_BYTES_MAX:
        return _INVALID
    if value[0] == short_keys.STRING:
        put_until(keyspace, key, value[1:], deadline_ms or None, now_ms)
        return _CREATED
    collection = _packed(value)
    if collection is None:
        return _INVALID
    put_restored(keyspace, key, collection, deadline_ms, now_ms)
    return _CREATED


def _packed(value: bytes) -> PackedCollection | None:
    """Return a collection in the form that it has when idle; None if it is invalid."""
    kind, items = value[0], checked_items(value)
    if items is None:
        return None
    if kind == short_keys.HASH:
        return packed_hash(items)
    if kind == short_keys.SORTED_SET:
        for at in range(1, len(items), 2):
            if items[at] == 0.0:  # a compact set has no -0
                items[at] = 0.0
    if kind == short_keys.LIST:
        packed = pack_items(items, OF_LIST)
    else:
        packed = pack_items([1, *items], OF_TABLE if kind == short_keys.SET else OF_SCORES)
    if len(packed.data) > DATA_BYTES_MAX:  # not copied into a page: drop its spare capacity
        packed.data = bytes(memoryview(packed.data))
    return packed
